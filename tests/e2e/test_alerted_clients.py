"""The alerts agree with what modelled clients see.

``test_alerts.py`` covers the alerts about the agents themselves, and ``test_notifications.py``
what Alertmanager makes of the alerts.
"""

import json
import re
from pathlib import Path

import pytest

from testbed.world.neighbour import Neighbour
from testbed.world.schedule import CROWD

from .promtool import RULES
from .stories import DUAL_STACK, FAULT

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300, func_only=True)]
slow = pytest.mark.slow


def assert_pages_once(story, service, *, within):
    """One page names the service soon after its clients fail, and fires until the end."""
    first, end = story.pages[0], story.failing[service][-1]
    assert 0 < first.at - story.failing[service][0] <= within
    assert [one.at for one in story.pages] == list(range(first.at, end + 1, 30))
    assert all(one.labels == first.labels for one in story.pages)
    assert {one.annotations["services"] for one in story.pages} == {f"shop/{service}"}


@pytest.mark.parametrize(
    ("service", "options"),
    [("web", {}), *(pytest.param(one, DUAL_STACK, marks=slow) for one in ("api", "db", "sql"))],
)
def test_forgotten_drain_of_the_last_backup_pages_when_the_local_pods_die(play, service, options):
    steps = "20 drain west all last 900", f"{FAULT} unready east service={service} 900"
    story = play({service: "ab/ab/", "pay": "ab//"}, *steps, minutes=4, **options)
    assert_pages_once(story, service, within=120)
    assert story.pages[0].labels == {
        "alertname": "ReplicatorServicesWithoutEndpoints",
        "severity": "critical",
        "outcome": "no_endpoints",
        "fault": "true",
        "namespace": "replicator-system",
        "clusterset": "prod",
        "local_cluster": "east",
        "name": f"shop/{service}",
    }
    assert story.pages[0].annotations["summary"].startswith(f"shop/{service} has pods, but no ")


@pytest.mark.parametrize(
    ("service", "loss"),
    [
        ("web", "unready east service=web 900"),
        pytest.param("db", "unready east service=db 900", marks=slow),
        pytest.param("db", "scale east db none", marks=slow),
    ],
)
def test_failover_over_a_path_that_never_worked_pages_as_unverified(play, service, loss):
    story = play({service: "ab/ab/"}, "0 drop west all 900", f"{FAULT} {loss}", minutes=4)
    assert_pages_once(story, service, within=120)
    assert story.pages[0].annotations["summary"].endswith("the path is unverified.")


@slow
@pytest.mark.parametrize("service", ["sql", "vault"])
def test_failover_of_a_service_that_probes_cannot_test_does_not_page(play, service):
    story = play(
        {service: "ab/ab/", "web": "a/a/"}, f"{FAULT} scale east {service} none", minutes=4
    )
    assert (story.failing[service], story.pages) == ([], [])


@slow
def test_unprobed_service_does_not_page_in_a_cluster_that_blocks_probes(play):
    steps = "0 blind west all 900", f"{FAULT} scale east sql none"
    story = play({"sql": "ab/ab/", "web": "a/a/"}, *steps, minutes=4)
    assert (story.failing["sql"], story.pages) == ([], [])


@slow
@pytest.mark.parametrize("interval", [30, 60])
def test_controller_that_keeps_deleting_the_slices_pages(play, interval):
    story = play({"web": "/ab/"}, f"{FAULT} revert east 900", minutes=9, interval=interval)
    assert len(story.failing["web"]) > 400
    assert story.named("ReplicatorWritesRefused")[0].labels["reason"] == "reverted"
    assert (
        story.named("ReplicatorServicesWithoutEndpoints")[0].annotations["services"] == "shop/web"
    )


@slow
@pytest.mark.parametrize(
    ("state", "faults"),
    [
        ("not_ready", ["unready east service=web", "unready west service=web"]),
        ("no_backup", ["drop east pod=web", "drop west service=web"]),
    ],
    ids=["unready", "hanging"],
)
def test_pods_that_fail_in_every_cluster_warn(play, state, faults):
    story = play({"web": "a/ab/"}, *(f"{FAULT} {one} 900" for one in faults), minutes=13)
    assert len(story.failing["web"]) > 600
    warning = story.named("ReplicatorServicesAtRisk")[-1]
    assert (warning.labels["state"], warning.annotations["services"]) == (state, "shop/web")
    assert story.pages == []


@slow
@pytest.mark.parametrize(
    ("start", "fault"),
    [
        (FAULT, "unready west service=web 900"),
        (FAULT, "drain west web last 900"),
        (FAULT, "refuse west service=web 900"),
        (0, "drop west all 900"),
    ],
)
def test_only_backup_that_cannot_take_over_warns_after_ten_minutes(play, start, fault):
    story = play({"web": "ab/ab/", "pay": "a/a/a"}, f"{start} {fault}", minutes=13)
    first = story.named("ReplicatorServicesAtRisk")[0]
    assert 600 <= first.at - start <= 690
    assert (first.labels["state"], first.annotations["services"]) == ("no_backup", "shop/web")
    assert (story.failing["web"], story.pages) == ([], [])


QUIET = {
    "the API server is away": [
        "60 churn west web refuse 0 200",
        "85 api east writes 500 45",
        "85 api east reads 500 45",
    ],
    "two brief write errors": [
        "60 churn west web refuse 0 200",
        "69.9 api east slices 500 0.5",
        "189.9 api east slices 500 0.5",
    ],
    "rollouts": [f"60 rollout {name} web rolling" for name in ("east", "west")],
    "the backup is scaled to zero": ["60 scale west web none"],
    "the failover list omits an unready cluster": [
        "1 annotate east web failover=north",
        "60 unready west service=web 900",
    ],
    "a leader change": ["89 leader east kill new-disk"],
    "an upgrade": [f"{at} leader {n} stop new-disk" for at in (89, 119) for n in ("east", "west")],
    "a drain": ["60 drain west all plain 900"],
    "a weight of 0": ["60 weight west all 0 900"],
}


@pytest.mark.parametrize(
    "operation", [pytest.param(one, marks=slow if n else ()) for n, one in enumerate(QUIET)]
)
def test_ordinary_operation_fires_no_alert(play, operation):
    minutes = 9 if operation in list(QUIET)[:2] else 13
    story = play({"web": "ab/ab/"}, *QUIET[operation], minutes=minutes)
    assert (story.failing["web"], story.alerts) == ([], [])


@slow
def test_service_that_is_scaled_to_zero_everywhere_fires_no_alert(play):
    steps = (
        f"60 scale {cluster} {name} none" for cluster in ("east", "west") for name in ("web", "db")
    )
    assert play({"web": "ab/ab/", "db": "a/a/"}, *steps, minutes=13).alerts == []


@slow
@pytest.mark.parametrize("interval", [30, 60])
def test_writes_that_keep_failing_page(play, interval):
    steps = "60 churn west web refuse 0 600", "61 api east slices 403 900"
    story = play({"web": "ab/ab/"}, *steps, minutes=9, interval=interval)
    assert story.named("ReplicatorWritesRefused")[0].at <= FAULT + 300 + 2 * interval


@slow
@pytest.mark.parametrize("how", ["kill", "stop"])
def test_alerts_of_an_outage_keep_firing_through_a_leader_change(play, how):
    steps = f"{FAULT} cut west 900", f"269.5 leader east {how} new-disk"
    story = play({"web": "/ab/"}, *steps, minutes=8)
    assert_pages_once(story, "web", within=120)
    for name in ("ReplicatorClusterUnreachable", "ReplicatorClusterStale"):
        times = [one.at for one in story.named(name)]
        assert times == list(range(times[0], 481, 30))
        assert times[0] < 269
        assert len({str(one.labels) for one in story.named(name)}) == 1


@slow
def test_page_ends_after_the_outage(play):
    story = play({"web": "/ab/"}, f"{FAULT} cut west 150", minutes=8)
    assert story.failing["web"][-1] < story.pages[-1].at <= story.failing["web"][-1] + 180


@slow
def test_two_clusters_in_one_prometheus_page_separately_with_their_own_services(play):
    story = play(
        {"web": "/ab/a", "pay": "a/ab/"},
        "1 annotate east web failover=west",
        "1 annotate north pay failover=west",
        f"{FAULT} cut west 900",
        minutes=4,
        clients=("east", "north"),
    )
    named = {(one.labels["local_cluster"], one.annotations["services"]) for one in story.pages}
    assert named == {("east", "shop/web"), ("north", "shop/pay")}


@slow
@pytest.mark.parametrize(("changes", "warns"), [(5, False), (6, True)])
def test_leaders_that_keep_dying_warn(play, changes, warns):
    steps = (f"{75 + 60 * number} leader east kill new-disk" for number in range(changes))
    story = play({"web": "ab/ab/"}, *steps, minutes=8)
    assert {one.name for one in story.alerts} == ({"ReplicatorLeaderUnstable"} if warns else set())


@slow
def test_every_panel_shows_a_dark_region_truthfully(play, promtool, tmp_path):
    steps = "20 churn north pay refuse 0 400", "20 churn west web refuse 0 40", "90 cut west 900"
    story = play({"web": "/ab/", "pay": "a/a/ab"}, *steps, minutes=5, clients=("east", "north"))
    shown = {}
    for panel in json.loads(RULES.with_name("dashboard.json").read_text())["panels"]:
        queries = [target["expr"].replace("$__interval", "15s") for target in panel["targets"]]
        results = [story.scrapes.query(promtool, tmp_path, query, 300) for query in queries]
        assert all(results), panel["title"]
        shown[panel["title"]] = [sample for result in results for sample in result]

    def labels(title, name):
        return {found[name] for found, _ in shown[title] if name in found}

    assert labels("Affected services", "name") == {"shop/web"}
    assert "shop/web" in labels("Timeline of affected services", "name")
    runbooks = (Path(__file__).parents[2] / "docs/operations/runbooks.md").read_text()
    [query] = re.findall(r"```promql\n(.*service_route.*)\n", runbooks)
    durations = story.scrapes.query(promtool, tmp_path, query, 300)
    minutes = {(found["local_cluster"], found["name"]): value for found, value in durations}
    assert minutes["east", "shop/web"] == pytest.approx((300 - 90) / 60, abs=0.5)
    assert shown["Disconnected peers"] == [({}, 2)]
    assert shown["Longest time since a heartbeat"][0][1] > 200
    assert labels("Peer round-trip time", "peer") == {"east", "north"}
    assert "other" not in labels("Memory", "instance") | labels("Agent load", "instance")


def warnings_of(story):
    at_risk = story.named("ReplicatorServicesAtRisk")
    return {(alert.labels["state"], alert.annotations["services"]) for alert in at_risk}


@slow
def test_services_that_each_fail_briefly_in_turn_do_not_page(play):
    services = dict.fromkeys(CROWD[:6], "/ab/")
    steps = (
        f"{FAULT + 30 * turn} refuse west service={name} 40" for turn, name in enumerate(services)
    )
    story = play(services | {"web": "/ab/"}, *steps, minutes=6)
    assert all(story.failing[service] for service in services)
    assert story.pages == []


@slow
@pytest.mark.parametrize("options", [{}, DUAL_STACK], ids=["IPv4", "dual stack"])
def test_port_that_no_pod_has_does_not_page_in_a_cluster_without_pods(play, options):
    workloads = "east/pay", "west/pay", "north/pay"
    steps = "120 scale north pay none", "239 leader east kill new-disk"
    story = play({"pay": "/ab/a"}, *steps, minutes=11, one_port=workloads, **options)
    assert (story.failing["pay"], story.pages) == ([], [])
    assert warnings_of(story) == {("not_ready", "shop/pay")}


@slow
@pytest.mark.parametrize(
    ("service", "pods", "options"),
    [("web", "ab//", {}), ("web", "ab/ab/", DUAL_STACK), ("api", "ab/ab/", {}), ("db", "ab//", {})],
)
def test_policy_that_rejects_the_probes_of_healthy_pods_only_warns(play, service, pods, options):
    policies = [f"0 repel {name} pod={service} 900" for name in ("east", "east", "west", "west")]
    steps = *policies, f"120 unready west service={service} 200", "239 leader east kill new-disk"
    story = play({service: pods, "pay": "ab/ab/"}, *steps, minutes=11, **options)
    assert (story.failing[service], story.pages) == ([], [])
    assert warnings_of(story) == {("unproven", f"shop/{service}")}


@slow
@pytest.mark.parametrize("options", [{}, DUAL_STACK], ids=["IPv4", "dual stack"])
def test_service_that_starts_to_refuse_pages_through_a_leader_change(play, options):
    steps = f"{FAULT} refuse west service=web 900", "269.5 leader east kill new-disk"
    story = play({"web": "/ab/", "pay": "a/a/"}, *steps, minutes=8, **options)
    assert_pages_once(story, "web", within=120)


async def export_only_from_west(world):
    neighbour = Neighbour(world, 0)
    for cluster in ("east", "north"):
        world.clusters[cluster].store.remove("Namespace", "", "ci0")
    await neighbour.healthy(world.clusters["west"], "2")


@slow
def test_cluster_that_is_switched_off_pages_nobody_who_lacks_its_namespace(play):
    steps = export_only_from_west, f"{FAULT} cut west 900", "239 leader east kill new-disk"
    story = play({"web": "a//a"}, *steps, minutes=7, clients=("east", "north"))
    assert story.named("ReplicatorClusterUnreachable")
    assert story.pages == []


@slow
@pytest.mark.parametrize("interval", [30, 60])
@pytest.mark.parametrize("code", ["500", "403"])
@pytest.mark.parametrize("start", [65, 115], ids=["between scrapes", "during scrapes"])
def test_api_server_that_is_away_three_times_for_ten_seconds_fires_nothing(
    play, start, code, interval
):
    outages = (
        f"{start + 120 * number} api east {requests} {code} 10"
        for number in range(3)
        for requests in ("reads", "writes")
    )
    rollout = "58 churn west web refuse 0 400"
    story = play({"web": "ab/ab/"}, rollout, *outages, minutes=10, interval=interval)
    assert (story.failing["web"], story.alerts) == ([], [])


@slow
@pytest.mark.parametrize("code", ["403", "500"])
@pytest.mark.parametrize("change", [209.5, 449.5], ids=["while pending", "while firing"])
def test_writes_that_keep_failing_page_through_a_leader_change(play, change, code):
    steps = "60 churn west web refuse 0 600", f"61 api east slices {code} 900"
    story = play({"web": "ab/ab/"}, *steps, f"{change} leader east kill new-disk", minutes=10)
    times = [alert.at for alert in story.named("ReplicatorWritesRefused")]
    assert times == list(range(390, 601, 30))


@slow
@pytest.mark.parametrize(
    "faults",
    [
        [f"{FAULT + 100 * number} revert east 1" for number in range(6)],
        [
            "30 api east slices 403 900",
            *(f"{FAULT + 90 * number} unready west pod=web 20" for number in range(6)),
        ],
    ],
    ids=["rare reverts", "refused changes that become unnecessary"],
)
def test_writes_that_never_last_page_although_none_stays_pending(play, faults):
    story = play({"web": "/ab/"}, *faults, minutes=8)
    assert story.named("ReplicatorWritesRefused")[0].at == 390


def closing(port, seconds=900):
    """Return a step in which west's pods stay ready, but one port stops answering for a while."""

    async def close(world):
        await world.clock.sleep(FAULT)
        pods = world.clusters["west"].ready_pods("pay")
        for pod in pods:
            pod.listens.remove(port)
        await world.clock.sleep(seconds)
        for pod in pods:
            pod.listens.add(port)

    return close


@slow
@pytest.mark.parametrize("options", [{}, DUAL_STACK], ids=["IPv4", "dual stack"])
def test_main_port_that_dies_beside_a_working_one_warns(play, options):
    steps = closing(8080), "239 leader east kill new-disk"
    story = play({"pay": "/ab/"}, *steps, minutes=12, **options)
    assert (warnings_of(story), story.pages) == ({("not_ready", "shop/pay")}, [])


@slow
def test_port_that_closes_briefly_fires_nothing(play):
    assert play({"pay": "/ab/"}, closing(9100, 300), minutes=13).alerts == []


@slow
def test_port_that_closes_only_in_a_backup_warns_and_does_not_page(play):
    story = play({"pay": "ab/ab/"}, closing(9100), minutes=13)
    assert (warnings_of(story), story.pages) == ({("no_backup", "shop/pay")}, [])


@slow
@pytest.mark.parametrize("interval", [30, 60])
def test_only_pod_that_crashes_in_a_loop_warns(play, interval):
    """The pod is ready for 35 s after each start, and the kubelet doubles its backoff."""
    steps = []
    crash = FAULT
    for backoff in (10, 20, 40, 80, 160, 300, 300):
        steps.append(f"{crash} unready east service=web {backoff}")
        crash += backoff + 35
    story = play({"web": "a//"}, *steps, minutes=15, interval=interval)
    assert (warnings_of(story), story.pages) == ({("not_ready", "shop/web")}, [])


@slow
@pytest.mark.parametrize(
    "restarts",
    [
        ["58 churn west pay refuse 5 720"],
        [f"{58 + 60 * number} unready west pod=pay 40" for number in range(12)],
        [f"{58 + 180 * number} rollout west pay recreate" for number in range(4)],
    ],
    ids=["pods that listen late", "one pod at a time", "recreated every three minutes"],
)
def test_long_series_of_restarts_fires_nothing(play, restarts):
    assert play({"pay": "/aabb/"}, *restarts, minutes=13).alerts == []


DARK_REGION = [f"{FAULT} cut west 900"]
LOST_NODE = ["71 drop west node=a2 900", "121 unready west service=web 900"]
"""Kubernetes marks the only pod unready after 50 s, just after a scrape. That changes the alert."""


@slow
@pytest.mark.parametrize(
    ("interval", "outage", "killed_at", "limit"),
    [
        (30, DARK_REGION, None, 90),
        (30, LOST_NODE, None, 140),
        (30, DARK_REGION, 149, 180),
        (30, LOST_NODE, 209, 230),
        (60, LOST_NODE, 239, 290),
    ],
)
def test_page_takes_as_long_as_the_manual_says_at_worst(play, interval, outage, killed_at, limit):
    """The leader is killed just before the scrape at which the alert would have fired."""
    kill = [f"{killed_at} leader east kill new-disk"] if killed_at else []
    story = play({"web": "/a/", "pay": "a/abbc/"}, *outage, *kill, minutes=8, interval=interval)
    assert limit - interval < story.pages[0].at - story.failing["web"][0] <= limit
