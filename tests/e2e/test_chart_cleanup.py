"""When the chart renders its uninstall hook, and what the hook may do."""

import json

import pytest

from replicator.cleanup.scope import Scope

from .chart import objects, only, render

pytestmark = pytest.mark.e2e

KNOWS_CLUSTER = "--api-versions=apiextensions.k8s.io/v1/CustomResourceDefinition"
SHADOW = "config.target.mode=shadow"


def hooks(values="", options=(KNOWS_CLUSTER,)):
    rendered = objects(render(values, *options))
    return [
        manifest
        for manifest in rendered
        if "helm.sh/hook" in manifest["metadata"].get("annotations", {})
    ]


def test_every_hook_runs_only_after_a_deletion_and_plain_manifests_have_none():
    events = {hook["metadata"]["annotations"]["helm.sh/hook"] for hook in hooks()}
    assert events == {"post-delete"}
    assert hooks(options=()) == []


@pytest.mark.parametrize("values", ["keepOnUninstall=true", SHADOW, "config.target.mode=none"])
def test_a_release_that_keeps_or_writes_nothing_has_no_hook(values):
    assert hooks(values) == []


@pytest.mark.parametrize(
    ("values", "imports"),
    [
        ("keepOnUninstall=null", [{}]),  # As after --reuse-values.
        ("config.target.namespaces.exclude={bank}", [{"exclude": ["bank"]}]),
        (f"{SHADOW},config.target.canary={{shop}}", [{}, {"include": ["shop"]}]),
        (f"{SHADOW},config.source.advertise=nodes", []),
    ],
)
def test_the_hook_may_delete_only_the_kinds_that_the_agents_write(values, imports):
    rendered = hooks(values)
    [container] = only("Job", rendered)["spec"]["template"]["spec"]["containers"]
    scope = container["args"][0]
    assert json.loads(scope) == {"writer": "prod/east", "imports": imports}
    assert len(Scope.parse(scope).imports) == len(imports)
    deployment = only("Deployment", objects(render(values)))
    assert deployment["metadata"]["annotations"]["replicator.dev/writes"] == scope
    rules = only("ClusterRole", rendered)["rules"]
    deletable = {name for rule in rules if "delete" in rule["verbs"] for name in rule["resources"]}
    assert deletable == {"services", *(("endpointslices", "serviceimports") if imports else ())}


def test_the_hooks_pod_pulls_schedules_and_connects_as_the_agents_do():
    values = "pod.imagePullSecrets[0].name=pull,pod.nodeSelector.pool=system,networkPolicy=true"
    rendered = hooks(f"{values},pod.initContainers[0].name=sidecar")
    pod = only("Job", rendered)["spec"]["template"]
    assert pod["spec"]["imagePullSecrets"] == [{"name": "pull"}]
    assert pod["spec"]["nodeSelector"] == {"pool": "system"}
    assert "initContainers" not in pod["spec"]
    labels = pod["metadata"]["labels"]
    assert labels["sidecar.istio.io/inject"] == "false"
    policy = only("NetworkPolicy", rendered)["spec"]
    assert policy["podSelector"]["matchLabels"].items() <= labels.items()
    assert {"protocol": "TCP"} in policy["egress"][0]["ports"]


def test_argo_cds_rendering_neither_writes_nor_reads_markers():
    assert "-helm" not in json.dumps(hooks())


def test_the_jobs_name_changes_with_its_pod_and_fits_a_label():
    def job_name(values):
        return only("Job", hooks(f"fullnameOverride={'a' * 53},{values}"))["metadata"]["name"]

    name = job_name("image.tag=first")
    assert len(name) <= 63
    assert job_name("image.tag=first,replicas=3") == name
    assert job_name("image.tag=second") != name
    assert job_name("image.tag=first,podLabels.team=network") != name
