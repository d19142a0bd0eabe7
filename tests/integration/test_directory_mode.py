"""Routing policy in target files, and what agents without Kubernetes tell their operators."""

import asyncio
import json
import re

import pytest
import yaml
from structlog.testing import capture_logs

from clusters.reading.catalog import ServiceCatalog
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.modes.history import endpoints_of, service_of, slice_of
from tests.replicator.cli.command import run

ONLY_MESA = service_of("cart", {"global": "true", "failover": "mesa"})
CART = slice_of("cart", {"10.1.0.1": True})


def put(agents, *manifests, cluster="fjord"):
    (agents.folder / cluster / "source/shop.yaml").write_text(yaml.safe_dump_all(manifests))


def use_mode(agents, mode, **target):
    agents.settings["target"] = {"mode": mode, "path": "target", **target}


def ready(agents):
    return agents.ready_addresses("fjord")


def of_mcs(kind):
    metadata = {"namespace": "shop", "name": "cart"}
    return {"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": kind, "metadata": metadata}


async def start(agents, mode):
    use_mode(agents, mode)
    put(agents, ONLY_MESA)
    agents.export("mesa", "10.2.0.1")
    agents.export("tundra", "10.3.0.1")
    await agents.start_all()
    await asyncio.sleep(2)


async def restart(agents):
    await agents.stop("fjord")
    await agents.start_all("fjord")
    await asyncio.sleep(12)


async def output_of(agents, capsys, *words, at="fjord"):
    done = await agents.run_cli(capsys, *words, "--agent", agents.address(at))
    return " ".join((done.out + done.err).split())


def check_config(agents, capsys):
    path = agents.folder / "fjord/agent.yaml"
    path.write_text(json.dumps(agents.config("fjord")))
    return run(capsys, "config", "check", path)


async def test_files_follow_the_policy_in_both_modes_also_after_a_switch(agents):
    await start(agents, "directory")
    assert ready(agents) == ["10.2.0.1"]
    before = agents.contents("fjord")
    use_mode(agents, "mcs", fallback="auto")
    await restart(agents)
    assert ready(agents) == ["10.2.0.1"]
    assert (await agents.query("fjord", "status"))["findings"] == []
    use_mode(agents, "directory")
    await restart(agents)
    assert agents.contents("fjord") == before


async def test_files_of_a_service_that_is_invalid_at_a_restart_stay_until_it_is_deleted(agents):
    await start(agents, "mcs")
    path = agents.folder / "fjord/source/shop.yaml"
    path.write_text("kind: [")
    await restart(agents)
    assert ready(agents) == ["10.2.0.1"]
    path.unlink()
    await agents.until(lambda: not agents.contents("fjord"))


@pytest.mark.parametrize(
    ("mode", "manifests", "warning"),
    [
        ("directory", [ONLY_MESA], None),
        ("directory", [service_of("cart", {"global": "true"})], None),
        ("directory", [service_of("cart", {"failover": "mesa"})], None),
        ("directory", [service_of("cart", {"global": "true", "affinity": "none"})], None),
        ("directory", [endpoints_of("cart", {"10.1.0.9": True})], None),
        ("directory", [endpoints_of("cart", {"10.1.0.1": True})], None),
        ("none", [ONLY_MESA], None),
        ("mcs", [ONLY_MESA], None),
        ("mcs", [service_of("cart", {"failover": "mesa"})], None),
        ("mcs", [service_of("cart", {"global": "true", "affinity": "locl"})], "invalid value"),
        ("mcs", [of_mcs("ServiceImport")], "ServiceImport.*API server"),
        ("mcs", [service_of("cart", {}), of_mcs("ServiceExport")], "ServiceExport.*API server"),
        ("mcs", [service_of("cart", {"global": "true", "health-service": "x"})], "API server"),
    ],
)
async def test_manifests_get_a_warning_only_if_they_lack_effect(
    agents, capsys, mode, manifests, warning
):
    use_mode(agents, mode)
    put(agents, CART, *manifests)
    agents.export("mesa", "10.2.0.1")
    checked = check_config(agents, capsys)
    assert checked.status == 0
    await agents.start_all()
    await asyncio.sleep(2)
    doctor = await output_of(agents, capsys, "doctor")
    for text in (checked.err, doctor, await output_of(agents, capsys, "explain", "shop/cart")):
        assert re.search(warning, text) if warning else "warning" not in text.lower(), text


async def test_node_agents_without_an_api_server_get_a_warning(agents, capsys):
    use_mode(agents, "mcs", node_agents="orders")
    assert "target.node_agents has no effect" in check_config(agents, capsys).err
    await agents.start_all()


@pytest.mark.parametrize(("path", "error"), [(None, "is missing"), ("source/out", "overlaps")])
async def test_mcs_mode_without_a_target_directory_of_its_own_is_refused(
    agents, capsys, path, error
):
    use_mode(agents, "mcs", path=path)
    assert re.search(f"target.path.*{error}", check_config(agents, capsys).error)


async def test_config_check_gives_the_uid_if_its_file_is_lost_or_replaced(agents, capsys):
    await agents.start_all()
    assert check_config(agents, capsys).err == ""
    await agents.stop()
    path = agents.folder / "fjord/source/.replicator-uid"
    uid = path.read_text().strip()
    path.unlink()
    assert uid in check_config(agents, capsys).err
    for other in ("junk", "00000000-0000-4000-8000-000000000000"):
        path.write_text(other)
        assert uid in check_config(agents, capsys).err
    path.write_text(uid)
    assert check_config(agents, capsys).err == ""


@pytest.mark.slow
@pytest.mark.parametrize("fallback", [None, True])
@in_virtual_time
async def test_advice_without_kubernetes_names_none_of_its_parts(tmp_path, capsys, fallback):
    async with AgentHarness(tmp_path, ("fjord", "mesa", "tundra"), capsys, probes=True) as agents:
        use_mode(agents, "mcs", fallback=fallback)
        affinities = {"cart": "remote", "pay": "none", "search": "none"}
        agents.deploy_everywhere(*affinities)
        policies = {name: {"global": "true", "affinity": one} for name, one in affinities.items()}
        put(agents, *map(service_of, policies, policies.values(), strict=False))
        agents.faults.drop_pods(cluster="tundra")
        agents.faults.drop_pods(cluster="mesa", service="pay")
        await agents.settle()
        agents.faults.drop_pods(cluster="mesa", service="search")
        await agents.kill("tundra")
        await asyncio.sleep(30)
        commands = [["doctor"], ["status"], *(["explain", f"shop/{name}"] for name in affinities)]
        for command in commands:
            text = await output_of(agents, capsys, *command, "-o", "json")
            assert not re.findall(".{50}(?:kube-proxy|NetworkPolic|nodeAgent|agent pods)", text)


@in_virtual_time
async def test_a_bug_in_reading_a_target_file_is_reported_until_it_ends(
    tmp_path, capsys, monkeypatch
):
    async with AgentHarness(tmp_path, ("fjord", "mesa"), capsys, probes=True) as agents:
        agents.settings = {}
        await agents.start_all()
        with monkeypatch.context() as patch, capture_logs() as logs:
            patch.setattr(ServiceCatalog, "_read_owned", lambda *_: 1 / 0)
            agents.export("mesa", "10.2.0.1")
            await asyncio.sleep(8)
            assert "ZeroDivisionError" in str(logs)
            done = await agents.command("doctor", "-o", "wide", at="fjord")
        assert done.status == 1
        assert "ZeroDivisionError" in done.out
        await asyncio.sleep(8)
        assert (
            "ZeroDivisionError"
            not in (await agents.command("doctor", "-o", "wide", at="fjord")).out
        )
        assert ready(agents) == ["10.2.0.1"]
