"""Remembers the policy annotations of objects that can vanish without anyone's intent. No I/O.

A ServiceImport is deleted and recreated, and a Service's file can be damaged at a restart. Their
failover list may be a rule for data residency, which has to hold meanwhile.
"""

from collections.abc import Mapping
from typing import NamedTuple

from clusters.model import ServiceKey

MOST_POLICIES = 10_000
"""The policies that changed longest ago are forgotten first."""


class KnownPolicy(NamedTuple):
    """The policy annotations of one object."""

    uid: str
    annotations: Mapping[str, str]


class KnownPolicies:
    """The last policy that each service had."""

    def __init__(self) -> None:
        self._policies: dict[ServiceKey, KnownPolicy] = {}
        self._saved: Mapping[ServiceKey, KnownPolicy] | None = None
        self.is_complete = False
        """Whether a service without an entry is known to have had no policy."""

    def annotations(self, key: ServiceKey) -> Mapping[str, str]:
        """Return the last policy annotations of a service."""
        return self._policies[key].annotations if key in self._policies else {}

    def note(self, key: ServiceKey, uid: str, annotations: Mapping[str, str]) -> None:
        """Record an object's policy annotations. Only the object that had some can remove them."""
        known = self._policies.get(key)
        if not annotations:
            if known is not None and known.uid == uid:
                self.forget(key)
        elif known != (uid, annotations):
            self._policies.pop(key, None)
            self._policies[key] = KnownPolicy(uid, annotations)
            self._saved = None
            if len(self._policies) > MOST_POLICIES:
                del self._policies[next(iter(self._policies))]

    def forget(self, key: ServiceKey) -> None:
        """Drop a service's entry, if it has one."""
        if self._policies.pop(key, None):
            self._saved = None

    def saved(self) -> Mapping[ServiceKey, KnownPolicy]:
        """Return what the next leader needs. It is the same object until something changes."""
        if self._saved is None:
            self._saved = dict(self._policies)
        return self._saved

    def restore(
        self, policies: Mapping[ServiceKey, KnownPolicy], *, is_complete: bool = False
    ) -> None:
        """Add a previous leader's records."""
        self._policies = {**policies, **self._policies}
        self._saved = None
        self.is_complete |= is_complete
