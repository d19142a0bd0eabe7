"""Declares the severity, grouping and next step of each finding's code.

:mod:`clusters.runtime.codes` lists all names, including those of errors. A code without a rule here
is a fault that is its own cause, and its producer gives the next step.

To add a finding:

1. Name its code in ``clusters/runtime/codes.py``, with the line for the reference. Start that line
   with ``Warning:`` if the finding does not change the exit status.
2. Declare its rule here.
3. Return a ``Problem`` from a component that ``Health.problems`` asks, or derive a ``Finding`` from
   the status document in :mod:`.findings`. Put the clusters, nodes and services in its fields,
   because no logic may read the message.
4. For a new ``Kind`` of cause, add a step to ``group`` in :mod:`.grouping`, after the causes that
   can explain it, and its text to :mod:`.wording`.
"""

from enum import Flag, StrEnum, auto
from typing import NamedTuple

from clusters.runtime.problem import Code


class Kind(StrEnum):
    """The kind of root cause behind a finding, such as packet loss or an unreachable zone.

    If two kinds occur between the same clusters, the one listed earlier explains the later one.
    """

    REJECTED = "rejected"
    PODS_UNREACHABLE = "pods_unreachable"
    MTU = "mtu"
    LOSS = "loss"
    LINK = "link"
    BLOCKED = "blocked"
    ZONE = "zone"
    NODE = "node"
    SERVICE = "service"
    UNVERIFIED = "unverified"
    FAMILY = "family"
    UNSERVED = "unserved"
    UNPROTECTED = "unprotected"
    API_SERVER = "api_server"
    CLOCK = "clock"
    OTHER = "other"


class Trait(Flag):
    """Flags that decide how ``doctor`` ranks, groups and shows the findings with a code."""

    NONE = 0
    WARNING = auto()  # It may be intended, so it never changes the exit status.
    CLIENT_IMPACT = auto()  # It is displayed first.
    LASTING = auto()  # It can persist while replication is healthy.
    RESTRICTION = auto()  # A notice about a drain, an evacuation or a weight.
    SUGGESTION = auto()  # A notice that only suggests a setting.
    BESIDE_FAULTS = auto()  # A notice that helps with a fault. Others would distract from it.
    GONE = auto()  # Different agents may report any of these for the same lost cluster.
    UNHEARD = auto()  # No state of the cluster arrives, not even through a relay.
    LINK_EFFECT = auto()  # A lost link explains it.
    API_EFFECT = auto()  # Trouble with the agent's API server explains it.
    BLOCKS_WRITES = auto()  # The agent's routes may not have reached its clients.
    MOVES_NOTHING = auto()  # Traffic stays, so each service that uses the cluster is at risk.
    CLIENT_NODE = auto()  # The fault is on a node of the clients.
    OWN_ENTRY = auto()  # Each finding has its own next step, so no two share an entry.


class Rule(NamedTuple):
    """How ``doctor`` treats the findings with one code: flags, kind of cause and default advice."""

    traits: Trait = Trait.NONE
    kind: Kind = Kind.OTHER
    """The kind of cause that the finding is evidence of."""
    step: str = ""
    """The next step, unless the finding has a more specific one. ``{}`` is the cluster."""


RETURNS = "traffic returns automatically after at least 10 s of successful probes"
_CHECK_PEER = "check the network to it, and that its agent is running"

# Within a kind or trait, the most telling code comes first.
DECLARED: dict[tuple[Code, ...], Rule] = {
    # Probes
    ("cluster_unreachable",): Rule(
        kind=Kind.PODS_UNREACHABLE,
        step="check the nodes of {}, and the routes and firewalls to its endpoints",
    ),
    ("zone_unreachable",): Rule(kind=Kind.ZONE),
    ("node_unreachable",): Rule(kind=Kind.NODE),
    ("service_unreachable", "service_port_unreachable"): Rule(kind=Kind.SERVICE),
    ("service_endpoint_unreachable",): Rule(kind=Kind.SERVICE),
    ("service_unverified",): Rule(Trait.WARNING | Trait.LASTING, Kind.UNVERIFIED),
    ("family_unverified",): Rule(Trait.WARNING | Trait.LASTING, Kind.FAMILY),
    ("family_unchecked",): Rule(Trait.WARNING | Trait.LASTING | Trait.OWN_ENTRY),
    ("path_unverified",): Rule(Trait.WARNING | Trait.LASTING, Kind.BLOCKED),
    ("packet_loss",): Rule(kind=Kind.LOSS),
    ("path_mtu", "link_mtu"): Rule(Trait.MOVES_NOTHING, Kind.MTU),
    ("node_without_route",): Rule(Trait.CLIENT_NODE | Trait.MOVES_NOTHING),
    ("leader_node_impaired",): Rule(Trait.CLIENT_NODE),
    ("leader_probes_alone",): Rule(Trait.WARNING | Trait.LASTING | Trait.OWN_ENTRY),
    # Peers
    ("never_connected",): Rule(
        Trait.GONE, Kind.LINK, "check its address, the firewall, and that its agent is running"
    ),
    ("unreachable",): Rule(Trait.GONE, Kind.LINK, _CHECK_PEER),
    ("silent",): Rule(Trait.GONE, Kind.LINK, f"if this lasts, {_CHECK_PEER}"),
    ("stale", "nothing_received"): Rule(
        Trait.GONE | Trait.UNHEARD | Trait.LINK_EFFECT, step="check its agent and the network to it"
    ),
    ("not_publishing",): Rule(
        Trait.UNHEARD | Trait.LINK_EFFECT, step="`replicator status --at {}` shows the cause"
    ),
    ("late",): Rule(
        Trait.LINK_EFFECT, step="check whether the connection or either agent is overloaded"
    ),
    ("digests_differ",): Rule(
        Trait.LINK_EFFECT,
        step="a snapshot should repair this within a minute; if not, compare the two "
        "clusters with `replicator diff CLUSTER CLUSTER`",
    ),
    ("view_unconfirmed", "companions_retained"): Rule(Trait.LINK_EFFECT),
    ("cluster_id_conflict",): Rule(Trait.OWN_ENTRY),
    ("own_clock_off", "clock_off"): Rule(kind=Kind.CLOCK),
    ("trust_bundles_differ",): Rule(
        Trait.WARNING, step="give all clusters the same ca.crt before you reissue a certificate"
    ),
    ("versions_differ",): Rule(
        Trait.WARNING,
        step="finish the upgrade: agents one minor protocol version apart work together",
    ),
    # Clients
    ("services_affected", "clients_without_endpoints"): Rule(Trait.CLIENT_IMPACT),
    ("traffic_to_silent_cluster",): Rule(Trait.CLIENT_IMPACT | Trait.UNHEARD | Trait.LINK_EFFECT),
    ("traffic_to_suspect_cluster", "traffic_to_failing_members"): Rule(Trait.CLIENT_IMPACT),
    ("traffic_to_unverified_cluster",): Rule(Trait.CLIENT_IMPACT | Trait.LASTING, Kind.BLOCKED),
    ("members_drained",): Rule(Trait.WARNING | Trait.LASTING | Trait.RESTRICTION | Trait.OWN_ENTRY),
    ("hostname_withheld", "never_answered", "several_writers"): Rule(Trait.OWN_ENTRY),
    ("pods_out_of_use",): Rule(Trait.CLIENT_IMPACT | Trait.LASTING),
    ("import_not_managed",): Rule(Trait.CLIENT_IMPACT | Trait.LASTING),
    ("service_warning",): Rule(Trait.WARNING | Trait.LASTING),
    ("network_policy_blocks",): Rule(Trait.WARNING | Trait.OWN_ENTRY),
    # The API server
    ("leader_cut_off",): Rule(Trait.BLOCKS_WRITES, Kind.API_SERVER),
    ("view_outdated",): Rule(kind=Kind.API_SERVER),
    (
        *("api_unreachable", "api_forbidden", "api_unauthorized", "api_of_another_cluster"),
        *("api_credentials_failed", "api_credential_plugin_failed", "api_token_unreadable"),
        *("api_busy", "api_throttled", "api_error", "api_refused", "api_not_found"),
    ): Rule(Trait.BLOCKS_WRITES, Kind.API_SERVER),
    (
        *("lease_lost", "lease_conflict", "lease_refused", "lease_slow"),
        *("watch_broken", "watch_silent", "watch_useless", "watch_line_too_long"),
    ): Rule(kind=Kind.API_SERVER),
    ("source_error", "not_synced", "not_ready", "timeout", "cluster_unavailable"): Rule(
        Trait.API_EFFECT
    ),
    ("written_late", "checkpoint_failing", "closing_orders_failing", "node_ports_not_saved"): Rule(
        Trait.API_EFFECT
    ),
    ("target_error",): Rule(Trait.API_EFFECT | Trait.BLOCKS_WRITES),
    ("write_refused", "write_denied", "write_undone"): Rule(Trait.BLOCKS_WRITES),
    ("fallback_undecided",): Rule(Trait.WARNING | Trait.API_EFFECT),
    # Expiry
    ("certificate_ends",): Rule(Trait.OWN_ENTRY),
    ("certificate_renewal_due",): Rule(Trait.WARNING | Trait.LASTING | Trait.OWN_ENTRY),
    # Other warnings
    ("checkpoint_discarded",): Rule(Trait.WARNING | Trait.LASTING),
    ("agent_crashing", "decisions_near_limit"): Rule(Trait.WARNING | Trait.LASTING),
    ("addresses_not_exported", "addresses_not_imported", "imports_waiting"): Rule(Trait.WARNING),
    ("annotation_ignored", "export_ignored"): Rule(Trait.WARNING | Trait.OWN_ENTRY),
    ("policy_ignored", "endpoints_ignored", "needs_api_server"): Rule(
        Trait.WARNING | Trait.LASTING | Trait.OWN_ENTRY
    ),
    ("annotation_lost",): Rule(Trait.WARNING | Trait.LASTING | Trait.OWN_ENTRY),
    ("file_ignored", "unmatched_setting", "restart_needed"): Rule(Trait.WARNING),
    ("certificate_id_refused", "xds_unknown_resource"): Rule(Trait.WARNING),
    ("fallback_on_cilium", "node_not_covered"): Rule(Trait.WARNING),
    ("crd_missing", "crd_outdated", "setup_unchecked"): Rule(Trait.WARNING),
    ("coredns_not_configured", "coredns_outdated", "coredns_forbidden"): Rule(Trait.WARNING),
    ("kube_dns_in_use", "dns_cache_not_configured"): Rule(Trait.WARNING),
    # Notices
    ("cluster_excluded", "cluster_weighted", "restrictions_omitted"): Rule(
        Trait.WARNING | Trait.RESTRICTION | Trait.BESIDE_FAULTS, step="see `replicator history`"
    ),
    ("clusters_unchecked",): Rule(
        Trait.WARNING,
        step="run `replicator doctor` in a cluster that peers with them, such as a hub",
    ),
    ("failover_off",): Rule(Trait.WARNING | Trait.BESIDE_FAULTS),
    ("open_connections_stay",): Rule(
        Trait.WARNING | Trait.SUGGESTION | Trait.BESIDE_FAULTS,
        step="restart the clients that keep connections open, unless they follow xDS; "
        "if target.mode is mcs, you can set nodeAgent.enabled to true instead",
    ),
    ("fallback_on_calico", "policies_not_read"): Rule(Trait.WARNING | Trait.SUGGESTION),
    ("fallback_off", "path_mtu_unknown"): Rule(Trait.WARNING | Trait.SUGGESTION),
}
_RULES = {code: rule for codes, rule in DECLARED.items() for code in codes}


def rule_of(code: Code) -> Rule:
    """Return how findings with this code are treated; an undeclared code is a plain fault."""
    return _RULES.get(code, Rule())


def codes_of(*kinds: Kind) -> list[Code]:
    """Return the codes of the findings that indicate these kinds of cause, best evidence first."""
    return [code for code, rule in _RULES.items() if rule.kind in kinds]
