"""Detects a dead cluster behind a SYN proxy, while that cluster's agent is silent.

A SYN proxy answers ordinary probes for a dead region. A *thorough* probe exposes that, because it
waits for the pod to acknowledge a FIN. But a live server logs it, and an agent can be silent for
days. Each zone therefore gets only a sample, and all its probes are thorough only while that sample
is unanswered.

A full proxy that answers for a dead region is not detected. Clients leave that region once it is
stale or drained.

Failing and unverified pods always get thorough probes. The sample slows to one every 30 s, which
can delay a verdict that long.
"""

from collections import defaultdict
from dataclasses import dataclass
from math import inf

from replicator.failover.probing.dialer import Dial, thorough
from replicator.failover.probing.groups import Probe
from replicator.failover.probing.levels import ZONE
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import VerdictScope

_SHORTEST_PAUSE = 1.0
_LONGEST_PAUSE = 30.0
"""Within these bounds, the seconds until a zone's next sample equal the age of the silence."""
_ROUND_TRIPS = 2


@dataclass(slots=True)
class _Sample:
    next_at: float = -inf
    late_at: float = inf


class ProxyCheck:
    """Detects a dead cluster behind a SYN proxy, which answers ordinary probes for dead pods.

    It chooses the probes that must prove that the pod itself answers. An instance lasts for one
    period in which heartbeats from that cluster's agent are missing.
    """

    def __init__(self, silent_since: float) -> None:
        self._silent_since = silent_since
        self._samples: defaultdict[VerdictScope | None, _Sample] = defaultdict(_Sample)

    def selects(self, probe: Probe) -> bool:
        """Decide whether a probe must reach the pod itself, and not only a SYN proxy."""
        target = probe.target
        sample = self._sample_of(probe)
        # A proxy's answer must not end a failure.
        if (
            target.seen.failures
            or not target.ever_accepted
            or any(group.status.down for group in target.groups)
        ):
            return True
        if probe.started >= sample.next_at:
            sample.next_at = inf
            sample.late_at = probe.started + _ROUND_TRIPS * (probe.due - probe.started)
            return True
        return probe.started >= sample.late_at

    def dial_for(self, probe: Probe, dial: Dial) -> Dial:
        """Return a probe function that succeeds only if the pod itself answers, not a SYN proxy.

        A success postpones the next such check in the pod's zone.
        """

        async def dial_thoroughly(address: str, port: int, seconds: float) -> tuple[Result, float]:
            result, rtt = await thorough(dial)(address, port, seconds)
            if result is Result.ACCEPTED:
                sample = self._sample_of(probe)
                age = probe.started - self._silent_since
                sample.next_at = probe.started + min(max(age, _SHORTEST_PAUSE), _LONGEST_PAUSE)
                sample.late_at = inf
            return result, rtt

        return dial_thoroughly

    def _sample_of(self, probe: Probe) -> _Sample:
        zones = (group.scope for group in probe.target.groups if group.level is ZONE)
        return self._samples[next(zones, None)]
