"""Indexes the services of one cluster that have never accepted a probe in one IP family.

This is only reported. A verdict would make routing doubt the family that works too. The index
follows the probes, so that a report need not visit every service of every cluster.

An unverified family is not reported for a service that is probed on more than 200 ports in a
cluster, counting each family.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from clusters.addresses import IPV4, IPV6
from clusters.model import ServiceKey
from replicator.failover.probing.groups import Group, Service, Target
from replicator.failover.probing.levels import MISSES, PORT
from replicator.failover.probing.result import Result
from replicator.failover.probing.series import Series

OTHER_FAMILY = {IPV4: IPV6, IPV6: IPV4}
_ABSENT_SECONDS = (MISSES - 1) * PORT.in_use
"""Many ports that fail at once must do so for as long as a single port would have to."""
_MOST_PORTS = 200
"""A service with more port numbers is left out, because each failed probe would visit them all."""


@dataclass(slots=True)
class Family:
    """The probes of one cluster in one IP family. A *closed* port has never accepted one."""

    name: str
    has_accepted: bool = False
    """Any port has accepted a probe from this leader."""
    results: set[Result] = field(default_factory=set)
    """How the probes of closed ports have ended."""
    address: str = ""
    """Where the last of those probes went."""
    tried: set[ServiceKey] = field(default_factory=set)
    """The services with a closed port that was probed. They include the four sets below."""
    suspected: set[ServiceKey] = field(default_factory=set)
    """A probe has failed, and the other family has accepted one."""
    confirmed: set[ServiceKey] = field(default_factory=set)
    """Probes have failed repeatedly, and last while the other family accepted them."""
    partial: set[ServiceKey] = field(default_factory=set)
    """Another port of the service has accepted in this family."""
    single_stack: set[ServiceKey] = field(default_factory=set)
    """Probes have repeatedly got no reply, and the service has no other family to compare."""
    _unmatched: Series = field(default_factory=Series)
    """The failures of all suspected services."""

    @property
    def is_absent(self) -> bool:
        """Whether the suspected services together show that the path lacks this family.

        At the rate limit, each port alone could take many minutes to fail often enough.
        """
        seen = self._unmatched
        has_lasted = seen.failed_at - seen.failing_since >= _ABSENT_SECONDS
        return not self.has_accepted and seen.failures >= MISSES and has_lasted

    def is_in_doubt(self, service: Service) -> bool:
        """Whether a service might lack this family, even before any of its probes has failed.

        A new leader knows from the checkpoint which ports have accepted, but not which have failed.
        """
        if service.key in self.suspected:
            return True
        own = _ports_in(service, self.name)
        others = _ports_in(service, OTHER_FAMILY[self.name])
        if self.has_accepted or not own or any(port.ever_accepted for port in own):
            return False
        return self.is_absent or any(port.ever_accepted for port in others)

    def missed(self, service: Service, target: Target, started: float) -> None:
        """Note that a probe of a closed port has failed, or could not be sent."""
        self.results.add(target.result or Result.LOCAL_ERROR)
        self.address = target.address
        self.tried.add(service.key)
        self.review(service)
        if service.key in self.suspected:
            self._unmatched.failed(started)

    def review(self, service: Service) -> None:
        """Sort a service again, after a change of its ports or of their results."""
        key = service.key
        if key not in self.tried:
            return
        for keys in (self.tried, self.suspected, self.confirmed, self.partial, self.single_stack):
            keys.discard(key)
        for keys in self._sets_of(service):
            keys.add(key)
        if not self.suspected:
            self._unmatched = Series()

    def _sets_of(self, service: Service) -> Iterator[set[ServiceKey]]:
        own = _ports_in(service, self.name)
        others = _ports_in(service, OTHER_FAMILY[self.name])
        closed = [port for port in own if not port.ever_accepted]
        if not closed:
            return
        yield self.tried
        if is_partial := len(closed) < len(own):
            yield self.partial
        elif not others and all(map(_is_silent, closed)):
            yield self.single_stack
        working = {port.scope.port: port for port in others if port.ever_accepted}
        for port in closed:
            # Nothing may listen on some port of a working service, in either family.
            default = None if is_partial else next(iter(working.values()), None)
            control = working.get(port.scope.port, default)
            if control is not None and port.seen.failures:
                yield self.suspected
                if _fails_unlike(port, control):
                    yield self.confirmed


def _ports_in(service: Service, family: str) -> list[Group]:
    """Return the ports on which a service is probed in one IP family."""
    if len(service.ports) > _MOST_PORTS:
        return []
    return [port for kind, port in service.ports.items() if kind.family == family and port.size]


def _is_silent(port: Group) -> bool:
    last = next(reversed(port.failing), None)
    return port.seen.failures >= MISSES and last is not None and last.result is not Result.REFUSED


def _fails_unlike(port: Group, control: Group) -> bool:
    """Whether a port keeps failing, and not merely waits for its turn since ``control`` opened."""
    opened_at = control.seen.working_since
    return port.seen.failures >= MISSES and not port.seen.failed_at <= opened_at < inf
