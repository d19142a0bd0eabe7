"""Signs operator decisions locally and submits them. The private key never reaches an agent."""

import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, cast

from replicator.cli.cluster_names import recognizing_zones
from replicator.cli.console.output import (
    Format,
    connect,
)
from replicator.cli.console.suggestions import suggesting_services
from replicator.errors import InputError, PkiError, ProtocolError, RefusedError
from replicator.gossip.origins.decisions import (
    ADMITTED,
    CLOSE,
    EVACUATE,
    EVACUATED,
    FORGOTTEN,
    MOST_REASON,
    Decision,
    Setting,
    described,
    outdoing,
    parse,
    subject_of,
)
from replicator.gossip.protocol.identity import OperatorIdentity, speaker_of
from replicator.gossip.protocol.signatures import (
    CertificateSigner,
    Period,
    TrustStore,
    UnknownIssuerError,
    der,
    read_chain,
)
from replicator.gossip.transport.pem import load_certificates, load_key
from replicator.reports.api.client import AgentClient
from replicator.units import parse_duration

if TYPE_CHECKING:
    from replicator.cli.results import DecisionResult
    from replicator.formats.decisions import DecisionRow


class Options(NamedTuple):
    """The options that all decision commands share."""

    agent: str
    operator: str | None
    reason: str
    duration: str | None
    output: Format


class DecisionOutcome(NamedTuple):
    """The outcome of submitting a decision."""

    response: DecisionResult
    """The agent's response, which describes the decision now in effect."""
    before: list[DecisionRow]
    """The decisions that previously applied to the same cluster."""


class _Operator(NamedTuple):
    identity: OperatorIdentity
    signer: CertificateSigner
    trust: TrustStore


def _load_operator(folder: str | None) -> _Operator:
    """Load an operator's identity, signing key and trust bundle from a directory."""
    if folder is None:
        message = "this command affects all clusters and needs an operator's signature"
        cure = (
            "pass --operator DIR or set REPLICATOR_OPERATOR, or use --context if `join --operator` "
            "stored the certificate; if you have no `operator` directory, "
            "create one with `replicator pki issue DIR --ca CA --operator NAME`"
        )
        raise InputError(message, cure=cure, code="no_operator")
    file = Path(folder) / "tls.crt"
    certificates = load_certificates(file)
    key = load_key(file.with_suffix(".key"))
    cure = "pass a directory created by `replicator pki issue --operator NAME`"
    try:
        speaker = speaker_of(certificates[0])
    except ProtocolError as error:
        raise PkiError(f"{file}: {error.message}", cure=cure) from error
    if not isinstance(speaker, OperatorIdentity):
        message = f"{file} identifies cluster {speaker.cluster}, not an operator"
        raise PkiError(message, cure=cure)
    if certificates[0].public_key() != key.public_key():
        raise PkiError(f"{file} does not match tls.key", cure=cure, code="key_mismatch")
    if Period.of(certificates).tolerant().end <= time.time_ns():
        message = f"{file} expired on {Period.of(certificates).end:%Y-%m-%d}"
        cure = f"issue a new one with `replicator pki issue --operator {speaker.name}`"
        raise RefusedError(message, cure=cure, code="not_an_operator")
    roots = load_certificates(file.with_name("ca.crt"))
    trust = TrustStore(roots, speaker.trust_domain, time.time_ns)
    return _Operator(
        speaker, CertificateSigner(key, [der(certificate) for certificate in certificates]), trust
    )


def _verified(known: Decision | None, operator: _Operator) -> Decision | None:
    """Verify that an operator signed a decision that the agent reports.

    The new decision must supersede it. A forged order number could otherwise make this command sign
    a decision that can never be superseded.
    """
    if known is None:
        return None
    try:
        operator.trust.verify_operator(known.word)
    except ProtocolError as error:
        message, cure = _why_unverified(known, operator.identity, error)
        raise RefusedError(message, cure=cure, code="not_an_operator") from error
    return known


def _why_unverified(known: Decision, me: OperatorIdentity, error: ProtocolError) -> tuple[str, str]:
    """Return the cause and the fix when the previous decision fails verification."""
    with suppress(ProtocolError):
        domain = speaker_of(read_chain(known.chain[:1])[0]).trust_domain
        if domain != me.trust_domain:
            message = (
                f"the certificate of operator {me.name} is for the clusterset {me.trust_domain}, "
                f"but this agent is in {domain}"
            )
            return message, f"pass --operator with an operator directory of {domain}"
    if isinstance(error, UnknownIssuerError):
        message = (
            "the operator directory is from another CA: its ca.crt lacks the CA of the previous "
            f"decision, by {known.by}"
        )
        return message, "use a directory from this clusterset's CA, with both CAs during a rotation"
    message = f"cannot verify the previous decision, attributed to {known.by}: {error.message}"
    return message, "use another cluster's agent, because this one reports an invalid decision"


def parse_seconds(text: str, option: str = "--for") -> float:
    try:
        return parse_duration(text)
    except ValueError as error:
        raise InputError(f"{option}: {error}") from error


def _epoch(client: AgentClient, cluster: str) -> int:
    """Return the cluster's highest epoch known to the agent."""
    heads = [row["head"] for row in client.items("clusters") if row["cluster"] == cluster]
    return max((int(head["epoch"]) for head in heads if head), default=0)


def submit(
    kind: str,
    cluster: str | None,
    service: str | None,
    setting: Setting,
    options: Options,
    *,
    evacuate: bool = False,
    close_after: str | None = None,
) -> DecisionOutcome:
    """Sign a decision and submit it to the agent. The keyword arguments extend a drain."""
    subject = subject_of(kind, cluster, service)
    if len(options.reason) > MOST_REASON:
        message = f"the reason is longer than {MOST_REASON} characters"
        raise InputError(message, cure="shorten it, or refer to a ticket")
    seconds = None if options.duration is None else parse_seconds(options.duration)
    operator = _load_operator(options.operator)
    by = operator.identity.name
    client = connect(options.agent)
    now = time.time_ns()
    until = 0 if seconds is None else now + round(seconds * 1e9)
    wanted = Decision(kind, subject, setting, 1, by, now, reason=options.reason, until=until)
    if setting == FORGOTTEN:
        wanted = replace(wanted, epoch=_epoch(client, subject.cluster))
    rows = client.items("decisions")
    known = {decision.topic: decision for decision in map(parse, rows)}
    last = _verified(known.get(wanted.topic), operator)
    rows += [row for row in client.items("history") if not row["chain"]]  # unsigned ones
    wanted = outdoing(wanted, last)
    with suggesting_services(client, service), recognizing_zones(client, cluster):
        if close_after is not None:
            _extend(client, wanted, operator, CLOSE, close_after)
        if evacuate:
            _extend(client, wanted, operator, EVACUATE, EVACUATED)
        signed = described(wanted.signed(operator.signer))
        # `admit` has checked the name, or the operator has confirmed it.
        response = cast("DecisionResult", client.decide(signed, confirmed=setting == ADMITTED))
    before = [row for row in rows if row["cluster"] == cluster and row["in_force"]]
    return DecisionOutcome(response, before)


def _extend(
    client: AgentClient, drain: Decision, operator: _Operator, kind: str, setting: str
) -> None:
    """Submit an extension ahead of its drain, so that renewing both leaves no gap."""
    wanted = replace(drain, kind=kind, setting=setting)
    rows = (row for row in client.items("history") if row["kind"] == kind and not row["replaced"])
    last = _verified(
        {decision.topic: decision for decision in map(parse, rows)}.get(wanted.topic), operator
    )
    wanted = replace(outdoing(wanted, last), epoch=drain.order)
    client.decide(described(wanted.signed(operator.signer)))
