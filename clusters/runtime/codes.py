"""Declares every code that an error, problem or finding can have.

Each line lists codes with their meaning, and each ``##`` comment starts a section. ``make docs``
turns them into docs/reference/error-codes.md. mypy rejects a code that is not listed here, and a
test rejects one that nothing reports. Released codes are part of the compatibility promise.
"""

# ruff: noqa: E501 - one line is one row of the reference page

from typing import Literal

# fmt: off
Code = Literal[
    # ## Routing
    "services_affected",  # Services have failed over, use a last resort or have no endpoints. Run `replicator explain`.
    "cluster_unreachable",  # Probes to a cluster's pods fail. Check that cluster and the pod network.
    "zone_unreachable",  # Probes to one zone of a local or remote cluster fail while another zone accepts them. Check that zone's nodes and routes.
    "node_unreachable",  # Probes to the pods on some nodes fail while other nodes accept them. Check those nodes, and the routes to their pod CIDRs.
    "service_unreachable",  # A service stopped accepting probes in a cluster that is not unreachable. Check its pods, firewalls and NetworkPolicies. A warning if that cluster is on standby. See [Verdicts](../concepts/failure-detection.md#verdicts).
    "service_port_unreachable",  # The same for some ports or address families of a service. No traffic moves.
    "service_endpoint_unreachable",  # The same for some endpoints of a service, while others accept. They are set aside. Check those pods and their nodes.
    "service_unverified",  # Warning: a service has never accepted a probe in a cluster that accepts others. No traffic moves.
    "never_answered",  # A service has failed every probe in one cluster, and answers in another, so its endpoints there are [doubtful](../concepts/routing.md#doubtful-endpoints). Check the routes, network policies and `targetPort`.
    "family_unverified",  # Warning: a service has never accepted a probe in one IP family that clients use, while the other family works. No traffic moves. See [Two IP families](diagnosis.md#two-ip-families).
    "family_unchecked",  # Warning: the agent's own pod has no connectivity in an IP family that clients use, so it cannot probe that family.
    "packet_loss",  # About 10% or more of the probes to a cluster time out. Traffic moves from 30%. Check the links.
    "leader_node_impaired",  # The leader fails to connect to pods that its standby reaches. No traffic moves, and clients on the leader's node may be failing. See the [runbook](../operations/runbooks.md#replicatorleadernodeimpaired).
    "leader_probes_alone",  # Warning: for two minutes, no standby has been connected, or only one on the leader's node although the cluster has others. See [Keep the replicas apart](../operations/high-availability.md#keep-the-replicas-apart).
    "probes_discarded",  # The leader keeps stalling, usually for lack of CPU time, and discards failed probes. See the [runbook](../operations/runbooks.md#replicatorprobesdiscarded).
    "probes_not_sent",  # The leader's probes keep failing with local errors, such as too many open files. See the [runbook](../operations/runbooks.md#replicatorprobesnotsent).
    "path_mtu",  # Full-size packets to or from a cluster's pods are dropped silently, so large requests hang. No traffic moves. See the [runbook](../operations/runbooks.md#large-requests-hang).
    "path_mtu_unknown",  # Notice: the agent cannot test one or both directions of a path for `path_mtu`, usually because ICMP is blocked.
    "clients_without_endpoints",  # One address family or port of a service has no working endpoint, while another has.
    "traffic_to_silent_cluster",  # Traffic still goes to a cluster whose agent is silent. Drain it if it is down.
    "traffic_to_suspect_cluster",  # A service that cannot be probed stays on a cluster where all that can be probed fails. Drain the cluster if it is down.
    "traffic_to_failing_members",  # StatefulSet pods that may be down [keep their DNS names](../concepts/routing.md#members). Repair the pods, and give clients a second Service.
    "members_drained",  # Warning: `drain --service` keeps healthy StatefulSet pods out of DNS. Undrain the service, unless they have left their database.
    "pods_out_of_use",  # Ready pods that should share a service's traffic get none, because their ports differ from the clients'. Use the same ports in every cluster.
    "path_unverified",  # Warning: no probe has reached a cluster. Either clients cannot reach it (see `source.advertise`), or only the agent is blocked and cannot detect an outage.
    "traffic_to_unverified_cluster",  # No probe has reached a cluster, and some clients have no other. Fix the path; if only the agent is blocked, allow it or use `probes.exclude`.
    "addresses_overlap",  # Remote endpoints have addresses of the local pod network, or of another service in the source directory. Use distinct addresses, or [node ports](../guides/node-ports.md) on Kubernetes.
    "probe_failed",  # A connection of `explain --probe` failed.
    "nothing_probed",  # `explain --probe` found no endpoint that it may probe.
    "probe_busy",  # Too many `explain --probe` requests are waiting. Retry.
    "failover_off",  # Notice: probes are disabled. See `probes.enabled`.
    "fallback_off",  # Notice: `target.fallback: auto` found an older or unknown release of [Cilium](consumers.md#cilium), so global Services fail over only while an agent runs.
    "fallback_on_calico",  # Notice: `target.fallback: auto` found [Calico](consumers.md#calico), whose eBPF mode ignores fallback endpoints.
    "fallback_on_cilium",  # Warning: `target.fallback` is `true` on an older or unknown release of [Cilium](consumers.md#cilium).
    "fallback_undecided",  # Warning: API discovery fails, so `target.fallback: auto` keeps its previous effect.
    "open_connections_stay",  # Notice: [open connections](../guides/open-connections.md#find-connections-that-stay) lead, or may still lead, to a cluster that their route has left.
    "cluster_excluded",  # Notice: a drain, an evacuation or a weight of 0 is in force, so the cluster is at most a last resort for failover.
    "cluster_weighted",  # Notice: a weight between 1 and 99 is in force.
    "restrictions_omitted",  # Notice: more than ten drains and weights are in force. `replicator history` lists all of them.
    "several_writers",  # A Service with a [single writer](routing-rules.md#single-writers) has Ready pods in several clusters. Name the writer's cluster in `replicator.dev/single-writer`.
    "hostname_withheld",  # A pod has no DNS name, because [the name is held](../concepts/routing.md#members) for a pod that is gone or whose cluster is silent.
    "service_warning",  # Warning: a service has one of the [warning Events](annotations.md#warnings), cannot fail over, or was not traced.
    "stale",  # A cluster has been silent for `stale.after`, and `stale.policy` applies. In `crdt`: a delta is not newer than the replica.
    "view_unconfirmed",  # A cluster has sent no update since startup, so its cached endpoints are in use.
    "unknown_cluster_slices",  # Slices remain from a cluster that the agent does not know. Connect it or run `replicator forget`.
    "withdrawal_held",  # A returning cluster removed most of a service's endpoints. Wait, or run `replicator release`.
    "addresses_not_exported", "addresses_not_imported",  # Warning: addresses are in a forbidden range or outside `networks`.
    "routes_not_current", "starting",  # The agent is still loading its state. Retry.

    # ## Peers and replication
    "never_connected", "unreachable", "dial_failed", "link_closed",  # A peer connection could not be opened or was lost. Check the URL, DNS and the firewall.
    "link_mtu",  # Full-size packets between two agents are dropped silently. Replication continues. See the [runbook](../operations/runbooks.md#large-requests-hang).
    "not_publishing",  # A connected peer withholds its heartbeats, because it cannot write its journal or has lost its API server. `doctor` gives the cause.
    "silent",  # A peer stopped sending heartbeats or did not respond to a query.
    "clusters_unchecked",  # Notice: a command could not ask every cluster, so it exits with 3. Ask an agent that peers with all, such as a hub's.
    "nothing_received",  # No state has arrived from a cluster. Check its agent.
    "late",  # Changes are taking too long to reach a peer. Check the connection and both agents' load.
    "bad_url", "redirected",  # The peer URL is invalid or redirects. Use the agent's own `https://HOST:PORT`.
    "refused",  # A peer or agent rejected the request.
    "busy", "shedding", "draining",  # The agent is at a connection limit, overloaded or shutting down. Peers retry automatically.
    "held_back",  # A peer is throttled because it uses more than half of the agent's time.
    "clusterset_mismatch",  # The peer belongs to another clusterset.
    "cluster_id_conflict",  # Two clusters use one name. For a rebuilt cluster, run `replicator forget` and `admit`.
    "peer_is_self_or_duplicate",  # The peer is this agent or has its identity. Correct `peers`.
    "cluster_forgotten",  # An operator removed the cluster. `replicator admit` lets it rejoin.
    "rival_writer",  # Two agents publish for one cluster. Enable leader election or stop one.
    "equivocation",  # A cluster signed two different states with one version. Look for a cloned agent or a stolen key.
    "epoch_out_of_reach",  # A cluster's key signed an epoch that its agent cannot exceed. Revoke and replace the key, then forget and admit the cluster.
    "protocol_version", "bad_version",  # Agents run incompatible versions. Upgrade the older one.
    "versions_differ",  # Warning: agents run different releases. Finish the upgrade.
    "digests_differ", "digest_mismatch",  # Replicas differ, or a transfer did not match its signed head. A snapshot repairs this; if it lasts, run `replicator diff`.
    "near_quota", "over_quota",  # A cluster is near or over `limits.quota`. Export less or raise the limit on every agent.
    "clock_off", "own_clock_off",  # A remote clock or the local clock is wrong. Check NTP.
    "protocol_error", "bad_frame", "ext_not_allowed", "hello_expected", "malformed", "bad_encoding", "too_large",  # A peer sent an invalid or oversized message.
    "not_owner",  # A cluster published an element that belongs to another cluster.

    # ## Certificates
    "bad_certificate", "unsupported_key", "missing_extension", "refused_by_peers",  # A certificate, key or bundle is unusable. Run `replicator pki check`.
    "trust_bundles_differ",  # Warning: a cluster lacks a CA that another trusts. Complete the step of the CA rotation in all clusters.
    "certificate_renewal_due",  # Warning: a certificate or CA expires within 30 days. [Renew it](../guides/certificates.md).
    "certificate_ends", "expires_soon",  # A certificate expires soon. Renew it; the agent reloads it automatically.
    "certificate_ended", "certificate_expired", "expired",  # A certificate has expired. Renew it.
    "certificate_not_valid", "not_yet_valid",  # A certificate is outside its validity period. Check the clocks.
    "certificate_refused",  # The peer rejected this agent's certificate. Check the peer's trust bundle.
    "untrusted_peer", "untrusted_chain", "authority_removed",  # The local trust bundle does not contain the certificate's CA.
    "not_an_authority", "authority_as_certificate",  # A leaf certificate was given as a CA, or the reverse.
    "key_mismatch",  # The private key does not belong to the certificate.
    "identity_mismatch", "no_cluster_identity",  # The certificate's URI SAN is missing or names another identity.
    "key_refused",  # `tls.refused` revokes the key.
    "certificate_id_refused",  # Warning: a `tls.refused` entry revokes one certificate but not its key. Use the key ID in the message.
    "key_succeeded",  # The cluster has already used a newer certificate. Issue a new one instead of restoring an old one.
    "unknown_key", "bad_signature",  # The signing key is unknown, or the signature is invalid.

    # ## Operator decisions
    "no_operator", "not_an_operator",  # The action needs an operator certificate from this clusterset's CA. Use the CLI with `--operator`.
    "not_told",  # The decision applies locally, but no other cluster has confirmed it. It replicates when a peer connects.
    "decision_not_stored",  # The decision has not been stored or replicated yet. Run `replicator status`.
    "overtaken",  # Another decision took precedence. Check `replicator history`.
    "too_many_decisions",  # A [decision limit](limits.md#decision-limits) is reached. Revoke the operator certificate that signed the old decisions.
    "decisions_near_limit",  # Warning: few or no new decisions of one class fit within their [limit](limits.md#decision-limits).
    "decisions_end",  # Decisions expire soon with their operator certificate. Repeat them with a new one.
    "unsigned_decision",  # A decision from 0.1 applies only locally. Run the command in the message.
    "drain_timeout",  # `drain --wait` timed out. The drain stays in effect; run `replicator doctor`.
    "clients_remain",  # Clients stay on a cluster that is drained or predicted to fail. The output gives each cause.
    "clients_fail",  # Without a cluster that is drained or predicted to fail, some clients have no working endpoint.
    "connections_remain",  # `drain --wait` could not confirm that the connections were closed. The drain stays in effect.

    # ## Kubernetes API and writes
    "api_forbidden",  # The API server returned 403. Grant the [required RBAC](rbac-and-ports.md#required-rbac).
    "api_unauthorized",  # The API server returned 401. Renew the credentials.
    "bad_kubeconfig", "api_credentials_failed", "api_credential_plugin_failed", "api_token_unreadable",  # The kubeconfig, token file or credential plugin is unusable.
    "api_unreachable", "cluster_unavailable", "timeout",  # The API server did not respond. The agent retries.
    "api_busy", "api_throttled",  # The API server returned 429 or 5xx. Check its load and admission webhooks.
    "api_error", "api_refused", "api_not_found",  # The API server rejected a request or does not serve the resource.
    "api_of_another_cluster",  # The API address now leads to a different cluster. Check the kubeconfig.
    "answer_too_large", "answer_unreadable", "bad_list",  # A response was oversized or invalid. Check for a proxy in front of the API server.
    "watch_broken", "watch_silent", "watch_useless",  # A watch was interrupted or delivers no events. Check proxy timeouts and buffering.
    "view_outdated",  # A watch is failing, so the agent may miss local changes.
    "watch_line_too_long",  # An object exceeds the watch size limit and is read by listing. Make it smaller.
    "not_synced", "source_error", "target_error",  # The source or target is not listed completely or reports an error.
    "write_refused", "write_denied", "invalid",  # Validation, a quota or an admission policy rejected a write.
    "conflict",  # An object changed during a write. The agent retries.
    "name_taken",  # An object with that name exists and is not managed by Replicator.
    "write_undone",  # Another controller keeps reverting writes. Find it in the object's `managedFields`.
    "written_late",  # A cluster changes faster than the agent can write.
    "imports_waiting",  # Warning: a service is not imported, because its namespace is missing or terminating. Create the namespace if its clients run here.
    "no_namespace", "namespace_terminating", "namespace_unavailable",  # The namespace is missing or terminating. Imports are written once it exists.
    "import_not_managed",  # A ServiceImport comes from a manifest, so it serves no clients. Delete it, and [declare its policy](../guides/service-export.md#set-the-policy) on a Service.
    "unfit_export",  # A ServiceExport's exported labels and annotations are too large.
    "canary_ended",  # Too many canary writes failed, so the agent returned to shadow mode. Fix the cause and restart it.
    "crd_missing", "crd_outdated",  # Advice: install or upgrade the Multi-Cluster Services CRDs.
    "coredns_not_configured", "coredns_outdated", "coredns_forbidden",  # Advice: CoreDNS needs the `multicluster` option, version 1.12.2 or later, and access to ServiceImports.
    "kube_dns_in_use",  # Warning: kube-dns serves no remote pod of a headless global Service, except on GKE 1.36 or later. Use CoreDNS.
    "dns_cache_not_configured",  # Warning: NodeLocal DNSCache needs [a block for `clusterset.local`](../guides/service-export.md#configure-coredns).
    "network_policy_blocks",  # Warning: a NetworkPolicy keeps local clients from remote endpoints, or remote clients from exported pods. Review and apply the printed rule or policy.
    "policies_not_read",  # Notice: the API server serves [kinds of network policy](../guides/network-policies.md#other-kinds-of-policy) that `doctor` does not read.
    "setup_unchecked",  # Advice: `doctor` could not check the CRDs, DNS, pod CIDRs or NetworkPolicies.

    # ## Node ports
    "public_nodes",  # A Node has a public address, so no new node port is opened. Firewall the range, then set `source.public_nodes: firewalled`.
    "node_without_address",  # A Node has no address to advertise for an IP family, so those of its pods are not exported.
    "node_port_unavailable",  # The node port range is full, or another Service has a deleted companion's port. In the second case the agent takes a new port.
    "companions_retained",  # Unused node ports stay open until a cluster acknowledges the change. Reconnect or forget it.
    "node_ports_not_saved",  # The ConfigMap of node ports cannot be read or written. A companion that is deleted while no agent runs may get other ports.

    # ## Leader election and stored state
    "standing_by",  # This agent is a standby. Query the leader.
    "not_ready",  # The agent is not ready.
    "lease_lost",  # The leader lost its Lease and exits so that it can be restarted.
    "lease_conflict", "lease_refused", "lease_slow",  # A Lease request conflicted, was rejected, or was slow or timed out.
    "leader_cut_off",  # The leader cannot read its Lease, so it [writes nothing to its cluster](../operations/high-availability.md#a-leader-without-its-api-server).
    "decision_unconfirmed",  # The agent cannot read its Lease, and no other cluster has the decision. Repeat the command in another cluster.
    "journal_failed", "journal_failing", "journal_full", "journal_read_only", "journal_not_a_folder",  # The state directory is unusable. Check its path, free space and permissions.
    "journal_corrupt",  # The journal is damaged. Move the state directory aside and restart.
    "journal_locked", "journal_of_another",  # Another process uses the state directory, or it belongs to another cluster.
    "journal_newer", "checkpoint_newer",  # A newer release wrote the data. See [Compatibility](compatibility.md#formats).
    "closing_orders_failing",  # The agent cannot tell node agents which connections to close. Check RBAC and the ConfigMap that the message names.
    "connections_kept",  # Node agents keep connections that they were told to close; the message says why.
    "node_not_covered",  # Warning: a node agent cannot close connections on its node. See [Node agents](node-agents.md#covered-nodes).
    "node_without_route",  # A node cannot reach a cluster that other nodes reach. See the [runbook](../operations/runbooks.md#a-node-cannot-reach-a-cluster).
    "checkpoint_failing",  # The checkpoint cannot be read or written. Check RBAC and the API server, or the state directory.
    "checkpoint_discarded",  # Warning: the checkpoint file was unusable, so the agent moved it aside. Drain any cluster that is down, and delete the file that the warning names.
    "checkpoint_corrupt", "checkpoint_foreign",  # The checkpoint ConfigMap is damaged or belongs to another cluster. The agent does not overwrite it, but recreates it if you delete it.
    "checkpoint_too_large",  # The checkpoint exceeds its size limit. Use fewer operator certificates.
    "checkpoint_unverified",  # A checkpointed decision cannot be verified and is not applied. Check the trust bundle.

    # ## Configuration, files and CLI
    "bad_config",  # The configuration is invalid. Run `replicator config check`.
    "reload_hangs",  # The disk of the configuration or the certificates [hangs](agent-faults.md#hanging-disks-and-name-servers). Their last content stays in use.
    "restart_needed",  # Warning: the configuration file has a change that the agent does not [reload](../operations/configuration.md#reload-or-restart).
    "unmatched_setting",  # Warning: a setting names no known cluster, key or operator.
    "cannot_listen", "listen_failed",  # A listen address is in use or is not local.
    "bad_manifest",  # A Kubernetes manifest is invalid.
    "annotation_ignored",  # Warning: `replicator.dev/global` or `replicator.dev/export` is misspelled, has an invalid value, is set as a label or is on the wrong object. The first five cases are shown.
    "annotation_lost",  # Warning: an object was recreated without your annotations, an import keeps the failover list of a deleted object, or a Node lacks the `replicator.dev/address` that others have.
    "export_ignored",  # Warning: a ServiceExport has no Service, the Service has the type ExternalName or forbids its export, or `source.export` expects the other way to export.
    "policy_ignored",  # Warning: `backend` or `hostnames` is on a Service that is not global, or a policy is in `exportedAnnotations`, which cannot carry it to other clusters.
    "endpoints_ignored",  # Warning: a service's objects were copied from Kubernetes into the source directory, and its slices lack addresses of its Endpoints object.
    "needs_api_server",  # Warning: an object or annotation in the source directory works only on Kubernetes.
    "file_ignored",  # Warning: a file or link in the source directory is not read. Check its name.
    "target_unwritable", "bad_name",  # The target directory is not writable, or an object has no valid file name.
    "exists", "not_written",  # An output file already exists or cannot be written.
    "bad_input", "bad_address", "bad_json", "bad_item", "bad_element_set",  # An argument, address or input file is invalid.
    "agent_unreachable", "no_agent", "kubectl",  # The CLI cannot reach the agent, find its pod or run kubectl. Check `--agent`, `--context` and the namespace.
    "agent_crashing",  # Warning: agent pods keep crashing. It is an error if no agent answers. Read the reason with `kubectl logs --previous`.
    "unknown_cluster", "unknown_service",  # The agent does not know this name.
    "no_shadow",  # The agent is not in shadow mode.
    "not_good",  # A check failed.

    # ## HTTP API and xDS
    "bad_parameter", "bad_body", "bad_content_type", "method_not_allowed", "not_found",  # The request does not match the [HTTP API](http-api.md).
    "bad_host", "cross_site",  # The request has a non-loopback `Host` header or comes from a web page.
    "no_link", "not_abroad",  # The queried cluster is not a connected peer, or the route is local-only. Query its agent directly.
    "no_sense",  # A peer returned an invalid response. Compare the agents' versions.
    "lagged",  # A watcher missed changes. List again and restart the watch.
    "xds_limit",  # An xDS client exceeded a limit, and its stream was closed.
    "xds_rejected",  # An xDS client rejected an update.
    "xds_unknown_resource",  # Warning: a client requested an unknown name.
    "xds_unsupported_type",  # A client requested an unknown resource type.
    "xds_tls_reload_failed",  # The new xDS certificate is unusable; the previous one is still in use.
    "internal", "xds_render_failed",  # A bug. Report it with the agent's log.
    "replicator_error", "cluster_error", "crdt_error", "problem",  # No more specific code applies.

    # ## Snapshots and the crdt package
    "bad_snapshot", "bad_head", "bad_entry",  # A snapshot, signed head or entry cannot be decoded.
    "count_differs", "root_differs", "root_mismatch", "beyond_head",  # The entries do not match the signed head.
    "no_head", "wrong_origin", "repeated",  # A snapshot has entries without a head, a head for another origin, or duplicates.
    "readable_differs",  # A snapshot's readable fields differ from its signed bytes.
    "bad_tag", "tag_not_string",  # A stamp is not a string of the form `cluster:nanotime`.
    "not_canonical",  # A value has no canonical encoding.
    "bad_set", "unknown_set_version",  # `LWWElementSet.from_bytes` got malformed bytes, or those of a newer release.
    "gap", "needs_snapshot",  # A delta skips data or requires a snapshot.
    "full",  # The set would exceed its size limit.
]
# fmt: on
