"""Derives findings and notices from a status document, for the page, ``status`` and ``doctor``.

Findings set the exit status: 0 for a warning, 1 for a fault, 4 if a peer rejects this agent.
Notices describe routing that may be intended, such as a drain. Missing keys count as unknown.
"""

from collections.abc import Iterator
from dataclasses import asdict, replace
from typing import TYPE_CHECKING

from clusters.runtime.problem import Code, Problem
from replicator.failover.routing.reasons import NEVER_WORKED, UNREACHABLE_REASONS, wording_of
from replicator.formats import Json
from replicator.reports.diagnosis.codes import Trait, rule_of
from replicator.reports.diagnosis.document import as_status, has_source_directory, routing_of
from replicator.reports.diagnosis.finding import (
    CHECK_FAILED,
    INCOMPLETE,
    Facts,
    Harm,
    Sample,
    Symptom,
    named,
)
from replicator.reports.diagnosis.finding import Finding as Finding  # noqa: PLC0414 - re-exported
from replicator.reports.diagnosis.member_findings import (
    of_drained_members,
    of_members,
    staying_clients,
)
from replicator.reports.diagnosis.mtu_findings import of_mtu, untested_mtu
from replicator.reports.diagnosis.probe_findings import of_local_cluster, of_path
from replicator.reports.diagnosis.services import TRACED_WARNINGS, of_traces
from replicator.reports.diagnosis.undrain_advice import without_undrain
from replicator.units import listed, moment, spoken

if TYPE_CHECKING:
    from replicator.formats.routing import AffectedServices, Restriction
    from replicator.formats.status import AgentRow, ClusterRow, PeerRow, SideRow, Status
    from replicator.reports.diagnosis.document import StatusResponse


REFUSED = 4

SILENT_SECONDS = 2.4
"""Peers send a heartbeat every two seconds; a longer silence is a warning."""
LATE_SECONDS = 5.0
"""A longer silence is a fault."""
_OVERLAP_WARNINGS = frozenset({"OverlappingAddresses", "RemoteAddressesInPodCIDR"})
"""Event reasons that mean that remote endpoints exist but cannot be used."""
_FAULTY_WARNINGS: dict[str, Code] = {
    "PodsOutOfUse": "pods_out_of_use",
    "HostnameWithheld": "hostname_withheld",
    "PodsNeverAnswered": "never_answered",
    "ImportNotManaged": "import_not_managed",
    "SeveralWriters": "several_writers",
}
"""The Event reasons that are faults, each with its code."""
_DIRECTORIES = frozenset({"source", "target"})
"""Resource names in directory mode, which need no prefix."""
_STALE_EFFECTS = {
    "avoid": "clients stay while its pods answer probes",
    "keep": "its endpoints stay in use unless probes fail",
    "not-ready": "its endpoints are only a last resort",
    "withdraw": "its slices are deleted after stale.withdraw_after",
}
_NOT_READY_HINTS = {
    "nothing_published": "wait until the agent has read its source and contacted its peers; "
    "if this lasts, fix the source and peer errors that `replicator doctor` shows",
    "source_not_listed": "check that the agent can read its API server or source directory",
    "certificate_out_of_date": "renew the certificate; until then, keep the leader's pod, "
    "which may still hold a valid one",
}


def exit_status(findings: list[Finding]) -> int:
    """Return the highest exit status of the findings, or 0. A fault outranks a missing answer."""
    statuses = {finding.exit_status for finding in findings}
    return max(statuses - {0, INCOMPLETE} or statuses, default=0)


def _of_agent(agent: AgentRow | None, explained: set[object]) -> Iterator[Finding]:
    """Report why the agent is not ready, except for reasons that are already ``explained``."""
    if not agent or agent.get("ready") is not False:
        return
    reasons = agent.get("reasons") or ["the agent gives no reason"]
    for reason in reasons:
        if reason not in explained:
            yield Finding("not_ready", f"not ready: {reason}", _NOT_READY_HINTS.get(reason, ""))


def _of_link(peer: PeerRow, error: Problem, *, is_known: bool) -> Iterator[Finding]:
    """Report that the connection to another cluster's agent is down, rejected or silent.

    ``is_known`` means that this agent has older state of that cluster, as from before a restart.
    """
    name = peer.get("cluster")
    state = peer.get("state")
    silent = peer.get("last_beat_age_seconds") or 0
    gone = peer.get("unreachable_seconds") or 0
    message = error.message
    cure = error.cure
    detail = f": {message}" if message else ""
    facts = Facts(str(name), seconds=float(gone or silent), detail=message)
    if state == "never_connected":
        url = peer.get("url") or ""
        where = "" if url in message else f" ({url})"
        what = "not connected since this agent started" if is_known else "never connected"
        text = f"peer {name}: {what}{where}{detail}"
        yield Symptom("never_connected", text, cure, reason=error.reason, facts=facts)
    elif state in {"unreachable", "connecting"} and gone > SILENT_SECONDS:
        since = spoken(gone)
        text = f"peer {name}: not reachable for {since}{detail}"
        yield Symptom("unreachable", text, cure, reason=error.reason, facts=facts)
    elif state == "refused":
        # A peer's rejection message already includes the remediation.
        cure = cure or ("" if message else "check both certificates and trust bundles")
        text = f"peer {name}: refused{detail}"
        yield Symptom(
            error.code or "refused", text, cure, REFUSED, reason=error.reason, facts=facts
        )
    elif peer.get("withholds_heartbeats"):
        text = f"peer {name}: connected, but it cannot publish, so its endpoints may be outdated"
        yield Symptom("not_publishing", text, about=name, facts=facts)
    elif silent > SILENT_SECONDS:
        status = CHECK_FAILED if silent > LATE_SECONDS else 0
        yield Symptom(
            "silent", f"peer {name}: silent for {spoken(silent)}", "", status, facts=facts
        )


def _of_peer(peer: PeerRow) -> Iterator[Finding]:
    """Report a connected agent whose replicated state differs from this one's, or is late."""
    name = peer.get("cluster")
    if peer.get("digest_equal") is False:
        yield Finding("digests_differ", f"peer {name}: digests differ")
    if (transit := peer.get("in_transit")) and transit.get("late"):
        delay = f"changes from {transit.get('cluster')} in transit for {spoken(transit['seconds'])}"
        yield Finding("late", f"peer {name}: {delay}")


def _of_cluster(
    cluster: ClusterRow, explained: set[object], never_worked: set[str]
) -> Iterator[Finding]:
    name = cluster.get("cluster")
    state = cluster.get("state")
    if cluster.get("self"):
        return
    if state == "stale":
        age = cluster.get("staleness_seconds")
        since = "" if age is None else f", no heartbeat for {age:.0f} s"
        cure = rule_of("stale").step
        if name in never_worked:
            cure += f"; it is {NEVER_WORKED}"
        elif effect := _STALE_EFFECTS.get(cluster.get("policy") or ""):
            cure += f"; stale.policy is {cluster['policy']}, so by default {effect}"
        facts = Facts(str(name), seconds=float(age or 0))
        yield Symptom("stale", f"cluster {name}: stale{since}", cure, facts=facts)
    elif state == "unknown" and name not in explained:
        yield Finding("nothing_received", f"cluster {name}: nothing received yet")


def _of_side(side: SideRow | None, role: str, code: Code) -> Iterator[Finding]:
    """Report the Kubernetes resources or directories that the agent fails to read or write.

    ``role`` is ``source`` for what the agent reads, and ``target`` for what it writes. A watch that
    has stopped delivering events is among the errors, because only the agent knows its timeout.
    """
    for resource in (side.get("resources") if side else None) or []:
        name = str(resource.get("name"))
        name = name if name in _DIRECTORIES else f"{role} {name}"
        if resource.get("error"):
            for error in str(resource["error"]).split("\n"):
                yield Finding(code, f"{name}: {error}")
        elif resource.get("synced") is False:
            yield Finding("not_synced", f"{name}: the initial list is incomplete")


def _all(status: Status) -> Iterator[Finding]:
    problems = status.get("problems") or []
    yield from _of_agent(status.get("agent"), {error.get("code") for error in problems})
    explained: set[object] = set()
    named = any(error.get("code") == "journal_failing" for error in problems)
    rows = status.get("clusters") or []
    known = {row.get("cluster") for row in rows if row.get("state") in {"lagging", "stale"}}
    for peer in status.get("peers") or []:
        error = Problem.from_json(peer.get("last_error") or {})
        link = _of_link(peer, error, is_known=peer.get("cluster") in known)
        for finding in tuple(link) or _of_peer(peer):
            explained.add(peer.get("cluster"))
            named = named or finding.code in {"digests_differ", "late", "silent", "not_publishing"}
            yield replace(finding, about=peer.get("cluster"))
    paths = routing_of(status).get("paths") or []
    never_worked = {path["cluster"] for path in paths if path["never_worked"]}
    for cluster in status.get("clusters") or []:
        for finding in _of_cluster(cluster, explained, never_worked):
            yield replace(finding, about=cluster.get("cluster"))
    if status.get("converged") is False and not named:
        yield Finding("digests_differ", "digests differ between connected clusters")
    yield from _of_side(status.get("source"), "source", "source_error")
    yield from _of_side(status.get("target"), "target", "target_error")
    yield from _of_problems(status)


def _of_problems(status: Status) -> Iterator[Finding]:
    """Report the problems and warnings that an agent lists about itself in its status.

    A problem that the agent rates as a warning stays one, even if this release lacks its code.
    """
    warnings = status.get("warnings") or []
    reported = as_status(status).get("findings") or []
    assessed = (row for row in reported if row.get("exit_status") == 0)
    harmless = {(row.get("code"), row.get("message")) for row in (*warnings, *assessed)}
    for row in (*(status.get("problems") or []), *warnings):
        problem = Problem.from_json(row)
        severity = 0 if (problem.code, problem.message) in harmless else CHECK_FAILED
        yield replace(
            Finding(**asdict(problem)), code=problem.code or "problem", exit_status=severity
        )


def _route_facts(group: AffectedServices, *, complete: bool) -> Facts:
    reasons = tuple((str(name), str(reason)) for name, reason in group["causes"].items())
    harm = Harm.SERVED
    if group["still_listed"]:
        harm = Harm.FAILING
    elif group["outcome"] == "last_resort":
        used = [group["causes"].get(name, "") for name in group["active"]]
        harm = Harm.FAILING if UNREACHABLE_REASONS.intersection(used) else Harm.AT_RISK
    return Facts(
        since_ns=int(group["since"]),
        detail="the Service still lists the local pods there" if group["still_listed"] else "",
        harm=harm,
        services=Sample.of(group["services"])._replace(exact=complete),
        reasons=reasons,
        outputs=tuple(map(str, group["outputs"])),
    )


def _route_cure(group: AffectedServices, lost: dict[str, str], *, kubernetes: bool) -> str:
    """Return the next step for rerouted services. ``lost`` has each failed cluster's reason."""
    what = listed([wording_of(reason).lost.format(name) for name, reason in lost.items()])
    what = what or "the unreachable pods"
    if group["still_listed"]:
        other = "mark its endpoints as not ready in the source; to automate that"
        if kubernetes:
            other = "wait until Kubernetes marks its pods unready; to avoid this wait"
        backend = "replace the Service's selector with replicator.dev/backend"
        return f"restore {what}, or {other}, {backend}"
    if not group["fault"]:
        return ""
    if group["outcome"] == "failover":
        verb = "recovers" if len(lost) == 1 else "recover"
        return f"traffic returns automatically when {what} {verb}"
    where = "zone or cluster" if "zone_unreachable" in lost.values() else "cluster"
    return f"requests may be failing: restore {what}, or start pods in another {where}"


def _of_routes(status: Status, *, fault: bool) -> Iterator[Finding]:
    """Report services whose traffic is not routed as usual, for example after a failover.

    ``fault`` selects either the changes that a failure caused, or the others, such as after a
    drain. Services with no endpoint at all are reported elsewhere.
    """
    routing = routing_of(status)
    groups = routing.get("affected") or []
    for group in groups:
        if group["fault"] != fault or group["outcome"] == "no_endpoints":
            continue
        names = named(group["services"])
        text = group["message"].removesuffix(".")
        if any(other["outputs"] != group["outputs"] for other in groups):
            names += f" ({', '.join(group['outputs'])})"
        subject = f"{names}: {text[:1].lower()}{text[1:]}"
        lost = {name: cause for name, cause in group["causes"].items() if wording_of(cause).lost}
        about = next(iter(lost), None)
        cure = _route_cure(group, lost, kubernetes=not has_source_directory(status))
        message = f"{subject} (since {moment(int(group['since']))})"
        if dated := group["dated_message"]:
            message = f"{names}: {dated[:1].lower()}{dated[1:].removesuffix('.')}"
        facts = _route_facts(group, complete=not routing.get("affected_omitted"))
        yield Symptom("services_affected", message, cure, int(fault), about, subject, facts)


def _of_paths(status: Status, silent: set[str | None]) -> Iterator[Finding]:
    routing = routing_of(status)
    for path in routing.get("paths") or []:
        name = path["cluster"]
        state = path["state"]
        if name in silent and path["serves"]["count"]:
            message = f"{named(path['serves'])}: clients are still sent to silent cluster {name}"
            cure = f"if {name} is down, `replicator impact {name}` shows what a drain would move"
            facts = Facts(name, harm=Harm.AT_RISK, services=Sample.of(path["serves"]))
            if state == "reachable":
                cure = "probes still reach its pods, but its endpoints are no longer updated; "
                cure += "restore its agent"
                facts = facts._replace(harm=Harm.OUTDATED)
            code: Code = "traffic_to_silent_cluster"
            yield Symptom(code, message, cure, about=name, key=message, facts=facts)
        yield from of_path(path, kubernetes=not has_source_directory(status))
    yield from of_local_cluster(routing)
    yield from of_members(routing, silent)
    yield from of_drained_members(routing, silent)


def _still_heard(status: Status) -> Iterator[str | None]:
    """Yield the clusters whose heartbeats still arrive, directly or through another cluster."""
    down = {
        peer.get("cluster"): peer.get("unreachable_seconds") for peer in status.get("peers") or []
    }
    for row in status.get("clusters") or []:
        name = row.get("cluster")
        age = row.get("staleness_seconds") or 0
        # Without a direct connection a cluster counts as fresh for longer, even if it is gone.
        lost = down.get(name)
        if row.get("state") == "fresh" and (lost is None or age < max(lost, LATE_SECONDS)):
            yield name


def _of_routing(status: Status, others: list[Finding]) -> Iterator[Finding]:
    routing = routing_of(status)
    silent = {finding.about for finding in others if finding.exit_status}.difference(
        _still_heard(status)
    )
    yield from of_traces(status)
    yield from _of_routes(status, fault=True)
    yield from _of_paths(status, silent)
    yield from of_mtu(status)
    for warning in routing.get("warnings") or []:
        if warning["reason"] in TRACED_WARNINGS:
            continue
        message = f"{named(warning['services'])}: {warning['message'].removesuffix('.')}"
        facts = Facts(harm=Harm.FAILING, services=Sample.of(warning["services"]))
        if warning["reason"] in _OVERLAP_WARNINGS:
            yield Symptom("addresses_overlap", message, facts=facts._replace(harm=Harm.AT_RISK))
        else:
            code = _FAULTY_WARNINGS.get(warning["reason"], "service_warning")
            yield Finding(code, message, services=facts.services.names)


def _keyed(finding: Finding) -> Finding:
    kind = "gone" if finding.has(Trait.GONE) else finding.code
    return replace(finding, key=f"{kind} {finding.key or finding.about or finding.message}")


def assess(status: Status) -> list[Finding]:
    """Return the distinct faults and warnings in a ``/v1/status`` document, most severe first."""
    others = list(_all(status))
    by_message = {
        finding.message: _keyed(finding) for finding in (*_of_routing(status, others), *others)
    }
    return sorted(by_message.values(), key=lambda finding: -finding.exit_status)


def _possibly_down(status: Status) -> set[str | None]:
    """Return the clusters whose pods fail probes, or that are silent and answer no probe."""
    paths = {path["cluster"]: path["state"] for path in routing_of(status).get("paths") or []}
    remote = {row.get("cluster") for row in status.get("clusters") or [] if not row.get("self")}
    silent = remote.difference(_still_heard(status))
    reached = {name for name, state in paths.items() if state == "reachable"}
    failing = {name for name, state in paths.items() if state == "unreachable"}
    return {*silent.difference(reached), *failing}


def _of_restriction(row: Restriction, status: Status) -> Finding:
    cluster = row["cluster"]
    service = row["service"]
    setting = row["setting"]
    state = "is evacuated" if row["kind"] == "evacuate" else "is drained"
    undo = f"undrain {cluster}"
    if row["kind"] == "weight":
        state = f"has weight {setting}%, set"
        undo = f"weight {cluster} 100"
    subject = f"{service} of {cluster}" if service else cluster
    until = f" until {moment(int(row['ends']))}" if row["ends"] else ""
    reason = f" ({row['reason']})" if row["reason"] else ""
    signed = f"by {row['by']} since {moment(int(row['at']))}{until}{reason}"
    message = f"{subject} {state} {signed}"
    option = f" --service {service}" if service else ""
    cure = f"to end this, run `replicator {undo}{option}`"
    if row["kind"] == "weight" and setting:
        return Symptom("cluster_weighted", message, cure, about=cluster, key=message)
    use = "never use it" if setting == "drained-last" else "use it only as a last resort"
    staying = "" if service else staying_clients(routing_of(status), cluster)
    left = Sample.of(row.get("staying"))
    has_moved = ("staying" in row and not left.size) if row["kind"] == "evacuate" else None
    facts = Facts(detail=f"other clusters {use}{staying}", has_moved=has_moved)
    cure = f"{facts.detail}; {cure}"
    notice = Symptom("cluster_excluded", message, cure, about=cluster, key=message, facts=facts)
    if not left.size:
        return notice
    # The key stays that of the agents whose clients have moved, so that one notice is shown.
    message = f"{subject} is only partly evacuated {signed}: "
    message += f"clients of {left.listed()} in {status['agent']['cluster']} stay"
    cure = f"repeat the drain with --dry-run to see why; {cure}"
    return replace(notice, message=message, cure=cure, services=left.names)


def _of_restrictions(status: Status) -> Iterator[Finding]:
    routing = routing_of(status)
    down = _possibly_down(status)
    for row in routing.get("restrictions") or []:
        yield without_undrain(_of_restriction(row, status), down)
    if omitted := routing.get("restrictions_omitted"):
        message = f"drains and weights that are not listed: {omitted}"
        yield Finding("restrictions_omitted", message)


def _needs_node_agents(status: Status, *, drained: bool) -> bool:
    """Whether a route has moved away from connections that only node agents would close.

    Node agents need Kubernetes, and xDS clients follow a route by themselves.
    """
    if status.get("node_agents") is not False or has_source_directory(status):
        return False
    groups = routing_of(status).get("affected")
    if not groups:
        return drained
    return any(
        group["outcome"] != "no_endpoints" and group["outputs"] != ["xds"] for group in groups
    )


def notices_of(status: Status) -> list[Finding]:
    """Return notes that are not faults: planned reroutes, drains, and failover that is off."""
    routing = routing_of(status)
    notices = list(_of_routes(status, fault=False))
    if omitted := routing.get("affected_omitted"):
        message = f"affected services that are not listed: {omitted}"
        notices.append(
            Finding("services_affected", message, "see `replicator explain NAMESPACE/SERVICE`", 0)
        )
    notices += _of_restrictions(status)
    notices += untested_mtu(status)
    drained = any(notice.code == "cluster_excluded" for notice in notices)
    if _needs_node_agents(status, drained=drained):
        message = "only new connections move, and open ones stay: no node agents run here"
        notices.append(Finding("open_connections_stay", message))
    unverified: dict[str, list[str]] = {}
    paths = routing.get("paths") or []
    for path in paths:
        if path["state"] == "unverified" and not path["blocked"]:
            unverified.setdefault(path["detail"], []).append(path["cluster"])
    for detail, names in unverified.items():
        clusters = "every remote cluster" if len(names) == len(paths) else ", ".join(names)
        message = f"automatic failover is off for {clusters}: {detail}"
        notices.append(Finding("failover_off", message))
    notices += _of_fallback(status)
    return [_keyed(notice) for notice in notices]


def _of_fallback(status: Status) -> Iterator[Finding]:
    routing = routing_of(status)
    if (service := routing.get("fallback_candidate")) and routing.get("cilium"):
        message = f"global Services such as {service} fail over only while an agent is running"
        message += ", because target.fallback is auto and Cilium is not known to have their fix"
        cure = "upgrade to Cilium 1.18.15, 1.19.9, 1.20.3 or later; if it has the fix or is "
        cure += "uninstalled, set target.fallback to true"
        yield Finding("fallback_off", message, f"{cure}, or to false to hide this note")
    if service := routing.get("fallback_on_calico"):
        message = f"if Calico runs in eBPF mode, global Services such as {service} fail over only "
        message += "while an agent is running, because that mode ignores fallback endpoints"
        cure = "to hide this note, set target.fallback to false in eBPF mode, and otherwise to true"
        yield Finding("fallback_on_calico", message, cure)


def with_findings(status: Status) -> Json:
    """Add the findings and notices to a status document."""
    return {
        **status,
        "findings": [finding.to_json() for finding in assess(status)],
        "notices": [notice.to_json() for notice in notices_of(status)],
    }


def findings_of(document: StatusResponse) -> list[Finding]:
    """Parse the findings of a status response, ignoring keys that newer agents add."""
    return [
        Finding(
            **asdict(Problem.from_json(row)),
            exit_status=int(row["exit_status"]),
            about=None if row["about"] is None else str(row["about"]),
            key=str(row["key"]),
        )
        for row in document["findings"]
    ]
