"""Routes a service and decides its closings."""

from replicator.failover.routing.closing import usable_backends, verdicts
from replicator.failover.routing.decide import route


def decide(case):
    result = route(case)
    return verdicts(case, result, usable_backends(case, result))
