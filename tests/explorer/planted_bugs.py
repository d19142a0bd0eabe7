"""One bug for each failover guarantee. Each function plants it with pytest's ``monkeypatch``."""

from replicator.controllers.write_order import ordered
from replicator.node_agent.closer import Closer
from replicator.probing.evidence import ProbeEvidence
from replicator.probing.witnesses import Witnesses
from replicator.routing.outages import Outages


def routing_ignores_zones_and_endpoints(monkeypatch):
    monkeypatch.setattr(Outages, "_apply", lambda *_: None)


def old_endpoints_are_turned_off_first(monkeypatch):
    monkeypatch.setattr(
        "replicator.controllers.renderers.ordered",
        lambda *arguments, **options: ordered(*arguments, **options)[::-1],
    )


def one_witness_condemns_a_zone_or_cluster(monkeypatch):
    monkeypatch.setattr(Witnesses, "_has_bystanders", lambda _: False)


def node_agents_trust_outage_orders(monkeypatch):
    monkeypatch.setattr(Closer, "_close_silent", Closer._end)


def verdicts_never_end(monkeypatch):
    monkeypatch.setattr(ProbeEvidence, "recovery_seconds", 1e9)


PLANTED_BUGS = {
    "served": (routing_ignores_zones_and_endpoints, 3),
    "harmless": (old_endpoints_are_turned_off_first, 14),
    "isolated": (one_witness_condemns_a_zone_or_cluster, 12),
    "connections": (node_agents_trust_outage_orders, 1),
    "recovered": (verdicts_never_end, 1),
}
"""By guarantee: the bug, and the seed to try first, which only saves time."""
