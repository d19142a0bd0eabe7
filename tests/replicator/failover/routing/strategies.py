"""Hypothesis strategies for the inputs of routing."""

from dataclasses import replace

from hypothesis import strategies as st

from clusters.model import Endpoint, Endpoints, Port, ServiceKey
from clusters.policy import Affinity, FailoverOrder, ServicePolicy
from replicator.failover.routing.model import Inputs
from tests.support.conditions import condition_with

NAMES = ("east", "north", "south", "west")
HTTP, GRPC = Port("http", 80), Port("grpc", 90)
RARELY = st.sampled_from([False, False, True])
FAULTS = ("unreachable", "stale", "outdated", "withdraw", "withdraw_last", "drained", "drain_last")
CONDITIONS = st.builds(
    condition_with,
    **dict.fromkeys(FAULTS, RARELY),
    weight=st.sampled_from([100, 100, 30, 0]),
    band=st.none() | st.integers(0, 2),
)
ORDERS = st.lists(st.sampled_from([*NAMES, "*"]), unique=True).map(tuple)
POLICIES = st.builds(
    ServicePolicy,
    st.sampled_from(Affinity),
    st.integers(1, 5),
    st.builds(FailoverOrder, nearest=st.booleans()) | st.builds(FailoverOrder, ORDERS),
)
PORT_SETS = st.sampled_from([(HTTP,), (GRPC,), (GRPC, HTTP), None])
PODS = st.lists(st.tuples(RARELY, PORT_SETS, RARELY), max_size=4)


@st.composite
def inputs(draw):
    endpoints = {
        name: Endpoints(
            Endpoint(f"fd00:{c}::{n}" if ipv6 else f"10.{c}.0.{n}", ports, ready=not unready)
            for n, (ipv6, ports, unready) in enumerate(draw(PODS), 1)
        )
        for c, name in enumerate(NAMES, 1)
    }
    conditions = {name: draw(CONDITIONS) for name in NAMES}
    return Inputs(ServiceKey("shop", "cart"), "east", draw(POLICIES), endpoints, conditions)


def zoned(case, down):
    """Put every other endpoint in zone b, and make that zone unreachable in the given clusters."""
    endpoints = {
        name: Endpoints(replace(one, zone="ab"[n % 2]) for n, one in enumerate(found))
        for name, found in case.endpoints.items()
    }
    conditions = {
        name: condition_with(one, unreachable_zones=frozenset("b" if name in down else ""))
        for name, one in case.conditions.items()
    }
    return replace(case, endpoints=endpoints, conditions=conditions)
