"""``doctor``, ``explain`` and the page lead with a failing service, and their step repairs it."""

from typing import NamedTuple

import pytest

from replicator.cli.explain_probe import check_probes
from replicator.errors import CheckFailedError
from replicator.failover.probing.result import Result
from replicator.reports.views import traces
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.object_store import clone
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa
from tests.support.slow_cases import slow_after_first, slow_except_every

THREE = ("fjord", "mesa", "tundra")
DUAL = ["IPv4", "IPv6"]
WITHOUT_SHOP = {"namespaces": {"exclude": ["shop"]}}


async def check_report(agents, cause, step, status):
    """Check that all three tools open with cart, its cause and the step. Return doctor's text."""
    done = await agents.command("doctor")
    first = (await agents.query("fjord", "items", "causes"))[0]
    explained = (await agents.command("explain", "shop/cart")).out.partition("\n\n")[0]
    assert done.out.startswith(f"{first['subject']}: ")
    assert (first["parts"], first["exit_status"], done.status) == (["shop/cart"], status, status), (
        done.out
    )
    for text in (first["message"], done.out.splitlines()[0], explained.splitlines()[0]):
        assert cause in text
    for text in (first["cure"], done.out, explained):
        assert step in text
    assert "healthy" not in done.out
    assert "node agents" not in done.out
    return done.out


async def check_repaired(agents, *, imported=False, seconds=5):
    await agents.settle(seconds)
    assert agents.connects(imported=imported)
    done = await agents.command("doctor", "-o", "json")
    assert [entry for entry in done.document["causes"] if entry["services"]["failing"]] == []
    assert done.status == 0, done.out


class Mistake(NamedTuple):
    """How cart is deployed wrongly in one cluster. ``both`` applies to fjord and mesa."""

    cluster: str
    wrong: dict
    cause: str
    step: str
    status: int = 1
    both: dict | None = None


TYPO = {"annotations": {"replicator.dev/globl": "true"}}
MISTAKES = {
    "standby-not-annotated": Mistake(
        "mesa",
        {"annotations": {}},
        "Service in mesa has ready pods but is not exported",
        "in mesa, annotate the Service with replicator.dev/global",
        0,
    ),
    "standby-typo": Mistake(
        "mesa", TYPO, "is not exported", "rename it to replicator.dev/global", 0
    ),
    "client-not-annotated": Mistake(
        "fjord", {"annotations": {}}, "in fjord lacks the annotation", "in fjord, annotate", 0
    ),
    "client-typo": Mistake(
        "fjord", TYPO, "lacks the annotation", "rename it to replicator.dev/global", 0
    ),
    "misspelled-list": Mistake(
        "fjord",
        {"annotations": GLOBAL | {"replicator.dev/failover": "msea"}},
        "unknown cluster msea",
        "correct msea in replicator.dev/failover",
    ),
    "valid-list": Mistake(
        "fjord",
        {"annotations": GLOBAL | {"replicator.dev/failover": "fjord"}},
        "leaves out the ready pods of mesa",
        "add mesa to replicator.dev/failover",
        0,
    ),
    "port-name": Mistake(
        "mesa", {"ports": ["web/TCP"]}, "need http/TCP, but mesa has web/TCP", "same names"
    ),
    "protocol": Mistake("mesa", {"ports": ["http/UDP"]}, "mesa has http/UDP", "protocols"),
    "one-port": Mistake(
        "mesa",
        {"ports": ["http/TCP"]},
        "clients of port admin in fjord",
        "same names",
        both={"ports": ["http/TCP", "admin/TCP"]},
    ),
    "family": Mistake(
        "mesa",
        {"ipFamilies": ["IPv4"]},
        "mesa have no IPv6 address",
        "in mesa IPv6 addresses",
        both={"ipFamilies": ["IPv6"]},
    ),
    "one-family": Mistake(
        "mesa",
        {"ipFamilies": ["IPv4"]},
        "clients of IPv6 in fjord",
        "in mesa IPv6 addresses",
        both={"ipFamilies": DUAL},
    ),
    "overlap": Mistake(
        "mesa", {"addresses": ["10.1.0.1"]}, "pods of fjord have too", "distinct pod CIDRs"
    ),
    "node-local": Mistake(
        "fjord", {"internalTrafficPolicy": "Local"}, "internalTrafficPolicy", "set it to Cluster"
    ),
    "other-controller": Mistake(
        "fjord", {"selector": None, "pod": "unready"}, "another controller", "move them"
    ),
    "no-pods": Mistake("mesa", {"pod": None}, "selects no pod in fjord, mesa", "selector", 0),
    "unready": Mistake("mesa", {"pod": "unready"}, "pods in mesa are not ready", "readiness"),
}


@pytest.mark.parametrize("mistake", slow_except_every(3, MISTAKES.values()), ids=MISTAKES)
@in_virtual_time
async def test_a_mistake_in_a_service_is_named_and_its_step_repairs_it(folder, capsys, mistake):
    both = mistake.both or {}
    right = {"fjord": both | {"pod": None}, "mesa": both}
    async with cart_in_mesa(folder, capsys) as agents:
        for name, fields in right.items():
            agents.stores[name].remove("Service", "shop", "cart")
            agents.deploy(name, **fields | (mistake.wrong if name == mistake.cluster else {}))
        await agents.settle()
        assert not agents.connects()
        await check_report(agents, mistake.cause, mistake.step, mistake.status)
        agents.deploy(mistake.cluster, **right[mistake.cluster])
        await check_repaired(agents)


@pytest.mark.parametrize(
    "name",
    slow_except_every(
        3,
        [
            "standby-not-annotated",
            "misspelled-list",
            "port-name",
            "one-port",
            "family",
            "node-local",
        ],
    ),
)
@in_virtual_time
async def test_a_failover_that_cannot_work_is_one_warning_before_the_outage(folder, capsys, name):
    mistake = MISTAKES[name]
    async with cart_in_mesa(folder, capsys) as agents:
        for cluster in agents.names:
            fields = (mistake.both or {}) | (mistake.wrong if cluster == mistake.cluster else {})
            agents.stores[cluster].remove("Service", "shop", "cart")
            for service in ("cart", "pay"):
                agents.deploy(cluster, service, **fields)
        await agents.settle()
        done = await agents.command("doctor")
        assert done.out.startswith("shop/cart, shop/pay: warning: a failover cannot work"), done.out
        assert (done.status, done.out.count("a failover cannot work")) == (0, 1)
        assert mistake.step in done.out


@in_virtual_time
async def test_doctor_does_not_deny_a_remote_pod_whose_address_is_skipped(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("mesa", addresses=["127.0.0.1"])
        await agents.settle()
        lines = (await agents.command("doctor")).out.splitlines()
        claims = [line for line in lines if "selects no pod" in line]
        assert claims
        assert all("or none whose address can be replicated" in line for line in claims)


@in_virtual_time
async def test_explain_gives_the_address_family_as_the_reason_of_a_standby(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("mesa", ipFamilies=["IPv6"])
        agents.deploy("fjord")
        await agents.settle()
        out = (await agents.command("explain", "shop/cart")).out
        assert "mesa has ready endpoints only in another address family" in out
        assert "cannot fail over because the ready endpoints of mesa have no IPv4" in out
        assert "pending" not in out


SETTINGS = {
    "networks": ({"networks": {"mesa": ["10.9.0.0/16"]}}, "`networks`", "CIDRs of mesa"),
    "accept": ({"accept": {"shop": []}}, "`accept` setting of fjord", "add mesa to each"),
    "namespaces": ({"target": WITHOUT_SHOP}, "target.namespaces of fjord", "include shop"),
    "shadow": ({"target": {"mode": "shadow"}}, "shadow mode", "set target.mode to mcs"),
}


@pytest.mark.parametrize(
    ("settings", "cause", "step"), slow_except_every(2, SETTINGS.values()), ids=SETTINGS
)
@in_virtual_time
async def test_a_setting_that_keeps_ready_pods_out_is_a_fault(
    folder, capsys, settings, cause, step
):
    async with cart_in_mesa(folder, capsys) as agents:
        await agents.configure("fjord", **settings)
        await agents.settle()
        assert not agents.connects()
        await check_report(agents, cause, step, 1)
        await agents.configure("fjord")
        await check_repaired(agents)


@in_virtual_time
async def test_a_drain_of_the_last_pods_comes_before_a_missing_namespace(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.stores["mesa"].put({"kind": "Namespace", "metadata": {"name": "tools"}})
        agents.deploy("mesa", "wiki", annotations={}, export=True, namespace="tools")
        agents.deploy("fjord", pod="unready")
        await agents.settle()
        await agents.decide("fjord", "drain", "mesa", "drained-last")
        await agents.settle()
        assert not agents.connects()
        await check_report(agents, "mesa is drained", "`replicator undrain mesa`", 1)
        wiki = await agents.command("explain", "tools/wiki")
        assert "namespace tools is missing" in wiki.out.splitlines()[0]
        await agents.decide("fjord", "drain", "mesa", "undrained")
        await check_repaired(agents)


@in_virtual_time
async def test_a_wrong_target_port_is_named_with_its_number(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("mesa", target=80)
        await agents.settle(30)
        assert not agents.connects()
        out = await check_report(
            agents, "port 80 of its endpoints in mesa refuses", "targetPort", 1
        )
        assert "never accepted" not in out
        refusal = {"results": [{"cluster": "mesa", "result": Result.REFUSED.value}]}
        with pytest.raises(CheckFailedError) as failure:
            check_probes(refusal, "shop/cart")
        assert failure.value.cure.startswith("check the Service's targetPort")
        agents.deploy("mesa")
        await check_repaired(agents)


@in_virtual_time
async def test_a_missing_backend_is_named(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.stores["mesa"].remove("Service", "shop", "cart")
        agents.stores["mesa"].remove("EndpointSlice", "shop", "cart-ipv4")
        annotations = GLOBAL | {"replicator.dev/backend": "pods"}
        agents.deploy("fjord", pod=None, annotations=annotations, selector=None)
        await agents.settle()
        await check_report(agents, "backend Service pods does not exist", "create that Service", 0)
        agents.deploy("fjord", "pods", annotations={})
        await check_repaired(agents)


@pytest.mark.slow
@pytest.mark.parametrize("rejected", ["slices", "Service"])
@in_virtual_time
async def test_rejected_writes_are_named_only_for_the_service_that_needs_them(
    folder, capsys, rejected
):
    imported = rejected == "Service"
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("mesa", export=imported)
        agents.apis["fjord"].faults.append((rejected, "403"))
        await agents.settle()
        assert not agents.connects(imported=imported)
        out = await check_report(agents, "fjord cannot write", "admission policies", 1)
        assert "a webhook denied the request" in out
        agents.apis["fjord"].faults.clear()
        await check_repaired(agents, imported=imported, seconds=35)


@in_virtual_time
async def test_a_missing_service_export_is_named(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("fjord", pod="unready", annotations={})
        agents.deploy("mesa", annotations={})
        await agents.settle()
        explained = await agents.command("explain", "shop/cart")
        assert "in mesa has ready pods but is not exported" in explained.out
        agents.deploy("fjord", pod="unready", annotations={}, export=True)
        await agents.settle()
        assert not agents.connects(imported=True)
        await check_report(agents, "is not exported", "in mesa, create a ServiceExport", 1)
        agents.deploy("mesa", annotations={}, export=True)
        await check_repaired(agents, imported=True)


@pytest.mark.slow
@in_virtual_time
async def test_an_export_whose_port_loses_a_conflict_is_named(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("fjord", pod=None, annotations={}, export=True)
        agents.deploy("mesa", annotations={}, export=True, ports=["http/UDP"])
        await agents.settle()
        assert not agents.connects(imported=True)
        await check_report(agents, "mesa has http/UDP", "same names and protocols", 1)
        agents.deploy("mesa", annotations={})
        await check_repaired(agents, imported=True)


@in_virtual_time
async def test_an_excluded_namespace_looks_the_same_with_and_without_the_service(folder, capsys):
    async def answers():
        status = await agents.query("fjord", "status", at="mesa")
        return status["traces"], (
            await agents.query("fjord", "explain", "shop", "cart", None, at="mesa")
        )

    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("mesa", **TYPO)
        await agents.configure("mesa", source=WITHOUT_SHOP)
        await agents.settle()
        out = await check_report(agents, "selects no pod in fjord", "selector", 0)
        assert "or source.namespaces excludes it" in out
        before = await answers()
        agents.stores["mesa"].remove("Service", "shop", "cart")
        agents.stores["mesa"].remove("EndpointSlice", "shop", "cart-ipv4")
        await agents.settle()
        assert await answers() == before
        web = await agents.command("explain", "shop/web", at="mesa")
        assert "source.namespaces of mesa excludes shop" in web.out.splitlines()[0]


@in_virtual_time
async def test_a_cluster_without_the_service_is_no_finding(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.stores["fjord"].remove("Service", "shop", "cart")
        await agents.settle()
        assert (await agents.command("doctor", "-o", "json")).document["causes"] == []
        explained = await agents.command("explain", "shop/cart")
        assert "fjord has neither a global Service nor" in explained.out.splitlines()[0]


@pytest.mark.parametrize("fault", slow_after_first(["cut", "swapped"]))
@in_virtual_time
async def test_a_service_behind_an_unheard_peer_is_shown_with_the_fault_of_the_link(
    folder, capsys, fault
):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        if fault == "cut":
            agents.network.cut("mesa", "fjord")
            agents.network.cut("mesa", "tundra")
        else:
            mesa, tundra = agents.config("fjord")["peers"]
            await agents.configure("mesa", peers=[tundra])
            await agents.configure("tundra", peers=[mesa])
            swapped = [mesa | {"url": tundra["url"]}, tundra | {"url": mesa["url"]}]
            await agents.configure("fjord", peers=swapped)
        await agents.settle(20)
        done = await agents.command("doctor")
        headline, impact, *_ = done.out.splitlines()
        assert done.status
        assert "mesa" in headline, done.out
        assert impact.strip() == "1 service failing for clients in fjord (shop/cart)", done.out
        explained = (await agents.command("explain", "shop/cart")).out
        assert "has not heard from mesa" in explained.splitlines()[0]
        assert "`replicator doctor`" in explained
        agents.network.heal("mesa", "fjord")
        agents.network.heal("mesa", "tundra")
        await agents.configure("fjord")
        await check_repaired(agents, seconds=15)


@in_virtual_time
async def test_a_spoke_says_what_it_cannot_ask_and_the_hub_names_the_cause(folder, capsys):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        for spoke in ("fjord", "mesa"):
            await agents.configure(spoke, peers=agents.config(spoke)["peers"][-1:])
        agents.deploy("fjord", pod="unready")
        agents.deploy("mesa", annotations={})
        await agents.settle()
        out = await check_report(agents, "pods in fjord are not ready", "readiness", 1)
        assert "not exported by mesa, for a reason that is unknown here" in out
        at_hub = await agents.command("doctor", at="tundra")
        assert "in mesa has ready pods but is not exported" in at_hub.out.splitlines()[0]


@pytest.mark.slow
@in_virtual_time
async def test_a_fault_comes_before_unready_pods_and_those_before_an_idle_service(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("fjord", "web", annotations=GLOBAL | {"replicator.dev/affinity": "none"})
        agents.deploy("fjord", "idle", pod=None)
        for name in agents.names:
            agents.deploy(name, "pay", pod="unready")
        await agents.settle()
        agents.dropped.update(agents.addresses("mesa", "web"))
        await agents.settle(20)
        done = await agents.command("doctor")
        subjects = [line.partition(":")[0] for line in done.out.splitlines() if line[0] != " "]
        assert (subjects[:3], done.status) == (["cluster mesa", "shop/pay", "shop/idle"], 1)


@pytest.mark.parametrize("stale_policy", slow_after_first(["keep", "withdraw"]))
@pytest.mark.parametrize("restarts", slow_after_first([False, True]), ids=["running", "restarted"])
@in_virtual_time
async def test_idle_services_share_one_entry_and_are_no_victims_of_a_dead_region(
    folder, capsys, stale_policy, restarts
):
    idle = {"batch": THREE, "cron": ("fjord", "mesa"), "old": ("fjord",)}
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        settings = {"stale": {"policy": stale_policy}}
        await agents.configure("fjord", **settings)
        agents.deploy("tundra", annotations=GLOBAL | {"replicator.dev/affinity": "local"})
        for service, clusters in idle.items():
            for name in clusters:
                agents.deploy(name, service, pod=None)
        await agents.settle()
        [before] = (await agents.command("doctor", "-o", "json")).document["causes"]
        assert before["parts"] == ["shop/batch", "shop/cron", "shop/old"]
        assert "select no pod in fjord, mesa, tundra" in before["message"]

        await agents.stop("mesa")
        agents.dropped.update(*(agents.addresses("mesa", name) for name in ("cart", "web")))
        if restarts:
            await agents.configure("fjord", state=str(folder / "empty"), **settings)
            await agents.configure("tundra", state=str(folder / "empty-too"))
            for name in ("fjord", "tundra"):
                await agents.start(name)
        await agents.clock.sleep(90)
        fault, warning, *_ = (await agents.command("doctor", "-o", "json")).document["causes"]
        assert (fault["clusters"], fault["services"]["failing"]) == (["mesa"], 0), fault
        assert not any(service in fault["impact"] for service in idle)
        assert (warning["parts"], warning["exit_status"]) == (before["parts"], 0)
        explained = (await agents.command("explain", "shop/cron")).out
        assert "selects no pod" in explained.splitlines()[0]
        assert "has not heard from mesa" in explained


@pytest.mark.parametrize(
    ("idle", "limit"), [(12, 6), pytest.param(500, traces.MAX_TRACED, marks=pytest.mark.slow)]
)
@in_virtual_time
async def test_more_idle_services_than_are_traced_do_not_hide_a_fault(
    folder, capsys, monkeypatch, idle, limit
):
    monkeypatch.setattr(traces, "MAX_TRACED", limit)
    async with cart_in_mesa(folder, capsys) as agents:
        for number in range(idle):
            agents.deploy("fjord", f"batch-{number}", pod=None)
        agents.deploy("mesa", ports=["web/TCP"])
        await agents.settle()
        out = await check_report(agents, "the ports differ", "same names", 1)
        assert f"were not traced: {idle + 1 - limit}" in out
        assert len(out.splitlines()) <= 12


@in_virtual_time
async def test_the_status_of_healthy_services_traces_none(folder, capsys, monkeypatch):
    async with cart_in_mesa(folder, capsys) as agents:
        await agents.settle()
        traced = []
        monkeypatch.setattr(traces, "trace", traced.append)
        assert ((await agents.command("doctor")).status, traced) == (0, [])


@pytest.mark.parametrize(
    ("pod", "cause", "step"),
    [
        ("unready", "pods in mesa are not ready", "readiness"),
        ("ready", "mesa is drained", "undrain mesa"),
    ],
)
@in_virtual_time
async def test_a_missing_family_is_blamed_on_the_cluster_that_has_it(
    folder, capsys, pod, cause, step
):
    async with cart_in_mesa(folder, capsys) as agents:
        for store in agents.stores.values():
            store.remove("Service", "shop", "cart")
        agents.deploy("fjord", ipFamilies=DUAL, addresses=agents.addresses("fjord", "cart")[:1])
        agents.deploy("mesa", ipFamilies=DUAL, pod=pod)
        await agents.settle(1)
        await agents.decide("fjord", "drain", "mesa", "drained-last")
        await agents.settle()
        assert not agents.connects()
        await check_report(agents, cause, step, 1)


@in_virtual_time
async def test_an_outdated_slice_that_cannot_be_replaced_does_not_count_as_served(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        await agents.settle()
        agents.apis["fjord"].faults.append(("slices", "403"))
        agents.deploy("mesa", addresses=["10.2.9.9"])
        await agents.settle()
        await check_report(agents, "fjord cannot write", "admission policies", 1)


@in_virtual_time
async def test_shadow_mode_is_no_fault_while_another_importer_serves(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        copied = clone(agents.stores["mesa"].get("EndpointSlice", "shop", "cart-ipv4"))
        labels = copied["metadata"]["labels"] | {
            "endpointslice.kubernetes.io/managed-by": "another-importer",
            "multicluster.kubernetes.io/source-cluster": "mesa",
        }
        metadata = {"namespace": "shop", "name": "cart-copy", "labels": labels}
        agents.stores["fjord"].put(copied | {"metadata": metadata})
        await agents.configure("fjord", target={"mode": "shadow"})
        await check_repaired(agents)


@in_virtual_time
async def test_an_exporters_own_fault_precedes_the_service_that_it_leaves_empty(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        await agents.configure("mesa", source={"advertise": "nodes"})
        agents.apis["mesa"].faults.append(("Service", "403"))
        await agents.settle(10)
        done = await agents.command("doctor")
        assert "a webhook denied the request" in done.out.splitlines()[0], done.out
        assert "shop/cart: warning: clients in fjord have no ready endpoint" in done.out
