"""Real routing and planning over scripted remote clusters."""

from clusters.base import ClusterHealth
from clusters.model import LocalService
from clusters.runtime.defects import Uncontained
from replicator.failover.controllers.assembly import build_planner
from replicator.failover.controllers.inventory import InventorySettings
from replicator.failover.controllers.plan_writer import PlanWriter
from replicator.gossip.origins.decisions import Rules
from tests.clusters.makers import CART


class FakeRemoteView:
    """Stands in for RemoteView. Keyword arguments replace its methods."""

    def __init__(self, **methods):
        self.rules = Rules({})
        self.current = True
        self.unreadable = {}
        self.view = self.exports = lambda _: {}
        self.deletable = self.member = lambda _: True
        self.dropped = lambda _: False
        self.release = self.forget_deleted = lambda _: None
        self.rejected = self.rejecting = lambda _: []
        self.heard_at = dict
        self.review_refused = lambda _: frozenset()
        self.stamped = lambda *_: []
        self.expected = frozenset
        self.services = lambda: {CART}
        self.services_of = lambda cluster: {CART} if cluster in self.view(CART) else set()
        vars(self).update(methods)

    def partial_view(self, key, wanted):
        return {name: endpoints for name, endpoints in self.view(key).items() if wanted(name)}


class StaticCluster:
    """A cluster that answers from two functions."""

    def __init__(self, local=LocalService, owned=lambda _: ()):
        self.local, self.owned = local, owned
        self.services = self.owned_services = lambda: {CART}
        self.pods, self.health = dict, ClusterHealth


def planner_of(
    cluster, others, clock, queue=None, *, name="fjord", source=None, shadow=None, **given
):
    """The planner of an agent in cluster ``name``. ``shadow(renderer)`` returns its Shadow."""
    clusters, settings = (source or cluster, cluster), InventorySettings(name, **given)
    planner = build_planner(
        settings, clusters, others, clock, defects=Uncontained(clock), queue=queue, shadow=shadow
    )
    planner.router.discards_probes.bind(lambda: False)
    return planner


def writer_of(planner, queue, clock, writes=lambda: True):
    """The writer of a planner's plans. ``writes()`` says whether the agent leads."""
    target = planner.inventory.target
    given = {"apply": target.apply, "writes": writes, "recheck": planner.recheck}
    return PlanWriter(target, queue, planner.plan, clock, **given)
