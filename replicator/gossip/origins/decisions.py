"""Operator decisions: clusterset-wide settings for membership and traffic.

Every decision is signed by an operator. Each member republishes the winning decisions unchanged in
its own origin, so a decision outlives the cluster that it was submitted to. Conflicts are resolved
on read: for each kind and subject, the greatest (order, digest) wins. A decision past its ``until``
time has no effect but still supersedes earlier ones. An invalid decision element is stored and
relayed but otherwise ignored.

This module defines the values. :mod:`replicator.gossip.replication.decisions` applies them, and
:mod:`replicator.failover.routing.decide` determines their effect on routing.
"""

from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any, NamedTuple

from clusters.model import ServiceKey
from clusters.names import is_dns_name
from clusters.runtime.durations import parse_duration
from crdt import pack
from crdt.stamp import is_label
from replicator.errors import InputError
from replicator.gossip.origins.schema import DECISION, unpack
from replicator.gossip.protocol.signatures import Signed, Signer

MEMBER = "member"
DRAIN = "drain"
WEIGHT = "weight"
STALE = "stale"
FORGOTTEN = "forgotten"
ADMITTED = "admitted"
UNDRAINED = "undrained"
DRAINED = "drained"
DRAINED_LAST = "drained-last"
"""Drain settings. ``drained-last`` also drains a Service's last ready endpoints."""
EVACUATE = "evacuate"
EVACUATED = "evacuated"
"""Extends a drain to local clients. It is a separate decision."""
CLOSE = "close-connections"
"""Gives a drain a closing delay, such as ``30s``."""
DRAIN_EXTENSIONS = (EVACUATE, CLOSE)
"""The kinds that apply only together with a drain."""
FULL_WEIGHT = 100
AS_CONFIGURED = "as-configured"
"""The stale policy that defers to each agent's configuration."""
STALE_POLICIES = ("keep", "not-ready", "withdraw", AS_CONFIGURED)
SETTINGS = {
    MEMBER: (FORGOTTEN, ADMITTED),
    DRAIN: (UNDRAINED, DRAINED, DRAINED_LAST),
    STALE: STALE_POLICIES,
    WEIGHT: (),
    EVACUATE: (EVACUATED,),
    CLOSE: (),
}
"""The allowed words of each kind. A weight is an integer instead, and a delay a duration."""
WITHOUT_EFFECT = (ADMITTED, UNDRAINED, FULL_WEIGHT, AS_CONFIGURED)
"""Default settings, which are equivalent to having no decision."""
MOST_NUMBER = 1 << 62
"""Maximum value of an order, epoch or time."""
_EPOCHS = 1 << 20
"""Minimum number of epochs available to a cluster after it is admitted."""
_FIRST_EPOCHS = 1 << 30
"""Every admission allows epochs up to at least this value. A Lease can count to 2^31 - 1."""
MOST_BYTES = 4096
"""Maximum size of a decision's element and value together."""
MOST_REASON = 256
DECISION_LIMIT = 1024
"""Maximum decisions per member. Above the limit, the first in topic order are used."""
ORDERS_PER_MILLISECOND = 1000
"""An order is a Unix time in milliseconds, followed by three digits that count the decisions."""
_PREFIX = bytes((0x96, DECISION))
"""Prefix of the canonical bytes of [DECISION, author, kind, cluster, namespace, service]."""

type Setting = str | int
"""The value of a decision: a string, or a percentage for a weight."""


class Subject(NamedTuple):
    """The cluster and Service that a decision applies to. An empty string means all."""

    cluster: str = ""
    namespace: str = ""
    service: str = ""

    @property
    def key(self) -> ServiceKey | None:
        """The Service, or None for all Services."""
        return ServiceKey(self.namespace, self.service) if self.service else None


Topic = tuple[str, Subject]
"""A kind and a subject. One decision wins per topic."""


@dataclass(frozen=True, slots=True)
class Decision:
    """A membership or traffic setting made by an operator."""

    kind: str
    subject: Subject
    setting: Setting
    order: int
    by: str
    """The operator's name."""
    at: int
    """Creation time in Unix nanoseconds."""
    epoch: int = 0
    """For an admission: epochs above this one and up to :func:`last_epoch` are accepted.

    For an extension of a drain: the order of its drain.
    """
    reason: str = ""
    until: int = 0
    """Expiry time in Unix nanoseconds; 0 for never."""
    signature: bytes = b""
    chain: tuple[bytes, ...] = ()
    """The operator's certificates (DER, leaf first)."""

    @property
    def topic(self) -> Topic:
        return self.kind, self.subject

    @property
    def content(self) -> bytes:
        """The canonical bytes that are signed."""
        about = [self.kind, *self.subject, self.setting, self.epoch, self.order]
        return pack(["decision", *about, self.by, self.at, self.reason, self.until])

    @property
    def rank(self) -> tuple[int, bytes]:
        """The precedence within a topic. The greatest rank wins."""
        return self.order, sha256(self.content).digest()

    @property
    def word(self) -> Signed:
        """The signed data in the form that a verifier accepts."""
        return Signed(self.by, self.content, self.signature, self.chain)

    def signed(self, signer: Signer) -> Decision:
        """Return a copy signed with an operator's key."""
        return replace(self, signature=signer.sign(self.content), chain=signer.chain)

    @property
    def has_effect(self) -> bool:
        """Whether the setting differs from the default."""
        return self.setting not in WITHOUT_EFFECT

    @property
    def only_undoes(self) -> bool:
        """Whether it merely supersedes an earlier decision, which it does even after it ends."""
        return self.setting in {ADMITTED, UNDRAINED}

    def holds(self, wall_ns: int) -> bool:
        """Return whether the decision has not expired at ``wall_ns``."""
        return self.until == 0 or wall_ns < self.until

    def element(self, author: str) -> bytes:
        """Return the element under which cluster ``author`` publishes the decision."""
        return pack([DECISION, author, self.kind, *self.subject])

    @property
    def value(self) -> bytes:
        """The encoded element value, which is the same in every origin."""
        fields = [self.setting, self.epoch, self.order, self.by, self.at, self.reason, self.until]
        return pack([*fields, self.signature, list(self.chain)])


Table = dict[Topic, Decision]
"""The winning decision for each topic."""


# ---- reading -----------------------------------------------------------------------------------


def is_decision(element: bytes) -> bool:
    """Return whether an element has the decision kind and key length."""
    return element.startswith(_PREFIX)


def topic_of(element: bytes) -> Topic | None:
    """Return the topic of a decision element, or None if its key is malformed."""
    kind, *about = unpack(element)[2:]
    whole = all(isinstance(text, str) for text in (kind, *about))
    return (kind, Subject(*about)) if whole else None


def decision_of(element: bytes, value: bytes) -> Decision | None:
    """Decode a decision without verifying its signature. Return None if it is malformed."""
    if not is_decision(element) or len(element) + len(value) > MOST_BYTES:
        return None
    fields = unpack(value)
    if not isinstance(fields, list) or len(fields) != 9:  # noqa: PLR2004 - see Decision.value
        return None
    return _from_fields(unpack(element)[2:], fields)


def _from_fields(about: Sequence[Any], fields: Sequence[Any]) -> Decision | None:
    """Build a decision from fields in wire order, or return None if any field is invalid."""
    setting, epoch, order, by, at, reason, until, signature, chain = fields
    numbers = (epoch, order, at, until)
    if not all(isinstance(text, str) for text in (*about, by, reason)):
        return None
    if not all(type(number) is int and 0 <= number <= MOST_NUMBER for number in numbers):
        return None
    if not isinstance(chain, list) or not all(
        isinstance(part, bytes) for part in (signature, *chain)
    ):
        return None
    kind = about[0]
    subject = Subject(*about[1:])
    right = order > 0 and is_label(by) and len(reason) <= MOST_REASON and chain
    if not right or not is_valid(kind, subject, setting):
        return None
    return Decision(
        kind, subject, setting, order, by, at, epoch, reason, until, signature, tuple(chain)
    )


def is_valid(kind: str, subject: Subject, setting: object) -> bool:
    """Whether a decision of this kind may have this subject and setting."""
    return _is_subject(kind, subject) and _is_setting(kind, setting)


def _is_subject(kind: str, subject: Subject) -> bool:
    cluster, namespace, service = subject
    if kind not in SETTINGS or bool(cluster) == (kind == STALE):
        return False
    if cluster and not is_label(cluster):
        return False
    if not namespace and not service:
        return True
    return kind != MEMBER and is_label(namespace) and is_dns_name(service)


def _is_setting(kind: str, setting: object) -> bool:
    if kind == WEIGHT:
        return type(setting) is int and 0 <= setting <= FULL_WEIGHT
    if not isinstance(setting, str):
        return False
    return _is_duration(setting) if kind == CLOSE else setting in SETTINGS[kind]


def _is_duration(text: str) -> bool:
    try:
        parse_duration(text)
    except ValueError:
        return False
    return True


def described(decision: Decision) -> dict[str, Any]:
    """Return a decision as JSON. None means all clusters, all Services or no expiry."""
    key = decision.subject.key
    return {
        "kind": decision.kind,
        "cluster": decision.subject.cluster or None,
        "service": None if key is None else str(key),
        "setting": decision.setting,
        "order": str(decision.order),
        "epoch": str(decision.epoch),
        "by": decision.by,
        "at": str(decision.at),
        "reason": decision.reason,
        "until": str(decision.until) if decision.until else None,
        "signature": b64encode(decision.signature).decode(),
        "chain": [b64encode(certificate).decode() for certificate in decision.chain],
    }


def parse(document: Mapping[str, Any]) -> Decision:
    """Parse the output of :func:`described`. Raises :class:`InputError` if it is invalid."""
    decision = None
    try:
        namespace, _, name = (document["service"] or "").partition("/")
        about = [document["kind"], document["cluster"] or "", namespace, name]
        epoch, order, at = (int(document[name]) for name in ("epoch", "order", "at"))
        until = int(document["until"] or 0)
        texts = (document["signature"], *document["chain"])
        signature, *chain = (b64decode(text, validate=True) for text in texts)
        fields = [document["setting"], epoch, order, document["by"], at, document["reason"], until]
        decision = _from_fields(about, [*fields, signature, chain])
    except AttributeError, KeyError, TypeError, ValueError:
        pass
    if decision is None or len(decision.element("x" * 63)) + len(decision.value) > MOST_BYTES:
        message = "the document is not a valid decision"
        raise InputError(message, cure="create and sign the decision with the replicator CLI")
    return decision


# ---- making ------------------------------------------------------------------------------------


def subject_of(kind: str, cluster: str | None, service: object) -> Subject:
    """Build a subject from user input, or raise :class:`InputError`.

    None means all clusters (stale policies only) or all Services.
    """
    if kind != STALE and not (isinstance(cluster, str) and is_label(cluster)):
        message = f"{str(cluster)[:80]!r} is not a cluster id"
        raise InputError(message, cure="use a-z, 0-9 and inner hyphens")
    if service is None:
        return Subject(cluster or "")
    namespace, _, name = str(service).partition("/")
    if not isinstance(service, str) or not is_label(namespace) or not is_dns_name(name):
        message = f"{str(service)[:80]!r} is not NAMESPACE/SERVICE"
        raise InputError(message, cure="write for example shop/cart")
    return Subject(cluster or "", namespace, name)


def outdoing(decision: Decision, known: Decision | None) -> Decision:
    """Return an unsigned ``decision`` with the order and epoch needed to supersede ``known``.

    The epoch threshold never decreases and rises only when a cluster is forgotten, so admitting an
    existing member again does not force a new epoch.

    The order follows the decision's time. It therefore also supersedes earlier decisions that only
    an absent cluster has.
    """
    order, epoch = (0, 0) if known is None else (known.order, known.epoch)
    if decision.setting != ADMITTED:
        last = last_epoch(epoch)
        # An epoch beyond the next admission's range is rejected anyway and need not be exceeded.
        epoch = max(epoch, decision.epoch if decision.epoch <= last_epoch(last) else last)
    count = (order + 1) % ORDERS_PER_MILLISECOND
    timed = decision.at // 10**6 * ORDERS_PER_MILLISECOND + count
    return replace(decision, order=min(max(order + 1, timed), MOST_NUMBER), epoch=epoch)


# ---- effective decisions ------------------------------------------------------------------------


def counting(decisions: Iterable[Decision]) -> Table:
    """Return the winning decision for each topic."""
    result: Table = {}
    for decision in decisions:
        known = result.get(decision.topic)
        if known is None or (known != decision and known.rank < decision.rank):
            result[decision.topic] = decision
    return result


def within_limit(table: Mapping[Topic, Decision]) -> list[Decision]:
    """Cap the decisions of one member, so that it cannot inflate the state of all others."""
    if len(table) <= DECISION_LIMIT:
        return list(table.values())
    return [table[topic] for topic in sorted(table)[:DECISION_LIMIT]]


def holding(table: Mapping[Topic, Decision], wall_ns: int) -> Table:
    """Return the decisions that apply now.

    An extension applies with its drain or an earlier one, so any later drain or undrain ends it.
    """
    in_force = {topic: decision for topic, decision in table.items() if decision.holds(wall_ns)}
    for extension in [
        decision for decision in in_force.values() if decision.kind in DRAIN_EXTENSIONS
    ]:
        drain = in_force.get((DRAIN, extension.subject))
        if (
            drain is None
            or not drain.has_effect
            or drain.order > extension.epoch
            or drain.at > extension.at
        ):
            del in_force[extension.topic]
    return in_force


def is_forgotten(decision: Decision | None) -> bool:
    """Return whether a membership decision marks its cluster as forgotten."""
    return decision is not None and decision.setting == FORGOTTEN


def last_epoch(after: int) -> int:
    """Return the epoch limit of a cluster admitted above epoch ``after`` (0 if never forgotten).

    A stolen key can sign any epoch. The limit leaves unused epochs for the next admission.
    """
    return max(after, _FIRST_EPOCHS) + _EPOCHS


def takes(decision: Decision | None, epoch: int) -> bool:
    """Return whether the cluster's state in ``epoch`` may be accepted, used and relayed."""
    if decision is None:
        return True
    admitted = decision.setting == ADMITTED
    return admitted and decision.epoch < epoch <= last_epoch(decision.epoch)


class Traffic(NamedTuple):
    """The drain and weight settings for one Service's endpoints in one cluster."""

    drained: bool = False
    last: bool = False
    """Whether the drain applies even if no other ready endpoint remains."""
    weight: int = FULL_WEIGHT
    evacuated: bool = False
    """Whether the drain also moves the cluster's own clients."""
    close_after: float | None = None
    """The drain's closing delay in seconds."""


UNTOUCHED = Traffic()


class Rules:
    """A lookup table of the traffic decisions in effect."""

    def __init__(self, holding: Mapping[Topic, Decision]) -> None:
        self.settings: dict[Topic, Setting] = {
            topic: decision.setting for topic, decision in holding.items() if topic[0] != MEMBER
        }
        stale = {str(setting) for (kind, _), setting in self.settings.items() if kind == STALE}
        self.stale_policies = frozenset(stale - {AS_CONFIGURED})
        """The stale policies that are set for at least one Service."""

    def traffic(self, cluster: str, key: ServiceKey) -> Traffic:
        """Return the traffic settings for a Service's endpoints in ``cluster``.

        A drain of either the cluster or the Service applies. A Service's weight and closing delay
        override those of the cluster.
        """
        if not self.settings:
            return UNTOUCHED
        get = self.settings.get
        whole = Subject(cluster)
        service = Subject(cluster, key.namespace, key.name)
        drains = (get((DRAIN, whole)), get((DRAIN, service)))
        weight = get((WEIGHT, service), get((WEIGHT, whole), FULL_WEIGHT))
        last = DRAINED_LAST in drains
        evacuated = EVACUATED in {get((EVACUATE, whole)), get((EVACUATE, service))}
        delay = get((CLOSE, service), get((CLOSE, whole)))
        close_after = None if delay is None else parse_duration(str(delay))
        return Traffic(last or DRAINED in drains, last, int(weight), evacuated, close_after)

    def service_drain(self, cluster: str, key: ServiceKey) -> Traffic:
        """Return only the drain that names this Service, which alone applies to its members."""
        service = Subject(cluster, key.namespace, key.name)
        drain = self.settings.get((DRAIN, service))
        evacuated = self.settings.get((EVACUATE, service))
        last = drain == DRAINED_LAST
        return Traffic(last or drain == DRAINED, last, evacuated=evacuated == EVACUATED)

    def stale_policy(self, key: ServiceKey) -> str | None:
        """Return a Service's stale policy, or None to use the configured policy."""
        whole = self.settings.get((STALE, Subject()))
        policy = self.settings.get((STALE, Subject("", key.namespace, key.name)), whole)
        return None if policy in (None, AS_CONFIGURED) else str(policy)
