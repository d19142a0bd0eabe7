"""Which connections a route closes: examples, and safety properties over arbitrary routes."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Endpoint, Endpoints, Port, ServiceKey
from clusters.policy import CLOSE_AFTER, GLOBAL_DEFAULT, IMPORT_DEFAULT, read_policy
from replicator.failover.routing.closing import Closing, Stay
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import Inputs, RouteOutcome
from tests.replicator.failover.routing.closings import decide
from tests.replicator.failover.routing.strategies import NAMES, inputs, zoned
from tests.support.conditions import condition_with

HTTP, DNS = Port("http", 80), Port("dns", 53, "UDP")
OUTAGE = Closing(0, outage=True)
DELAYS = st.none() | st.sampled_from([0.0, 30.0])


def west(condition=None, delay=None, *, default=IMPORT_DEFAULT, port=HTTP, east=1, **endpoint):
    """Return the verdict on west's only backend, as the clients in east see it."""
    policy, _ = read_policy({} if delay is None else {CLOSE_AFTER: delay}, default)
    endpoints = {
        "east": Endpoints([Endpoint("10.1.0.1", (port,))] * east),
        "west": Endpoints([Endpoint(endpoint.pop("address", "10.2.0.1"), (port,), **endpoint)]),
    }
    conditions = {"west": condition or condition_with()}
    case = Inputs(ServiceKey("shop", "cart"), "east", policy, endpoints, conditions, fallback=True)
    [verdict] = decide(case)["west"].values()
    return verdict


@pytest.mark.parametrize(
    ("condition", "delay", "expected"),
    [
        (condition_with(), "30s", Stay.IN_USE),
        (condition_with(unreachable=True), None, OUTAGE),
        (condition_with(unreachable=True), "30s", OUTAGE),
        (condition_with(unreachable=True, stale=True), None, OUTAGE),
        (condition_with(unreachable=True), "never", Stay.EXEMPT),
        (condition_with(unreachable=True), " Never ", Stay.EXEMPT),
        (condition_with(drained=True), None, Stay.NO_DELAY),
        (condition_with(drained=True), "30s", Closing(30)),
        (condition_with(drained=True, close_after=5), None, Closing(5)),
        (condition_with(drained=True, close_after=5), "1m30s", Closing(90)),
        (condition_with(drained=True, close_after=5), "never", Stay.EXEMPT),
        (condition_with(weight=0), "0s", Closing(0)),
        (condition_with(weight=0, close_after=5), None, Stay.NO_DELAY),
        (condition_with(outdated=True), "30s", Stay.STALE),
        (condition_with(outdated=True, drained=True, close_after=5), None, Closing(5)),
        (condition_with(stale=True), "30s", Stay.STALE),
        (condition_with(stale=True, drained=True, close_after=5), None, Stay.STALE),
    ],
)
def test_the_cause_and_the_annotation_determine_the_closing(condition, delay, expected):
    assert west(condition, delay) == expected


@pytest.mark.parametrize("text", ["", "30", "-5s", "soon", "nevr", "30 s", "1s1m", "true"])
def test_an_invalid_delay_is_reported_and_closes_nothing(text):
    _, [warning] = read_policy({CLOSE_AFTER: text}, GLOBAL_DEFAULT)
    assert warning.reason == "InvalidCloseConnectionsAfter"
    assert west(condition_with(unreachable=True), text) is Stay.EXEMPT
    assert west(condition_with(drained=True, close_after=5), text) is Stay.EXEMPT


def test_a_failback_closes_after_30_seconds_unless_the_annotation_says_otherwise():
    assert west(default=GLOBAL_DEFAULT) == Closing(30)
    assert west(None, "5m", default=GLOBAL_DEFAULT) == Closing(300)
    assert west(None, "never", default=GLOBAL_DEFAULT) is Stay.EXEMPT


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (condition_with(drained=True), Closing(30)),
        (condition_with(weight=0), Closing(30)),
        (condition_with(weight=50), Closing(30)),
        (condition_with(stale=True), Stay.STALE),
        (condition_with(outdated=True), Closing(30)),
        (condition_with(never_answered=True), Closing(30)),
    ],
)
def test_an_unneeded_cluster_gets_the_default_delay_unless_it_is_stale(condition, expected):
    assert west(condition, default=GLOBAL_DEFAULT) == expected


def test_an_unready_pod_gets_the_default_delay_or_a_declared_one():
    pod = {"ready": False, "serving": False}
    assert west(**pod) == Closing(30)
    assert west(None, "5s", **pod) == Closing(5)
    assert west(condition_with(drained=True), **pod) == Closing(30)
    assert west(condition_with(drained=True, close_after=2), **pod) == Closing(2)


def with_pods(east, west, **fields):
    endpoints = {"east": Endpoints(east), "west": Endpoints(west)}
    return decide(Inputs(ServiceKey("shop", "cart"), "east", GLOBAL_DEFAULT, endpoints, **fields))


def test_unready_local_pods_are_closed_although_probes_have_results_for_their_cluster():
    local = Endpoint("10.1.0.1", (HTTP,), ready=False, serving=False)
    conditions = {"east": condition_with(always_listed=True)}
    decided = with_pods([local], [Endpoint("10.2.0.1", (HTTP,))], conditions=conditions)
    assert list(decided["east"].values()) == [Closing(30)]


def test_an_unready_member_keeps_its_connections():
    member = Endpoint("10.2.0.1", (HTTP,), ready=False, serving=False, hostname="db-0")
    decided = with_pods([Endpoint("10.1.0.1", (HTTP,))], [member], members=frozenset({"west"}))
    assert list(decided["west"].values()) == [Stay.NOT_READY]


def test_a_local_port_on_which_nothing_listens_keeps_only_its_own_connections_abroad():
    ports = HTTP, Port("metrics", 9090)
    doubts = condition_with(doubted=True, failing_ports=frozenset({("IPv4", 9090)}))
    pods = [Endpoint("10.1.0.1", ports)], [Endpoint("10.2.0.1", ports)]
    decided = with_pods(*pods, conditions={"east": doubts})["west"]
    assert list(decided.values()) == [Closing(30), Stay.NO_ALTERNATIVE]


def test_a_terminating_pod_keeps_its_connections_unless_it_is_unreachable():
    pod = {"ready": False, "terminating": True}
    assert west(condition_with(drained=True), "0s", **pod) is Stay.NOT_READY
    assert west(condition_with(unreachable=True), **pod) == OUTAGE
    assert west(condition_with(unreachable_zones=frozenset("b")), zone="b", **pod) == OUTAGE


def test_an_address_that_another_cluster_still_serves_keeps_its_connections():
    assert west(condition_with(unreachable=True), address="10.1.0.1") is Stay.IN_USE


def test_a_drain_of_the_last_endpoints_closes_nothing():
    assert west(condition_with(drained=True, drain_last=True), "0s", east=0) is Stay.NO_ALTERNATIVE


def test_an_ipv4_alternative_does_not_replace_an_ipv6_backend():
    last = condition_with(drained=True, drain_last=True)
    assert west(last, "0s", address="fd00::1") is Stay.NO_ALTERNATIVE


def test_a_udp_flow_leaves_a_fallback_at_once_and_sctp_stays():
    assert west(default=GLOBAL_DEFAULT, port=DNS) == Closing(0)
    assert west(None, "never", default=GLOBAL_DEFAULT, port=DNS) is Stay.EXEMPT
    assert west(condition_with(unreachable=True), port=Port("s", 9, "SCTP")) is Stay.PROTOCOL


@st.composite
def cases(draw):
    case = zoned(draw(inputs()), draw(st.sets(st.sampled_from(NAMES[1:]))))
    conditions = {n: replace(one, close_after=draw(DELAYS)) for n, one in case.conditions.items()}
    policy = replace(case.policy, close_after=draw(DELAYS))
    return replace(case, conditions=conditions, policy=policy, fallback=draw(st.booleans()))


def closed(case):
    for name, decided in decide(case).items():
        for backend, verdict in decided.items():
            if isinstance(verdict, Closing):
                [endpoint] = (one for one in case.endpoints[name] if one.address == backend.address)
                yield name, endpoint, backend.port, verdict


def is_dark(case, name, endpoint):
    condition = case.conditions[name]
    return condition.probed.unreachable or endpoint.zone in condition.probed.unreachable_zones


@pytest.mark.extended
@given(cases())
def test_a_closed_backend_is_off_and_a_healthy_endpoint_serves_its_port_and_family(case):
    routed = [(n, one) for n, part in route(case).clusters.items() for one in part.endpoints]
    ready = [(name, one) for name, one in routed if one.ready]
    for _, endpoint, port, _ in closed(case):
        assert endpoint.address not in {one.address for _, one in ready}
        others = (
            case.conditions[name]
            for name, one in ready
            if one.family == endpoint.family
            and port in (one.ports or ())
            and not is_dark(case, name, one)
        )
        assert any(one.weight and not (one.stale or one.drained) for one in others)


@pytest.mark.extended
@given(cases())
def test_a_reachable_backend_is_closed_only_after_a_declared_delay_or_the_default(case):
    for name, endpoint, _, closing in closed(case):
        condition = case.conditions[name]
        assert closing.outage == is_dark(case, name, endpoint)
        if not closing.outage:
            assert not endpoint.terminating
            assert not condition.stale
            drain_delay = condition.close_after if condition.drained else None
            own_delay = case.policy.close_after
            if (declared := drain_delay if own_delay is None else own_delay) is not None:
                assert closing.after == declared
                continue
            assert closing.after == 30
            assert not any(routed.ready for routed in route(case).clusters[name].endpoints)
            is_forbidden = name != case.local and not case.policy.failover.permits(name)
            assert is_forbidden or (condition.weight and not condition.drained)


@pytest.mark.extended
@given(cases())
def test_never_exempts_a_service_whatever_happens(case):
    assert not list(closed(replace(case, policy=replace(case.policy, keeps_connections=True))))


@pytest.mark.extended
@given(cases())
def test_a_service_without_endpoints_or_with_one_cluster_in_an_outage_closes_nothing(case):
    alone = replace(case, endpoints={"west": case.endpoints["west"]})
    if case.conditions["west"].probed.unreachable:
        assert not list(closed(alone))
    if route(case).summary.outcome is RouteOutcome.NO_ENDPOINTS:
        assert not list(closed(case))
