"""The guard that holds back a mass withdrawal by a cluster that was recently silent."""

from clusters.model import Endpoint, Manifest, Port, ServiceKey
from clusters.names import LABEL_SOURCE_CLUSTER
from replicator.failover.routing.heartbeats import Heartbeats
from replicator.failover.routing.withdrawals import Guard, Withdrawals, described

CART, OTHER = ServiceKey("shop", "cart"), ServiceKey("shop", "other")
PORTS = (Port("http", 8080),)


class HeartbeatGuard(Withdrawals):
    """A withdrawal guard together with the heartbeat record that it reads."""

    def __init__(
        self, least: int = 5, fresh_for: float = 15.0, stored: tuple[str, ...] = ()
    ) -> None:
        self.silence = Heartbeats(0.0, 60.0, stored)
        super().__init__(Guard(least, fresh_for), self.silence)

    def observe(self, fresh_at: dict[str, float | None], now: float) -> list[ServiceKey]:
        self.silence.note(fresh_at)
        return self.review(now)


def published(*numbers: int) -> dict[str, list[Endpoint]]:
    return {"fjord": [Endpoint(f"10.1.0.{n}", PORTS) for n in numbers]}


def written(*numbers: int, cluster: str = "fjord") -> list[Manifest]:
    labels = {LABEL_SOURCE_CLUSTER: cluster}
    endpoints = [{"addresses": [f"10.1.0.{n}"]} for n in numbers]
    return [
        {"kind": "ServiceImport", "metadata": {}},
        {"kind": "EndpointSlice", "metadata": {"labels": labels}, "endpoints": endpoints},
    ]


def recently_silent() -> HeartbeatGuard:
    """Return a guard for which fjord has just sent its first heartbeat after a silence."""
    guard = HeartbeatGuard()
    guard.observe({"fjord": 1.0}, 1.0)
    guard.observe({"fjord": 1.0}, 61.0)
    guard.observe({"fjord": 100.0}, 100.0)
    return guard


def kept(guard: HeartbeatGuard, left: int, before: int = 8, meant: tuple[str, ...] = ()) -> bool:
    found = guard.kept(CART, published(*range(left)), written(*range(before)), meant)
    assert found in (frozenset(), {"fjord"})
    return bool(found)


def test_withdrawal_is_held_only_after_the_cluster_was_silent() -> None:
    guard = HeartbeatGuard()
    guard.observe({"fjord": 1.0}, 1.0)
    assert not kept(guard, 0)
    guard.observe({"fjord": 1.0}, 60.9)
    assert not kept(guard, 0)
    guard.observe({"fjord": 1.0}, 61.0)
    assert kept(guard, 0)


def test_gap_between_heartbeats_counts_as_silence_even_if_unobserved() -> None:
    guard = HeartbeatGuard()
    guard.observe({"fjord": 1.0}, 1.0)
    guard.observe({"fjord": 70.0}, 70.0)
    assert kept(guard, 0)


def test_withdrawal_is_held_if_a_stored_cluster_sends_no_heartbeat_after_startup() -> None:
    guard = HeartbeatGuard(5, 15.0, "fjord")
    guard.observe({"fjord": None}, 9.9)
    assert not kept(guard, 0)
    guard.observe({"fjord": None}, 10.0)
    assert kept(guard, 0)
    assert guard.held == [], "the cluster has not withdrawn anything yet"
    guard.observe({"fjord": 20.0}, 20.0)
    assert kept(guard, 0)
    assert guard.observe({"fjord": 35.0}, 35.0) == [CART]
    assert not kept(guard, 0)


def test_withdrawal_is_not_held_if_a_stored_cluster_sends_a_heartbeat_promptly() -> None:
    guard = HeartbeatGuard(5, 15.0, "fjord")
    guard.observe({"fjord": None}, 1.0)
    guard.observe({"fjord": 2.0}, 2.0)
    assert not kept(guard, 0)


def test_withdrawal_is_held_if_total_or_over_half_and_at_least_the_minimum() -> None:
    assert kept(recently_silent(), 0, before=1), "all endpoints"
    assert kept(recently_silent(), 3)
    assert not kept(recently_silent(), 5, before=10), "half is not more than half"
    assert not kept(recently_silent(), 2, before=6), "fewer than five"
    assert kept(recently_silent(), 4, before=9)


def test_held_withdrawal_stays_held_when_other_endpoints_are_added() -> None:
    guard = recently_silent()
    assert kept(guard, 0)
    found = guard.kept(CART, published(*range(20, 40)), written(*range(8), *range(20, 40)), ())
    assert found == {"fjord"}
    assert [described(one) for one in guard.held] == [
        {"service": "shop/cart", "cluster": "fjord", "removed": 8, "written": 28}
    ]
    assert not kept(guard, 8)
    assert guard.held == []


def test_second_silence_restarts_the_hold_period() -> None:
    guard = recently_silent()
    assert kept(guard, 0)
    assert guard.observe({"fjord": 100.0}, 130.0) == []
    assert kept(guard, 0), "a relay may have delivered an old heartbeat"
    guard.observe({"fjord": 100.0}, 160.0)
    guard.observe({"fjord": 200.0}, 200.0)
    assert guard.observe({"fjord": 214.0}, 214.0) == []
    assert guard.observe({"fjord": 215.0}, 215.0) == [CART]


def test_withdrawals_by_stale_policy_or_forget_are_not_held() -> None:
    guard = recently_silent()
    assert not kept(guard, 0, meant=("fjord",))
    assert kept(guard, 0)
    assert guard.observe({}, 101.0) == [CART]
    assert not kept(guard, 0)


def test_release_applies_to_the_held_withdrawal_but_not_to_later_ones() -> None:
    guard = recently_silent()
    assert kept(guard, 0)
    assert guard.release(None, OTHER) == []
    assert guard.release("mesa", None) == []
    assert [one.key for one in guard.release(None, None)] == [CART]
    assert not kept(guard, 0)
    assert not kept(guard, 8), "it was carried out"
    assert kept(guard, 0), "a later withdrawal is held again"
    guard.release("fjord", CART)
    guard.observe({"fjord": 115.0}, 115.0)
    guard.observe({"fjord": 115.0}, 175.0)
    assert kept(guard, 0), "a release ends with the silence it was given in"


def test_zero_fresh_for_disables_the_guard() -> None:
    guard = HeartbeatGuard(fresh_for=0.0)
    guard.observe({"fjord": 1.0}, 1.0)
    guard.observe({"fjord": 1.0}, 61.0)
    assert not kept(guard, 0)
    assert not guard.kept(CART, {}, written(1, cluster="mesa"), ())
