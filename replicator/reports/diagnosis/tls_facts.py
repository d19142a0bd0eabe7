"""Reads what a status document says about certificates, handshakes and clocks."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, cast

from replicator.units import moment

if TYPE_CHECKING:
    from replicator.formats.status import Status
    from replicator.formats.tls import HandshakeRow, TlsRow


class Validity(NamedTuple):
    """The validity period of a certificate, in Unix nanoseconds."""

    start: int
    end: int

    def fault_at(self, now_ns: int) -> str:
        """Return ``expired`` or ``not_yet_valid`` for this time, or an empty string if valid."""
        if now_ns >= self.end:
            return "expired"
        return "not_yet_valid" if now_ns < self.start else ""


class Rejection(NamedTuple):
    """A certificate of cluster ``holder`` that the agent of cluster ``verifier`` finds invalid.

    Both are the same cluster if an agent finds its own certificate out of date.
    """

    verifier: str
    holder: str
    reason: str
    valid: Validity | None


@dataclass(slots=True)
class TlsFacts:
    """One agent's TLS state: its trusted CAs, failed handshakes and clock readings.

    All fields are empty for a standby.
    """

    bundle: frozenset[str] = frozenset()
    issuers: tuple[str, ...] = ()
    clocks: dict[str, int] = field(default_factory=dict)
    """The time in each cluster whose clock the agent has seen, including its own."""
    rejections: list[Rejection] = field(default_factory=list)
    foreign: dict[str, str] = field(default_factory=dict)
    """The peers at whose URL no agent answers, each with the subject of that server."""
    other_agents: dict[str, str] = field(default_factory=dict)
    """The peers at whose URL another agent answers, each with that agent's identity."""
    rejected_callers: tuple[str, ...] = ()
    unheard: frozenset[str] = frozenset()
    """The clusters that it should hear from, but does not."""


def tls_facts(status: Status) -> TlsFacts:
    """Extract the TLS and clock details from a status document. A malformed one raises."""
    if not (tls := status.get("tls")):
        return TlsFacts()
    name = str(status["agent"]["cluster"])
    now = _time(tls["now"])
    own = _validity(tls)
    facts = TlsFacts(
        frozenset(map(str, tls["bundle"])),
        tuple(map(str, tls["issuers"])),
        {name: now},
        rejected_callers=tuple(map(str, tls["rejected_callers"])),
        unheard=_unheard(status),
    )
    if own and (fault := own.fault_at(now)):
        facts.rejections.append(Rejection(name, name, fault, own))
    for row in status["peers"]:
        peer = str(row["cluster"])
        if row["clock_offset_ms"] is not None:
            facts.clocks[peer] = now + int(row["clock_offset_ms"] * 1e6)
        if handshake := row.get("handshake"):
            _read_handshake(facts, name, peer, handshake, own)
    return facts


def _unheard(status: Status) -> frozenset[str]:
    peers = [row for row in status["peers"] if row["state"] in {"never_connected", "unreachable"}]
    clusters = [row for row in status["clusters"] if row["state"] in {"stale", "unknown"}]
    return frozenset(str(row["cluster"]) for rows in (peers, clusters) for row in rows)


def _time(text: str) -> int:
    moment(int(text))  # Raises now if it cannot be displayed.
    return int(text)


def _validity(row: TlsRow | HandshakeRow) -> Validity | None:
    if not row["not_after"]:
        return None
    return Validity(_time(cast("str", row["not_before"])), _time(row["not_after"]))


def _read_handshake(
    facts: TlsFacts, name: str, peer: str, row: HandshakeRow, own: Validity | None
) -> None:
    if row["server"] == "foreign":
        facts.foreign[peer] = str(row["subject"] or "")
        return
    if row["server"] == "other_agent":
        facts.other_agents[peer] = str(row["identity"])
        return
    if row["time"]:
        facts.clocks[peer] = int(row["time"])
    if (reason := row["rejected"]) and (valid := _validity(row)):
        if reason in {"expired", "not_yet_valid"}:  # The clock may have been stepped since.
            reason = valid.fault_at(facts.clocks[name]) or reason
        facts.rejections.append(Rejection(name, peer, str(reason), valid))
    if (reason := row["rejected_by_peer"]) == "unexplained":
        # An agent trusts its own issuer, so only a different one can be missing from its bundle.
        reason = reason if row["same_issuer"] else "unknown_ca"
        reason = (own and own.fault_at(facts.clocks[name])) or reason
    if reason:
        facts.rejections.append(Rejection(peer, name, str(reason), own))
