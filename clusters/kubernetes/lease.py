"""Stores the leader election record in a ``coordination.k8s.io/v1`` Lease.

The fields have the same meaning as in client-go, and the resourceVersion provides compare-and-swap.
Each request opens a new connection, so a dead pooled connection cannot cause the Lease to expire.
The annotation ``replicator.dev/leader`` holds the holder's contact.

Source: client-go ``leaderelection``, ``resourcelock.LeaseLock``.
"""

import math
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import orjson

from clusters.errors import ClusterError, ClusterUnavailableError, LeaseConflictError
from clusters.kubernetes.api_errors import lease_error_of
from clusters.kubernetes.client import ApiRefusedError, ApiSession, InvalidResponseError
from clusters.kubernetes.objects import trimmed, version_of
from clusters.lease.store import NO_CONTACT, Contact, LeaseClaim, LeaseRecord, checked_contact
from clusters.model import Manifest
from clusters.names import texts
from clusters.runtime.clock import Clock
from clusters.runtime.json_values import mapping

_MAX_RESPONSE_BYTES = 1024 * 1024
_API = "/apis/coordination.k8s.io/v1"
_DURATION = 15
_ANNOTATION = "replicator.dev/leader"
_RECENT = 8
_RENEWAL_FIELDS = "holderIdentity", "leaseTransitions", "acquireTime", "renewTime"


class KubernetesLease:
    """Implements :class:`LeaseStore`; the holder's identity is its instance id."""

    def __init__(
        self, session: Callable[[], ApiSession], *, namespace: str, name: str, clock: Clock
    ) -> None:
        """``session`` creates a session with a timeout for a single request."""
        self._session = session
        self._clock = clock
        self._where = f"{namespace}/{name}"
        self._name = {"namespace": namespace, "name": name}
        self._collection = f"{_API}/namespaces/{quote(namespace, safe='')}/leases"
        self._path = f"{self._collection}/{quote(name, safe='')}"
        self._seen: dict[str, Manifest] = {}
        """The Lease by recent resourceVersion. Updates preserve fields set by other clients."""
        self._micros = 0

    async def read(self) -> LeaseRecord | None:
        try:
            return await self._call("GET", self._path, None)
        except ApiRefusedError as error:
            if error.status.not_found:
                return None
            raise lease_error_of("get", self._where, error.status) from error

    async def write(self, claim: LeaseClaim, after: LeaseRecord | None) -> LeaseRecord:
        verb = "update"
        method = "PUT"
        path = self._path
        if after is None:
            verb = "create"
            method = "POST"
            path = self._collection
        try:
            return await self._call(method, path, self._body(claim, after))
        except ApiRefusedError as error:
            raise lease_error_of(verb, self._where, error.status) from error

    async def _call(self, method: str, path: str, body: Manifest | None) -> LeaseRecord:
        try:
            async with self._session() as session:
                response = await session.call(method, path, body=body, limit=_MAX_RESPONSE_BYTES)
            return self._parse(response)
        except ApiRefusedError, ClusterUnavailableError, LeaseConflictError:
            raise
        except ClusterError as error:
            raise ClusterUnavailableError(
                f"lease {self._where}: {error.message}", cure=error.cure, code=error.code
            ) from error

    def _body(self, claim: LeaseClaim, after: LeaseRecord | None) -> Manifest:
        old = {} if after is None else self._seen.get(after.version, {})
        spec = dict(old.get("spec") or {})
        renewed = self._now()
        if (spec.get("holderIdentity"), spec.get("leaseTransitions")) != (
            claim.holder,
            claim.transitions,
        ):
            spec["acquireTime"] = renewed
        spec |= {
            "holderIdentity": claim.holder,
            "leaseTransitions": claim.transitions,
            "leaseDurationSeconds": max(1, math.ceil(claim.duration)),
            "renewTime": renewed,
        }
        metadata = {**(old.get("metadata") or {}), **self._name}
        annotations = {**texts(old, "annotations")}
        annotations.pop(_ANNOTATION, None)
        if claim.contact != NO_CONTACT:
            where = {"pod": claim.contact.pod, "address": claim.contact.address}
            annotations[_ANNOTATION] = orjson.dumps({"holder": claim.holder, **where}).decode()
        metadata.pop("annotations", None)
        if annotations:
            metadata["annotations"] = annotations
        if after is not None:
            metadata["resourceVersion"] = after.version
        return {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": metadata,
            "spec": spec,
        }

    def _now(self) -> str:
        """Return an RFC 3339 timestamp with microseconds. Correctness does not depend on it.

        The value strictly increases, because observers could not detect a renewal that changes
        nothing.
        """
        self._micros = max(self._clock.wall_ns() // 1000, self._micros + 1)
        seconds, rest = divmod(self._micros, 1_000_000)
        return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest:06d}Z"

    def _parse(self, response: Any) -> LeaseRecord:
        """Validate and cache a Lease response. Invalid fields get their default values."""
        metadata = response.get("metadata") if isinstance(response, dict) else None
        if not isinstance(metadata, dict) or metadata.get("name") != self._name["name"]:
            cure = "check any proxy between the agent and the API server"
            raise InvalidResponseError("the response is not a Lease", cure=cure)
        version = version_of(response)
        if version is None:
            raise InvalidResponseError("the returned Lease has no resourceVersion")
        self._seen[version] = trimmed(response)
        if len(self._seen) > _RECENT:
            del self._seen[next(iter(self._seen))]
        spec = mapping(response.get("spec"))
        holder = str(spec.get("holderIdentity") or "")
        return LeaseRecord(
            holder=holder,
            transitions=_number(spec, "leaseTransitions", 0),
            duration=float(_number(spec, "leaseDurationSeconds", _DURATION)),
            renewals=orjson.dumps([spec.get(mark) for mark in _RENEWAL_FIELDS]).decode(),
            version=version,
            contact=_contact(response, holder),
        )


def _contact(lease: Manifest, holder: str) -> Contact:
    """Return the holder's contact. An annotation that names another holder is outdated."""
    try:
        contact = orjson.loads(texts(lease, "annotations").get(_ANNOTATION, ""))
    except orjson.JSONDecodeError:
        return NO_CONTACT
    if not isinstance(contact, dict) or contact.get("holder") != holder:
        return NO_CONTACT
    return checked_contact(contact.get("pod"), contact.get("address"))


def _number(spec: dict[str, Any], key: str, default: int) -> int:
    number = spec.get(key)
    return number if type(number) is int and number > 0 else default
