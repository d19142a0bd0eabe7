"""An example of a checkpoint."""

from replicator.failover.checkpoint.document import (
    Checkpoint,
)
from replicator.failover.probing.groups import ServicePort
from replicator.failover.probing.saved_state import ACCEPTED, PathState
from replicator.failover.routing.model import DataPath, Reachability, VerdictScope
from replicator.gossip.origins.decisions import Decision, Subject
from tests.support.probing import CART

OWNER = "prod/east"
DRAIN = Decision("drain", Subject("west"), "drained", 2, "kim", 5, signature=b"s", chain=(b"c",))


def example(**zones):
    path = DataPath(Reachability.UNREACHABLE, 7, 2, "why")
    verdicts = {VerdictScope(zone=name): one for name, one in zones.items()}
    verdicts[ServicePort(CART, 80, "IPv4").scope] = ACCEPTED
    paths = {"west": PathState(path, 1, verdicts)}
    return Checkpoint((DRAIN,), (), paths, {"west": 9}, {"north": 0})
