"""CLI messages about active decisions and common mistakes, against running agents."""

import io
import shutil
from datetime import UTC, datetime

import pytest
import yaml

from replicator.errors import InputError
from replicator.gossip.transport.certificate_authority import create_ca, issue_operator, save_pair
from testbed.virtual.agent_harness import CLUSTERS, manifest


def service(agents, name, **annotations):
    """Give mesa a Service with these ``replicator.dev`` annotations."""
    named = {f"replicator.dev/{key.replace('_', '-')}": text for key, text in annotations.items()}
    document = {
        "kind": "Service",
        "metadata": {"name": name, "namespace": "shop", "annotations": named},
        "spec": {"selector": {"app": name}, "ports": [{"name": "http", "port": 80}]},
    }
    (agents.folder / "mesa" / "source" / f"{name}-service.yaml").write_text(
        yaml.safe_dump(document)
    )


def operator(agents, authority, folder="operator"):
    path = agents.folder / folder
    shutil.rmtree(path, ignore_errors=True)
    save_pair(issue_operator(authority, "admin", datetime.now(UTC)), authority, path)
    return path


async def start(agents):
    await agents.start_all()
    await agents.until(lambda: all(agents[one].local.imports.router.current for one in CLUSTERS))
    await agents.until(lambda: len(agents.written("mesa")) == 2)


@pytest.fixture
def cli(agents, capsys, monkeypatch):
    """Runs commands against mesa. Every cluster has shop/cart."""
    monkeypatch.setenv("REPLICATOR_OPERATOR", str(operator(agents, agents.authority)))
    monkeypatch.setenv("REPLICATOR_AGENT", agents.address("mesa"))
    for number, cluster in enumerate(CLUSTERS):
        agents.export(cluster, f"10.2{number}.1.4")
    return lambda *words: agents.run_cli(capsys, *words)


async def test_doctor_notes_drains_evacuations_and_weights_until_they_end(agents, cli):
    await start(agents)
    drained = await cli("drain", "fjord", "--reason", "INC-7")
    assert drained.out.endswith(": applies to all of its services (currently 1)\n")
    await cli("weight", "tundra", "25%", "--service", "shop/cart")
    doctor = await cli("doctor")
    assert doctor.status == 0
    assert doctor.out.count("mesa, fjord, tundra: note: fjord is drained by admin since ") == 1
    assert "(INC-7)\n" in doctor.out
    assert "`replicator undrain fjord`" in doctor.out
    assert "note: shop/cart of tundra has weight 25%, set by admin" in doctor.out
    assert "`replicator weight tundra 100 --service shop/cart`" in doctor.out
    assert (await cli("status")).out.count(" by admin since ") == 2

    await cli("drain", "fjord", "--evacuate")
    document = (await cli("doctor", "-o", "json")).document
    (excluded,) = (one for one in document["notices"] if one["code"] == "cluster_excluded")
    assert document["items"] == []
    assert excluded["message"].startswith("fjord is only partly evacuated")

    assert (await cli("undrain", "fjord")).out == "fjord is no longer drained\n"
    assert "fjord is" not in (await cli("doctor")).out
    await cli("forget", "tundra", "--yes")
    assert "has weight" not in (await cli("doctor")).out, "it can no longer be changed"


@pytest.mark.slow
async def test_history_after_a_ca_rotation_warns_about_missing_decisions(agents, cli):
    await start(agents)
    for command in ("drain", "undrain", "drain"):
        await cli(command, "fjord")
    old, new = agents.folder / "operator" / "ca.crt", create_ca("prod", datetime.now(UTC))
    bundle = old.read_text() + (operator(agents, new) / "ca.crt").read_text()

    async def restart(change):
        for cluster in CLUSTERS:
            await agents.stop(cluster)
            change(cluster, agents.folder / cluster)
        await start(agents)

    def reissue(cluster, home):
        agents.renew(cluster)
        (home / "ca.crt").write_text(bundle)

    def replace_pod(cluster, home):
        shutil.copy(old, home / "ca.crt")
        if cluster == "mesa":
            shutil.rmtree(home / "state")

    agents.authority = new
    await restart(reissue)
    trusted = old.read_text()
    old.write_text(bundle)
    drained = await cli("drain", "fjord", "-o", "json")
    assert (drained.status, drained.document["told"]) == (0, ["fjord", "tundra"])
    old.write_text(trusted)
    await restart(replace_pod)
    history = await cli("history")
    assert (history.status, history.out.count(" by ")) == (0, 1), history.out
    assert "every decision in force is listed, but some earlier ones" in history.err
    assert "--at" not in history.err


async def test_an_operator_of_another_clusterset_or_ca_is_rejected_with_the_reason(agents, cli):
    await start(agents)
    now = datetime.now(UTC)
    staging = operator(agents, create_ca("staging", now), "staging")
    namesake = operator(agents, create_ca("prod", now), "namesake")

    async def refusal(folder):
        done = await cli("drain", "fjord", "--operator", folder)
        assert done.status == 4
        assert done.error.endswith("(not_an_operator)")
        assert "candidates" not in done.error
        return done.error

    for folder in (staging, namesake):
        assert "operator admin is from another clusterset or CA" in await refusal(folder)
    await cli("drain", "fjord")
    assert "is for the clusterset staging, but this agent is in prod" in await refusal(staging)
    assert "the operator directory is from another CA" in await refusal(namesake)
    assert len(agents["mesa"].views.operations.history()) == 1


async def test_only_a_misspelled_service_gets_a_suggestion(agents, cli):
    agents.settings = {"source": {"kind": "directory", "path": "source", "export": "annotated"}}
    service(agents, "cart", export="true")
    service(agents, "carts", globl="true")
    await agents.start_all()
    await agents.until(lambda: all(agents[one].local.imports.router.current for one in CLUSTERS))
    explained = await cli("explain", "shop/carts")
    assert "rename it to replicator.dev/global" in explained.out
    for command in ("explain", "endpoints"):
        for name in ("shop/carts", "shop/pay"):
            done = await cli(command, name)
            assert (done.status, "did you mean" in done.error) == (1, False)
    for command in (
        "explain shop/crat",
        "endpoints shpo/cart",
        "drain mesa --service shop/crat",
        "drain mesa --evacuate --service shop/crat",
        "drain mesa --dry-run --service default/cart",
        "weight mesa 5 --service shop/crat",
        "stale keep --service shop/crat",
        "impact mesa --service shop/crat",
    ):
        assert "did you mean shop/cart?" in (await cli(*command.split())).error, command
    elsewhere = await cli("drain", "fjord", "--service", "shop/cart")
    assert elsewhere.status == 2
    assert elsewhere.error.endswith("name a cluster that has it: mesa (unknown_service)")


async def test_impact_groups_services_with_the_same_outcome_except_in_wide_and_json_output(
    agents, cli
):
    for number, cluster in enumerate(CLUSTERS):
        addresses = f"10.2{number}.2.4", f"10.2{number}.2.5"
        pay = manifest(*addresses, name="pay-1", service="pay")
        (agents.folder / cluster / "source" / "pay.yaml").write_text(pay)
    await start(agents)
    await agents.until(
        lambda: all(sum(map(len, agents.written(c).values())) == 6 for c in CLUSTERS)
    )
    assert (await cli("impact", "fjord")).out.splitlines()[:7] == [
        "2 services would move.",
        "",
        "moved: shop/cart, shop/pay",
        "  clients in: mesa, tundra (via slices)",
        "  now:        fjord, mesa, tundra",
        "  afterwards: mesa, tundra (2 to 4 ready endpoints)",
        "",
    ]
    assert (await cli("impact", "fjord", "-o", "wide")).out.count(" moved ") == 4
    assert len((await cli("impact", "fjord", "-o", "json")).document["items"]) == 4


async def test_admit_takes_a_near_miss_only_with_confirmation(agents, cli, monkeypatch):
    await start(agents)
    await cli("forget", "fjord", "--yes")
    for name in ("msea", "mes", "messa", "nesa", "fjrod"):
        done = await cli("admit", name)
        assert (done.status, "did you mean" in done.err, "--yes" in done.err) == (2, True, True)
    assert "`replicator admit mesb`" in (await cli("weight", "mesb", "0")).err
    for words in ("admit mesb --yes", "weight mesb 0", "admit mesb", "admit mesa2"):
        assert (await cli(*words.split())).status == 0
    for answer, admitted in (("n", False), ("y", True)):
        terminal = io.StringIO(f"{answer}\n")
        terminal.isatty = lambda: True
        monkeypatch.setattr("sys.stdin", terminal)
        assert "Admit tundrb as a new cluster beside tundra?" in (await cli("admit", "tundrb")).err
        assert ("tundrb" in (await cli("history")).out) == admitted


async def test_an_agent_refuses_a_near_miss_from_a_client_that_does_not_check_names(agents):
    await agents.start_all()
    with pytest.raises(InputError, match="no cluster fjrod is known") as caught:
        await agents.decide("mesa", "member", "fjrod", "admitted")
    assert caught.value.code == "unknown_cluster"
    assert "did you mean fjord" in caught.value.cure
    assert (await agents.decide("mesa", "member", "north", "admitted"))["holds"]


async def test_admit_does_not_take_the_correction_of_a_typo_for_one(agents, cli):
    await start(agents)
    assert [(await cli("admit", name)).status for name in ("nroth", "north")] == [0, 0]


async def test_undrain_names_a_weight_that_still_keeps_traffic_away(agents, cli):
    text = manifest("10.20.9.1", name="pay-1", service="pay")
    (agents.folder / "fjord/source/pay.yaml").write_text(text)
    await agents.start_all()
    await agents.until(
        lambda: agents.is_synced("mesa") and "10.20.9.1" in str(agents.written("mesa"))
    )
    assert "--last" in (await cli("weight", "fjord", "0")).err
    note = (await cli("undrain", "fjord")).error
    assert note.startswith("still in force: fjord weight 0 by admin")
    assert note.endswith("run `replicator weight fjord 100`")


async def test_commands_that_get_a_zone_say_that_zones_cannot_be_drained(agents, cli):
    zoned = yaml.safe_load(manifest("10.21.9.1", name="pay-1", service="pay"))
    zoned["endpoints"][0]["zone"] = "mesa-2a"
    (agents.folder / "mesa/source/pay.yaml").write_text(yaml.safe_dump(zoned))
    await start(agents)
    for line in ("drain {}", "drain {} --evacuate", "undrain {}", "weight {} 0", "impact {}"):
        done = await cli(*line.format("mesa-2a").split())
        assert done.status == 2
        assert done.error.startswith("mesa-2a is a zone of mesa, and zones cannot be drained")
    assert "no cluster mesa-2b is known" in (await cli("drain", "mesa-2b")).error
