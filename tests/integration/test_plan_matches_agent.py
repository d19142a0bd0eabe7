"""``replicator plan`` previews the objects that an in-process agent writes for the same inputs."""

import json

import pytest

from clusters.base import ClusterHealth, ResourceHealth
from clusters.names import ANNOTATION_SINCE
from replicator.config import parse_config
from replicator.formats.snapshot import entry_json
from testbed.virtual.object_store import content_of
from tests.replicator.cli.offline import run_json
from tests.support import companion_harness
from tests.support.companion_harness import running_clusters

CASES = {
    "local pods are preferred": {"annotations": {"affinity": "local"}},
    "failover follows the order": {"annotations": {"failover": "tundra,mesa"}, "local": "unready"},
    "fallback endpoints": {"target": {"fallback": True}},
    "automatic fallback endpoints": {"target": {"fallback": "auto"}},
    "drained cluster": {"annotations": {"affinity": "none"}, "decision": ("drain", "drained")},
    "weighted cluster": {"annotations": {"affinity": "none"}, "decision": ("weight", 50)},
    "ServiceImport": {"annotations": {"global": ""}, "export": "all"},
    "global Service and ServiceImport": {"export": "all"},
}


def comparable(objects):
    """Index objects by kind and name, without what the API server or the clock determines."""
    found = {}
    for one in map(content_of, objects):
        metadata = one["metadata"]
        one.pop("status", None)
        metadata.pop("ownerReferences", None)
        for allocated in ("clusterIP", "clusterIPs", "ips"):
            one.get("spec", {}).pop(allocated, None)
        metadata["annotations"].pop(ANNOTATION_SINCE, None)
        found[one["kind"], metadata["name"]] = one
    return found


def snapshot_of(replica):
    origins = [replica.own, *replica.remotes.values()]
    return {"entries": [entry_json(entry) for one in origins for entry in one.elements.entries()]}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
async def test_plan_prints_the_objects_that_an_agent_writes(case, tmp_path, capsys, monkeypatch):
    source, target = {"export": case.get("export", "annotated")}, case.get("target", {})

    def configured(text, path, environ):
        settings = companion_harness.yaml.safe_load(text)
        return parse_config(json.dumps(settings | {"target": target}).encode(), path, environ)

    monkeypatch.setattr(companion_harness, "parse_config", configured)
    async with running_clusters("fjord", "mesa", "tundra") as fleet:
        here, mesa = fleet.sites["fjord"], fleet.sites["mesa"]
        for site in fleet.sites.values():
            api = site.start(**source).api
            api.health = lambda: ClusterHealth((ResourceHealth("serviceimports", synced=True),))
            api.service(**case.get("annotations", {}))
        here.api.running = {here.first_pod: ("n1", case.get("local", "ready"))}
        mesa.api.running["10.2.0.2"] = "n2", "ready"
        await fleet.run(2)
        if "decision" in case:
            here.decide(case["decision"][0], mesa, case["decision"][1])
        await fleet.run(12)
        snapshot, objects = snapshot_of(here.node.replica), list(here.api.objects.values())

    def plan(existing):
        config = {"clusterset": "test", "cluster": "fjord", "source": source, "target": target}
        files = {
            "state": snapshot,
            "config": config,
            "existing": {"kind": "List", "items": existing},
        }
        for name, content in files.items():
            (tmp_path / name).write_text(json.dumps(content))
        options = ["--existing", str(tmp_path / "existing"), "--config", str(tmp_path / "config")]
        capsys.readouterr()
        return run_json(capsys, "plan", str(tmp_path / "state"), "--cluster", "fjord", *options)

    given = [here.api.objects["Service", "cart"], here.api.objects["EndpointSlice", "cart-k8s4"]]
    written = [one for one in objects if one not in given]
    assert any(one["kind"] == "EndpointSlice" for one in written)
    assert comparable(plan(given)["creates"]) == comparable(written)
    assert plan(objects) == {"creates": [], "updates": [], "deletes": []}
