"""`prepare-rollback`; the outage suite runs it against real clusters and version 1.0."""

import json

import pytest

from replicator.cli import prepare_rollback as rollback
from tests.clusters.makers import object_of
from tests.replicator.cli.command import run
from tests.support.routing_harness import RoutingHarness, annotations


@pytest.fixture
def cluster(monkeypatch):
    east = RoutingHarness()
    east.service()
    east.settle()
    marks = {"annotations": annotations({"failover": "west", "affinity": "none"})}
    service = object_of("Service", "cart", metadata=marks)
    state = {"pods": [], "services": [service], "endpointslices": east.slices(), "sent": []}
    state["configmaps"] = [object_of("ConfigMap", "replicator-east-checkpoint")]

    def kubectl(context, verb, kind, *_, given=None):
        assert context == "east"
        if given:
            state["sent"].append((verb, len(json.loads(given)["items"])))
        return json.dumps({"items": state[kind]}) if kind in state else ""

    monkeypatch.setattr(rollback, "kubectl", kubectl)
    return state


def test_prepare_rollback_creates_replacement_slices_before_it_deletes_the_old_ones(
    cluster, capsys
):
    done = run(capsys, "--context", "east", "prepare-rollback")
    assert cluster["sent"] == [("create", 2), ("delete", 2)]
    warning, summary = done.out.splitlines()
    assert warning.startswith("Service/shop/cart uses replicator.dev/failover")
    assert summary.startswith("2 of 2")


def test_only_a_dry_run_is_allowed_while_agents_run(cluster, capsys):
    cluster["pods"].append({"status": {"phase": "Running"}})
    assert "--replicas=0" in run(capsys, "--context", "east", "prepare-rollback").error
    assert run(capsys, "--context", "east", "prepare-rollback", "--dry-run").status == 0
    assert cluster["sent"] == []


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("probes: {interval: 4s, max_rate: 50}", ["sets probes.interval", "sets probes.max_rate"]),
        ("probes: {full_handshake: false}", ["sets probes.full_handshake: versions up to 1.5"]),
        ("probes: {services: false}", []),
        ("probes: [interval]", []),
        ("probes: {", ["has an invalid agent.yaml"]),
    ],
)
def test_a_dry_run_names_the_settings_that_earlier_versions_reject(cluster, capsys, text, named):
    cluster["configmaps"].append(object_of("ConfigMap", "replicator", data={"agent.yaml": text}))
    done = run(capsys, "--context", "east", "prepare-rollback", "--dry-run")
    lines = [line for line in done.out.splitlines() if line.startswith("ConfigMap/")]
    assert len(lines) == len(named)
    assert all(part in line for part, line in zip(named, lines, strict=True))


def test_prepare_rollback_fails_if_kubectl_leaves_the_old_slices(cluster, capsys, monkeypatch):
    uid = cluster["endpointslices"][0]["metadata"]["uid"]
    answer = rollback.kubectl

    def kubectl(context, *arguments, given=None):
        return uid if "uid" in arguments[-1] else answer(context, *arguments, given=given)

    monkeypatch.setattr(rollback, "kubectl", kubectl)
    assert "but left EndpointSlice/shop/" in run(capsys, "--context=east", "prepare-rollback").error
