"""Finds why TLS fails between clusters: a proxy, a trust bundle, a clock or a certificate.

The cluster at fault often cannot be asked, so each cause follows from either end of a handshake.

With two clusters, ``doctor`` cannot tell whose clock is wrong. At a URL that has linked before, it
takes a proxy's answer for a missing agent.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from replicator.gossip.protocol.renewal_advice import renewal_commands
from replicator.reports.diagnosis.attribution import Path, Suspect, attribute
from replicator.reports.diagnosis.finding import Finding, Sample
from replicator.reports.diagnosis.tls_facts import Rejection, TlsFacts
from replicator.units import moment

type Views = Mapping[str, TlsFacts]
_DIRECTIONS = {"expired": "ahead", "not_yet_valid": "behind"}
"""How a verifier's clock is wrong if it rejects a valid certificate for this reason."""
_SEEMS = {"expired": "expired", "not_yet_valid": "not yet valid"}
_CALLER_FAULTS = {
    "unknown_ca": ("from a CA that it does not trust", "give all clusters the same trust bundle"),
    "expired": ("expired by its clock", "correct that clock or renew their certificates"),
    "not_yet_valid": ("not yet valid by its clock", "synchronize the clocks with NTP"),
}


class TlsCause(NamedTuple):
    """One reason why TLS between agents fails, with the clusters concerned and the fix."""

    suspect: Suspect
    message: str
    cure: str
    detail: str = ""
    is_about_time: bool = False
    needs_renewal: bool = False
    """Whether a certificate or its CA has expired by most clocks."""


def tls_causes(views: Views) -> list[TlsCause]:
    """Return why TLS handshakes between agents fail, given each cluster's TLS status."""
    rejections = [rejection for view in views.values() for rejection in view.rejections]
    causes = [
        *_proxies(views),
        *_other_agents(views),
        *_bundles(
            views, _paths(rejection for rejection in rejections if rejection.reason == "unknown_ca")
        ),
        *_dates(views, [rejection for rejection in rejections if rejection.reason in _DIRECTIONS]),
        *_unexplained(
            _paths(rejection for rejection in rejections if rejection.reason == "unexplained")
        ),
    ]
    explained = {name for cause in causes for name in cause.suspect.clusters}
    return [*causes, *_callers({name: views[name] for name in views if name not in explained})]


def differing_bundles(views: Views) -> dict[Finding, list[str]]:
    """Warn of each cluster that lacks a CA which another cluster trusts."""
    known = {key for view in views.values() for key in view.bundle}
    findings = {}
    for name, view in sorted(views.items()):
        if view.bundle and (missing := known - view.bundle):
            trusting = _names(other for other in views if views[other].bundle & missing)
            message = (
                f"its trust bundle lacks a CA that is trusted in {trusting}: {_names(missing)}"
            )
            findings[Finding("trust_bundles_differ", message, key=f"bundle {name}")] = [name]
    return findings


def _names(names: Iterable[str]) -> str:
    distinct = tuple(sorted(set(names)))
    return Sample(len(distinct), distinct).listed()


def _paths(rejections: Iterable[Rejection]) -> frozenset[Path]:
    return frozenset((rejection.verifier, rejection.holder) for rejection in rejections)


def _only(names: Collection[str]) -> str:
    return next(iter(names)) if len(names) == 1 else ""


def _proxies(views: Views) -> Iterator[TlsCause]:
    paths = frozenset((name, peer) for name, view in views.items() for peer in view.foreign)
    if not paths:
        return
    peers = {peer for _, peer in paths}
    subjects = _names(filter(None, (views[name].foreign[peer] for name, peer in paths)))
    yield TlsCause(
        Suspect(paths, _only(peers)),
        f"a load balancer, proxy or other server answers in place of the agent of {_names(peers)}",
        "set it to TLS passthrough (plain TCP), or point the peer URL at the agent; "
        "do not add its CA to the trust bundle; if passthrough is set, check that an agent leads "
        "behind it, because some gateways answer by themselves while none does",
        subjects and f"it ends TLS with a certificate for {subjects}",
    )


def _other_agents(views: Views) -> Iterator[TlsCause]:
    for peer in sorted({peer for view in views.values() for peer in view.other_agents}):
        callers = [name for name, view in views.items() if peer in view.other_agents]
        identities = _names(views[name].other_agents[peer] for name in callers)
        yield TlsCause(
            Suspect(frozenset((name, peer) for name in callers)),
            f"the agent at the URL of {peer} identifies itself as {identities}",
            f"correct that URL in {_names(callers)}, or install all clusters with the "
            "certificates and values of one `replicator init`",
        )


def _bundles(views: Views, paths: frozenset[Path]) -> Iterator[TlsCause]:
    mutual = {path for path in paths if path[::-1] in paths}
    for suspect in attribute(mutual, ()):
        odd = suspect.blamed
        others = _names(set(suspect.clusters) - {suspect.blamed})
        message = "the clusters have different CAs"
        cure = "choose one CA, issue the other clusters certificates from it"
        if odd:
            message = f"its CA differs from that of {others}"
            cure = f"issue {odd} a certificate from the CA of {others}"
        message += ", and neither side trusts the other, as after a second `replicator init`"
        cure += f" (`replicator pki issue DIR --ca CA --cluster {odd or 'ID'} --host HOST`), "
        cure += "and install that CA's ca.crt as the trust bundle"
        yield TlsCause(suspect, message, cure)
    lacking: dict[frozenset[str], list[str]] = {}
    for verifier in sorted({source for source, _ in paths - mutual}):
        holders = frozenset(holder for source, holder in paths - mutual if source == verifier)
        lacking.setdefault(holders, []).append(verifier)
    for holders, verifiers in lacking.items():
        keys = _names(key for name in holders if name in views for key in views[name].issuers[-1:])
        rejected = frozenset((verifier, holder) for verifier in verifiers for holder in holders)
        yield TlsCause(
            Suspect(rejected, _only(verifiers) or _only(holders)),
            f"the trust bundle of {_names(verifiers)} lacks the CA of {_names(holders)}",
            f"add the ca.crt of {_names(holders)} to the trust bundle of {_names(verifiers)}; "
            f"if you are retiring that CA, issue {_names(holders)} a new certificate instead",
            keys and f"the CA's key ID is {keys}",
        )


def _dates(views: Views, rejections: list[Rejection]) -> Iterator[TlsCause]:
    """Decide whether a rejected certificate is out of date, or the rejecting clock is wrong.

    The majority of the clusters' clocks decides. The clock of the machine that runs this code is
    not counted, because that machine is often the agent in question.
    """
    clocks = {name: time for view in views.values() for name, time in view.clocks.items()}
    own_clocks = {name: view.clocks[name] for name, view in views.items() if name in view.clocks}
    clocks |= own_clocks
    wrong_clocks: dict[tuple[str, str], list[Rejection]] = {}
    outvoted: set[str] = set()
    outdated: dict[str, list[Rejection]] = {}
    for rejection in rejections:
        verifier, _, reason, valid = rejection
        if valid is None or (verifier in clocks and valid.fault_at(clocks[verifier]) != reason):
            continue  # A CA in the chain is out of date, or the clock has changed since.
        votes = [
            valid.fault_at(time) == reason for name, time in clocks.items() if name != verifier
        ]
        agreeing = 1 + sum(votes)
        opposed = len(votes) - sum(votes)
        if agreeing > opposed:
            outdated.setdefault(reason, []).append(rejection)
        else:
            wrong_clocks.setdefault((verifier, reason), []).append(rejection)
        if agreeing < opposed:
            outvoted.add(verifier)
    for (verifier, _), group in wrong_clocks.items():
        cause = _wrong_clock(group) if verifier in outvoted else _differing_clocks(group, clocks)
        yield cause._replace(detail=_times(group[0], own_clocks), is_about_time=True)
    for group in outdated.values():
        yield _outdated(group)._replace(detail=_times(group[0], own_clocks), is_about_time=True)


def _times(rejection: Rejection, clocks: Mapping[str, int]) -> str:
    start, end = map(moment, rejection.valid or ())
    text = f"the certificate of {rejection.holder} is valid from {start} to {end}"
    for name in (rejection.verifier, rejection.holder):
        if name in clocks:
            return f"{text}, and the clock of {name} shows {moment(clocks[name])}"
    return text


def _wrong_clock(rejections: list[Rejection]) -> TlsCause:
    verifier, _, reason, _ = rejections[0]
    return TlsCause(
        Suspect(_paths(rejections), verifier),
        f"its clock is {_DIRECTIONS[reason]}, so valid certificates seem {_SEEMS[reason]} there",
        f"synchronize the clock of the agent's node in {verifier} with NTP",
    )


def _differing_clocks(rejections: list[Rejection], clocks: Collection[str]) -> TlsCause:
    verifier, _, reason, _ = rejections[0]
    others = set(clocks) - {verifier}
    paths = _paths(rejections) | {(verifier, other) for other in others}
    return TlsCause(
        Suspect(paths),
        f"the clock of {verifier} is {_DIRECTIONS[reason]} compared with {_names(others)}, "
        f"so certificates seem {_SEEMS[reason]} there",
        "synchronize the clocks of the agents' nodes with NTP, and renew any certificate that is "
        "still out of date",
    )


def _outdated(rejections: list[Rejection]) -> TlsCause:
    holders = {rejection.holder for rejection in rejections}
    suspect = Suspect(_paths(rejections), _only(holders))
    message = "its agent's certificate has expired, so peers reject it"
    if not _only(holders):
        message = f"the certificates of {_names(holders)} have expired, so peers reject them"
    cure = f"issue {_names(holders)} a new certificate, which the agent reloads without a restart"
    if rejections[0].reason == "not_yet_valid":
        message = f"the certificate of {_names(holders)} is not valid yet, so peers reject it"
        cure = f"synchronize the clocks of {_names(holders)} and its issuer with NTP, then {cure}"
        return TlsCause(suspect, message, cure)
    cure += ": " if _only(holders) else ": for each cluster ID, "
    cure += renewal_commands(_only(holders) or "ID")
    cure += "; if it should still be valid, check the clocks"
    return TlsCause(suspect, message, cure, needs_renewal=True)


def _unexplained(paths: frozenset[Path]) -> Iterator[TlsCause]:
    for verifier in sorted({source for source, _ in paths}):
        yield TlsCause(
            Suspect(frozenset(path for path in paths if path[0] == verifier), verifier),
            "its agent disconnects callers that have its own CA, so its clock may be wrong",
            f"synchronize the clock of the agent's node in {verifier} with NTP; if it is right, "
            "look for peer_handshake_failed in that agent's log",
        )


def _callers(views: Views) -> Iterator[TlsCause]:
    """Explain why an agent does not hear from peers, by the client certificates it has rejected.

    An agent that cannot dial its peers sees only their incoming connections.
    """
    for name, view in views.items():
        faults = [_CALLER_FAULTS[why] for why in view.rejected_callers if why in _CALLER_FAULTS]
        if faults and view.unheard:
            (fault, cure) = faults[0]
            peers = _names(view.unheard)
            yield TlsCause(
                Suspect(frozenset((name, peer) for peer in view.unheard)),
                f"there is no link, and {name} rejects callers whose certificates are {fault}",
                f"if the callers are {peers}, {cure}; `replicator doctor` there shows the cause",
            )
