"""The CRD and CoreDNS checks on canned kubectl output. The e2e tests use a real API server."""

import json
from pathlib import Path

import pytest
import yaml

from replicator.console import cluster_checks
from replicator.errors import UnreachableError

FILES = sorted((Path(__file__).parents[3] / "deploy/chart/files/crds").iterdir())
CRDS = json.dumps({"items": [yaml.safe_load(path.read_bytes()) for path in FILES]})
IMPORTS = "serviceimports.multicluster.x-k8s.io"
COREFILE = "kubernetes cluster.local clusterset.local {\n  multicluster clusterset.local\n}"


def coredns(corefile=COREFILE, tag="v1.12.2"):
    pod = {"spec": {"containers": [{"image": f"coredns:{tag}"}]}}
    deployment = {"kind": "Deployment", "spec": {"template": pod}}
    config = {"kind": "ConfigMap", "data": {"Corefile": corefile}}
    return {"deployment/coredns": json.dumps({"items": [deployment, config]})}


@pytest.mark.parametrize(
    ("changes", "codes"),
    [
        ({}, []),
        ({"customresourcedefinitions": ""}, ["crd_missing"] * 2),
        ({"customresourcedefinitions": CRDS.replace("v1beta1", "v1alpha1")}, ["crd_outdated"] * 2),
        ({"customresourcedefinitions": CRDS.replace("SliceObjects", "")}, ["crd_outdated"]),
        (coredns(COREFILE.replace("multi", "# multi")), ["coredns_not_configured"]),
        (coredns("kubernetes cluster.local"), ["coredns_not_configured"]),
        (coredns("kubernetes cluster.local") | {IMPORTS: ""}, []),
        (coredns("clusterset.local:53 {\n  forward . 10.0.0.9\n}"), []),
        (coredns(tag="v1.9.3-eksbuild.2"), ["coredns_outdated"]),
        ({"--filename=-": "false"}, ["coredns_forbidden"]),
        ({"deployment/coredns": ""}, ["setup_unchecked"]),
        ({"deployment/coredns": None}, ["setup_unchecked"]),
    ],
)
def test_crd_and_coredns_problems_yield_their_findings(monkeypatch, changes, codes):
    healthy = {"customresourcedefinitions": CRDS, IMPORTS: "cart", "--filename=-": "true"}
    answers = healthy | coredns() | changes

    def kubectl(_context, _verb, subject, *_options, **_input):
        if answers[subject] is None:
            raise UnreachableError("Forbidden")
        return answers[subject]

    monkeypatch.setattr(cluster_checks, "kubectl", kubectl)
    assert [finding.code for finding in cluster_checks.check_cluster(None)] == codes
