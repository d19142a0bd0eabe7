"""Failovers between machines with one server each, and what their operators are told."""

import contextlib

import pytest
import yaml

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.diagnoses import causes_at
from tests.integration.modes.history import service_of

MACHINES = "fra", "iad", "sin"
POLICY = {"global": "true", "backend": "cart-local", "failover": "iad,*"}


@contextlib.asynccontextmanager
async def machines(folder, capsys):
    async with AgentHarness(folder, MACHINES, capsys, probes=True) as agents:
        agents.settings["source"] = {"kind": "directory", "path": "source", "export": "annotated"}
        agents.settings["target"] = {"mode": "mcs", "path": "target"}
        for name in MACHINES:
            agents.deploy(name, "cart-local", nodes=["a1"])
            services = [service_of("cart", POLICY), service_of("cart-local", {})]
            for service in services:
                service["spec"] = {"ports": [{"name": "main", "port": 8080}]}
            (folder / name / "source/cart.yaml").write_text(yaml.safe_dump_all(services))
        await agents.settle()
        assert used_by_fra(agents) == {"fra"}
        yield agents


def used_by_fra(agents):
    return {agents.clusters.pods[address].cluster for address in agents.ready_addresses("fra")}


@in_virtual_time
async def test_an_only_server_that_refuses_is_left_until_it_listens_again(tmp_path, capsys):
    async with machines(tmp_path, capsys) as agents:
        agents.faults.refuse_pods(cluster="fra")
        await agents.clock.sleep(10)
        assert used_by_fra(agents) == {"iad"}
        await agents.stop("fra")
        await agents.start_all("fra")
        await agents.clock.sleep(5)
        assert used_by_fra(agents) == {"iad"}
        agents.faults.repair()
        await agents.clock.sleep(35)
        assert used_by_fra(agents) == {"fra"}


@pytest.mark.slow
@in_virtual_time
async def test_an_only_server_stays_in_use_if_all_machines_refuse(tmp_path, capsys):
    async with machines(tmp_path, capsys) as agents:
        agents.faults.refuse_pods()
        await agents.clock.sleep(15)
        assert used_by_fra(agents) == {"fra"}


@in_virtual_time
async def test_a_second_failover_names_both_faults_and_advises_no_restart(tmp_path, capsys):
    async with machines(tmp_path, capsys) as agents:
        agents.faults.refuse_pods(cluster="fra")
        await agents.clock.sleep(10)
        agents.faults.drop_uplink("iad")
        agents.cut_links("iad")
        await agents.clock.sleep(10)
        assert used_by_fra(agents) == {"sin"}
        served = {
            one["subject"]: one["services"]["served"] for one in await causes_at(agents, "fra")
        }
        assert served == {"cluster fra": 1, "cluster iad": 1}
        explained = " ".join((await agents.command("explain", "shop/cart", at="fra")).out.split())
        assert "and iad is unreachable" in explained
        text = explained + (await agents.command("doctor", "-o", "wide", at="fra")).out
        assert [one for one in ("restart", "open ones stay", "node agents") if one in text] == []


@pytest.mark.slow
@pytest.mark.parametrize("faults", [("refuse", "drop"), ("drop", "refuse")], ids="-".join)
@in_virtual_time
async def test_the_advice_for_a_dead_server_follows_how_it_fails_now(tmp_path, capsys, faults):
    async with machines(tmp_path, capsys) as agents:
        for fault in faults:
            agents.faults.repair()
            getattr(agents.faults, f"{fault}_pods")(cluster="fra")
            await agents.clock.sleep(15)
            out = (await agents.command("doctor", at="fra")).out
            found = [word for word in ("refused", "listen", "routes") if word in out]
            assert found == (["refused", "listen"] if fault == "refuse" else ["routes"]), out
