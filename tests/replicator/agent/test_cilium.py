"""What ``target.fallback`` writes and reports for each result of API discovery."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest
from pydantic import ValidationError

from clusters.errors import ClusterUnavailableError
from replicator.agent.cilium import CiliumCheck
from replicator.config.settings import Target
from replicator.reports.diagnosis.findings import assess, notices_of
from replicator.reports.views.explain_routes import ServiceRoutes
from replicator.reports.views.routing_report import RoutingReport
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness

PLAIN = {}
TETRAGON = {"cilium.io/v1alpha1": {"tracingpolicies", "tracingpoliciesnamespaced", "podinfo"}}
RETINA = {"cilium.io/v2": {"ciliumendpoints", "ciliumidentities"}}
CILIUM = {"cilium.io/v2": RETINA["cilium.io/v2"] | {"ciliumnodes", "ciliumnetworkpolicies"}}
GKE = {"networking.gke.io/v1": {"managedcertificates"}}
WITHOUT_POLICIES = {"cilium.io/v2": CILIUM["cilium.io/v2"] - {"ciliumnetworkpolicies"}}
WITHOUT_NODES = {"cilium.io/v2": CILIUM["cilium.io/v2"] - {"ciliumnodes"}}
CALICO = {"crd.projectcalico.org/v1": {"felixconfigurations"}}
FAILURE = ClusterUnavailableError("GET /apis: no response")


class InstantClock:
    async def sleep(self, seconds):
        await asyncio.sleep(0)


def cluster_with_a_local_pod(fallback):
    east = RoutingHarness(fallback=fallback)
    east.service()
    east.pods(1)
    east.settle()
    return east


async def discover(east, *answers, daemon_sets=()):
    """Run the check until it has used up these answers, and return the codes of its warnings."""
    remaining, answer = list(answers), None

    async def api_resources(api_version):
        nonlocal answer
        if api_version.startswith("cilium.io/"):  # The first request of a round.
            if not remaining:
                raise EOFError
            answer = remaining.pop(0)
        if answer is FAILURE:
            raise answer
        return frozenset(answer.get(api_version, ()))

    async def list_daemon_sets(name):
        assert name == "cilium"
        if daemon_sets is FAILURE:
            raise FAILURE
        return list(daemon_sets)

    check = CiliumCheck(east.planner.inventory, InstantClock(), east.settle)
    with suppress(EOFError):
        await check.run(api_resources, list_daemon_sets)
    return [problem.code for problem in check.problems()]


def fails_over_without_an_agent(east):
    east.pods(0)
    return bool(east.proxied())


@pytest.mark.parametrize(
    ("setting", "answers", "fallback", "warnings"),
    [
        ("auto", [], False, []),
        ("auto", [PLAIN], True, []),
        ("auto", [CILIUM], False, []),
        ("auto", [WITHOUT_POLICIES], False, []),
        ("auto", [WITHOUT_NODES], False, []),
        ("auto", [TETRAGON | RETINA], True, []),
        ("auto", [CALICO], True, []),
        ("auto", [GKE], True, []),
        ("auto", [GKE | RETINA], False, []),
        (True, [TETRAGON | RETINA], True, []),
        ("auto", [FAILURE], False, ["fallback_undecided"]),
        ("auto", [FAILURE, PLAIN], True, []),
        ("auto", [PLAIN, FAILURE], True, []),
        ("auto", [PLAIN, CILIUM], False, []),
        ("auto", [CILIUM, PLAIN], False, []),
        (True, [PLAIN], True, []),
        (True, [FAILURE], True, []),
        (True, [CILIUM], True, ["fallback_on_cilium"]),
    ],
)
async def test_the_setting_and_discovery_decide_on_fallback_endpoints_and_warnings(
    setting, answers, fallback, warnings
):
    east = cluster_with_a_local_pod(setting)
    assert await discover(east, *answers) == warnings
    assert fails_over_without_an_agent(east) == fallback


@pytest.mark.parametrize(
    ("setting", "answer", "notices"),
    [
        ("auto", CILIUM, ["fallback_off"]),
        ("auto", RETINA, []),
        ("auto", FAILURE, []),
        (True, CILIUM, []),
    ],
)
async def test_doctor_has_a_notice_only_if_cilium_turns_fallback_endpoints_off(
    setting, answer, notices
):
    east = cluster_with_a_local_pod(setting)
    await discover(east, answer)
    report = RoutingReport(east.planner, SimpleNamespace(holding={}), east.clock)
    status = {"routing": report.status()}
    found = [one for one in (*assess(status), *notices_of(status)) if "fallback" in one.code]
    assert [one.code for one in found] == notices
    assert all("shop/cart" in one.message and one.exit_status == 0 for one in found)


@pytest.mark.parametrize("answers", [[], [FAILURE]], ids=["pending", "failing"])
@pytest.mark.parametrize(("earlier", "fallback"), [(PLAIN, True), (CILIUM, False)])
async def test_a_new_leader_without_discovery_rewrites_no_slice(earlier, fallback, answers):
    east = cluster_with_a_local_pod("auto")
    await discover(east, earlier)
    east.replace_agent()
    assert east.settle() == []
    await discover(east, *answers)
    assert east.settle() == []
    assert fails_over_without_an_agent(east) == fallback


async def test_changing_true_to_auto_on_cilium_removes_the_fallback_endpoints():
    east = cluster_with_a_local_pod(fallback=True)
    east.settings["fallback"] = "auto"
    east.replace_agent()
    east.settle()
    await discover(east, CILIUM)
    assert not fails_over_without_an_agent(east)
    assert east.active_clusters()


@pytest.mark.parametrize(("text", "value"), [("auto", "auto"), ("1", True), ("off", False)])
def test_the_setting_accepts_auto_and_the_spellings_of_a_boolean(text, value):
    assert Target(fallback=text).fallback == value


def test_an_invalid_setting_gets_one_error_that_lists_the_values():
    with pytest.raises(ValidationError, match="must be auto, true or false") as raised:
        Target(fallback="automatic")
    assert raised.value.error_count() == 1


@pytest.mark.parametrize(
    ("setting", "answer", "notices"),
    [("auto", CALICO, ["fallback_on_calico"]), (True, CALICO, []), ("auto", PLAIN, [])],
)
async def test_doctor_and_explain_say_that_calico_may_ignore_fallback_endpoints(
    setting, answer, notices
):
    east = cluster_with_a_local_pod(setting)
    await discover(east, answer)
    report = RoutingReport(east.planner, SimpleNamespace(holding={}), east.clock)
    found = notices_of({"routing": report.status()})
    assert [one.code for one in found if "fallback" in one.code] == notices
    [route] = ServiceRoutes(report, CART).documents()
    message = next(row["message"] for row in route["clusters"] if row["fallback"])
    assert message.endswith("eBPF mode does not" if answer is CALICO else "not every proxy does")


def cilium(tag, updated=3):
    container = {"name": "cilium-agent", "image": f"mirror.invalid:5000/cilium/cilium{tag}"}
    status = {"currentNumberScheduled": 3, "updatedNumberScheduled": updated}
    return {
        "metadata": {"generation": 2},
        "spec": {"template": {"spec": {"containers": [container]}}},
        "status": status | {"observedGeneration": 2},
    }


@pytest.mark.parametrize(
    ("tag", "fallback"),
    [
        *((tag, True) for tag in (":v1.18.15", ":v1.19.9", ":v1.20.6@sha256:ab12", ":v1.21.0")),
        *((tag, False) for tag in (":v1.17.20", ":v1.18.14", ":v1.19.8", ":v1.20.2")),
        *((tag, False) for tag in (":v1.21.0-pre.1", ":latest", "@sha256:ab12", "")),
    ],
)
async def test_fallback_endpoints_are_on_only_where_cilium_is_known_to_have_the_fix(tag, fallback):
    east = cluster_with_a_local_pod("auto")
    assert await discover(east, CILIUM, daemon_sets=[cilium(tag)]) == []
    report = RoutingReport(east.planner, SimpleNamespace(holding={}), east.clock)
    notices = [notice.code for notice in notices_of({"routing": report.status()})]
    assert ("fallback_off" in notices) == (not fallback)
    assert fails_over_without_an_agent(east) == fallback


@pytest.mark.parametrize(
    ("before", "now", "fallback"),
    [
        pytest.param(":v1.20.2", [cilium(":v1.20.3", updated=2)], False, id="upgrading to it"),
        pytest.param(":v1.20.3", [cilium(":v1.20.4", updated=2)], True, id="upgrading beyond it"),
        pytest.param(":v1.20.3", [cilium(":v1.20.2", updated=0)], False, id="rolling back"),
        pytest.param(":v1.20.3", FAILURE, True, id="unreadable for a moment"),
    ],
)
async def test_fallback_endpoints_wait_until_every_node_has_the_fix(before, now, fallback):
    east = cluster_with_a_local_pod("auto")
    await discover(east, CILIUM, daemon_sets=[cilium(before)])
    east.replace_agent()
    east.settle()
    await discover(east, CILIUM, daemon_sets=now)
    assert fails_over_without_an_agent(east) == fallback


@pytest.mark.parametrize(("setting", "tag"), [(True, ":v1.20.3"), (False, ":v1.20.2")])
async def test_a_setting_that_suits_the_release_gets_no_warning(setting, tag):
    east = cluster_with_a_local_pod(setting)
    assert await discover(east, CILIUM, daemon_sets=[cilium(tag)]) == []
