"""Builds the inputs of ``write_order.ordered`` from a few letters.

An endpoint is a letter: upper case if it is ready, and lower case if it is a fallback.
"""

from types import SimpleNamespace
from typing import NamedTuple

from clusters.addresses import ANYWHERE
from clusters.model import ChangeOp, Endpoints, SliceChange
from clusters.names import LABEL_SOURCE_CLUSTER
from replicator.failover.controllers.own_slices import OwnSlice
from replicator.failover.routing.model import ClusterRoute, State, Summary
from tests.clusters.makers import CART


class Write(NamedTuple):
    name: str
    cluster: str
    before: str | None
    after: str | None


def _slice(write, letters):
    endpoints = [
        {
            "addresses": [f"10.0.0.{ord(one.upper())}"],
            "conditions": {"ready": one.isupper(), "serving": True, "terminating": one.islower()},
        }
        for one in letters
    ]
    labels = {LABEL_SOURCE_CLUSTER: write.cluster}
    metadata = {"namespace": CART.namespace, "name": write.name, "labels": labels}
    return {"kind": "EndpointSlice", "metadata": metadata, "endpoints": endpoints}


def _change(write):
    if write.after is None:
        return SliceChange(ChangeOp.DELETE, _slice(write, write.before or ""))
    op = ChangeOp.CREATE if write.before is None else ChangeOp.UPDATE
    return SliceChange(op, _slice(write, write.after))


def part(state, reason, **fields):
    return ClusterRoute(state, reason, Endpoints(), Endpoints(), **fields)


def plan(writes, clusters):
    """Return the changes, the route and the existing slices. The local cluster is east."""
    active = [name for name, one in clusters.items() if one.state is State.ACTIVE]
    route = SimpleNamespace(
        key=CART, local="east", clusters=clusters, active=active, summary=Summary()
    )
    existing = (_slice(one, one.before) for one in writes if one.before is not None)
    return list(map(_change, writes)), route, [OwnSlice(one, ANYWHERE) for one in existing]
