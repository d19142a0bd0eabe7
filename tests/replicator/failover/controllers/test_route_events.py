"""The Events of a service whose only ready pod, such as a database's primary, is remote."""

from clusters.model import ServiceKey
from replicator.failover.controllers.notices.events import BURST, Events, ServiceReport
from replicator.failover.routing.model import Reason, RouteOutcome, Summary

KEY = ServiceKey("shop", "primary")


class StillClock:
    now = 1000.0

    def monotonic(self):
        return self.now

    def wall_ns(self):
        return int(self.now * 1e9)


def report(events, active, since=1000.0, **causes):
    causes = {"east": Reason.NO_READY_ENDPOINTS} | causes
    summary = Summary(RouteOutcome.FAILOVER, (active,), causes, since=since)
    changes = events.plan(KEY, [ServiceReport("v1", "Service", "1", (), summary)], moved=True)
    return [tuple(map(change.manifest.get, ("type", "reason", "message"))) for change in changes]


def test_switchovers_are_normal_and_do_not_delay_the_events_of_a_fault():
    events = Events(StillClock())
    switchovers = [report(events, name) for name in ("west", "north") * BURST]
    assert [event[:2] for created in switchovers for event in created] == [
        ("Normal", "Failover")
    ] * BURST
    [fault] = report(events, "west", north=Reason.UNREACHABLE)
    [recovery] = report(events, "west")
    assert (fault[:2], recovery[:2]) == (("Warning", "Failover"), ("Normal", "Recovered"))


def test_a_late_event_gives_the_time_of_its_change():
    events = Events(clock := StillClock())
    for name in ("west", "north") * BURST:
        report(events, name)
    assert report(events, "south") == []
    clock.now += 60
    [(_, _, message)] = report(events, "south")
    assert message.endswith("This began at 1970-01-01T00:16:40.000Z.")
