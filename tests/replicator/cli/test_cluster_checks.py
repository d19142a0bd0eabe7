"""The CRD and CoreDNS checks on canned kubectl output. The e2e tests use a real API server."""

import json
from pathlib import Path

import pytest
import yaml

from replicator.cli.console import cluster_checks
from replicator.errors import UnreachableError

FILES = sorted((Path(__file__).parents[3] / "deploy/chart/files/crds").iterdir())
CRDS = json.dumps({"items": [yaml.safe_load(path.read_bytes()) for path in FILES]})
IMPORTS = "serviceimports.multicluster.x-k8s.io"
COREFILE = "kubernetes cluster.local clusterset.local {\n  multicluster clusterset.local\n}"


def coredns(corefile=COREFILE, tag="v1.12.2", beside=()):
    pod = {"spec": {"containers": [{"image": f"coredns:{tag}"}]}}
    deployment = {"kind": "Deployment", "spec": {"template": pod}}
    config = {"kind": "ConfigMap", "data": {"Corefile": corefile}}
    items = [one | {"metadata": {"name": "coredns"}} for one in (deployment, config)]
    return {"deployment/coredns": json.dumps({"items": [*items, *beside]})}


def kube_dns(image="k8s-dns-kube-dns:1.26", replicas=2, cluster_ip="None"):
    spec = {"replicas": replicas, "template": {"spec": {"containers": [{"image": image}]}}}
    deployment = {"kind": "Deployment", "metadata": {"name": "kube-dns"}, "spec": spec}
    metadata = {"namespace": "shop", "name": "db", "annotations": {"replicator.dev/global": "true"}}
    services = {"items": [{"metadata": metadata, "spec": {"clusterIP": cluster_ip}}]}
    return coredns(beside=[deployment]) | {IMPORTS: "", "services": json.dumps(services)}


def cache(zones="cluster.local:53", rest="/etc/resolv.conf", kinds=("DaemonSet", "ConfigMap")):
    text = f"{zones} {{\n forward . 10.96.0.9 {{\n force_tcp\n }}\n}}\n"
    text += f"# clusterset.local\n.:53 {{\n forward . {rest}\n}}"
    shared = {"metadata": {"name": "node-local-dns"}, "data": {"Corefile": text}}
    return coredns(beside=[shared | {"kind": kind} for kind in kinds])


@pytest.mark.parametrize(
    ("changes", "codes"),
    [
        ({}, []),
        (kube_dns(), ["kube_dns_in_use"]),
        (kube_dns(image="coredns:1.12.2"), []),
        (kube_dns(replicas=0), []),
        (kube_dns(cluster_ip="10.96.0.7"), []),
        (kube_dns() | {"deployment/coredns": None}, ["setup_unchecked"]),
        (kube_dns(cluster_ip="10.96.0.7") | {"deployment/coredns": None}, []),
        (cache(), ["dns_cache_not_configured"]),
        (cache() | {IMPORTS: ""}, []),
        (cache("cluster.local:53 clusterset.local.:53"), []),
        (cache(rest="10.96.0.9"), []),
        (cache(kinds=["ConfigMap"]), []),
        (cache(kinds=["DaemonSet"]), ["setup_unchecked"]),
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
    assert [finding.code for finding in findings_with(monkeypatch, changes)] == codes


@pytest.mark.parametrize(("changes", "text"), [(kube_dns(), "GKE 1.36"), (cache(), "stubDomains")])
def test_dns_warnings_cover_clusters_that_a_provider_manages(monkeypatch, changes, text):
    [finding] = findings_with(monkeypatch, changes)
    assert text in repr(finding)


K3S = {"objectset.rio.cattle.io/owner-gvk": "k3s.cattle.io/v1, Kind=Addon"}
PLAIN = ".:53 {\n kubernetes cluster.local\n}\n"
IMPORTING = f"{PLAIN}import /etc/coredns/custom/*.server"
RKE2 = "rke2-coredns-rke2-coredns"


def distribution(corefile, custom=None, name="coredns", annotations=None):
    items = json.loads(coredns(corefile)["deployment/coredns"])["items"]
    items = [one | {"metadata": {"name": name, "annotations": annotations}} for one in items]
    if custom is not None:
        items.append({"kind": "ConfigMap", "metadata": {"name": "coredns-custom"}, **custom})
    return {"deployment/coredns": json.dumps({"items": items})}


@pytest.mark.parametrize(
    ("changes", "advice"),
    [
        (distribution(PLAIN), "to the Corefile's kubernetes plugin"),
        (distribution(f"{PLAIN}# import custom/*.server"), "to the Corefile's kubernetes plugin"),
        (distribution(PLAIN, {"data": {"a.server": COREFILE}}), "Corefile's kubernetes plugin"),
        (distribution(IMPORTING), "kubectl create --filename examples/coredns/custom.yaml"),
        (distribution(f"{PLAIN}import custom/*.server", {}), "patch configmap coredns-custom"),
        (distribution(IMPORTING, {"data": {"a.conf": COREFILE}}), "patch configmap coredns-custom"),
        (distribution(IMPORTING.replace(":53", ":8053")), "replace port 53 with 8053"),
        (distribution(f"{COREFILE}\n{IMPORTING}", annotations=K3S), "undo the edit; then run"),
        (distribution(PLAIN, name=RKE2), "HelmChartConfig kube-system/rke2-coredns"),
    ],
)
def test_the_advised_coredns_change_is_one_that_the_distribution_keeps(
    monkeypatch, changes, advice
):
    [finding] = findings_with(monkeypatch, changes)
    assert (finding.code, advice in finding.cure) == ("coredns_not_configured", True)


@pytest.mark.parametrize(
    "changes",
    [
        distribution(IMPORTING, {"data": {"a.server": COREFILE}}, annotations=K3S),
        distribution(f"{COREFILE}\n{IMPORTING}"),
        distribution(PLAIN, {"data": {"Corefile": COREFILE}}),
        distribution(COREFILE, name=RKE2),
    ],
)
def test_a_lasting_coredns_configuration_yields_no_finding(monkeypatch, changes):
    assert findings_with(monkeypatch, changes) == []


def findings_with(monkeypatch, changes):
    healthy = {"customresourcedefinitions": CRDS, IMPORTS: "cart", "--filename=-": "true"}
    answers = healthy | coredns() | changes

    def kubectl(_context, _verb, subject, *_options, **_input):
        if answers[subject] is None:
            raise UnreachableError("Forbidden")
        return answers[subject]

    monkeypatch.setattr(cluster_checks, "kubectl", kubectl)
    return list(cluster_checks.check_cluster(None))
