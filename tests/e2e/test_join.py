"""``join`` with contexts that lead to the wrong cluster, with real API servers and kubectl."""

import json
import os
import re
import shutil
from base64 import b64decode

import pytest
import yaml

from replicator.cli import join
from testbed.kube import tools
from testbed.kube.credentials import merge_kubeconfigs
from testbed.waiting import wait_for
from tests.replicator.cli.command import run
from tests.support.kubeconfigs import named_default

from .chart import objects, only, render
from .kubectl import kubectl
from .tunnel import tunnel_to

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300, func_only=True)]
slow = pytest.mark.slow
LEVEL = "pod-security.kubernetes.io/enforce"


class Clusterset:
    """The directory from ``init``, and the contexts east and west."""

    def __init__(self, capsys, folder, namespace, options=("--clusterset=prod",)):
        self.capsys, self.namespace = capsys, namespace
        self.mesh, self.kubeconfig = folder / "mesh", folder / "kubeconfig"
        members = "--cluster=east=127.0.0.1:1", "--cluster=west=127.0.0.1:2"
        assert run(capsys, "init", self.mesh, *options, *members).status == 0

    def join(self, *contexts):
        options = (f"--context={one}" for one in contexts)
        return run(self.capsys, "join", self.mesh, *options, "--namespace", self.namespace)

    def issue(self, folder, cluster):
        shutil.rmtree(self.mesh / folder, ignore_errors=True)
        options = "--ca", self.mesh / "ca", "--cluster", cluster, "--host=127.0.0.1"
        assert run(self.capsys, "pki", "issue", self.mesh / folder, *options).status == 0

    def admin(self, context, arguments, given=None):
        where = f"--kubeconfig={self.kubeconfig} --context={context} -n {self.namespace}"
        return kubectl(f"{where} {arguments}", given)

    def stored(self, context):
        """Return the directory whose certificate the cluster holds; None without a Secret."""
        text = self.admin(context, "get secret replicator-tls --ignore-not-found -o json")
        if not text:
            return None
        folders = {one.read_bytes(): one.parent.name for one in self.mesh.glob("*/tls.crt")}
        return folders[b64decode(json.loads(text)["data"]["tls.crt"])]

    def other(self, *options):
        """Return a second directory from ``init``, whose members have the same contexts."""
        other = Clusterset(self.capsys, self.mesh.parent / "other", self.namespace, options)
        other.kubeconfig = self.kubeconfig
        return other

    def configure(self, context, cluster, *settings):
        """Apply the chart's ConfigMap, as ``helm upgrade --install`` does."""
        values = ",".join([f"config.cluster={cluster}", *settings])
        found = objects(render(values, "--namespace", self.namespace))
        config = only("ConfigMap", [one for one in found if "agent.yaml" in one.get("data", {})])
        self.admin(context, "apply --filename=-", config)

    def add_context(self, name, like, *, other_url=False, token=None):
        config = yaml.safe_load(self.kubeconfig.read_text())
        [cluster] = (dict(one["cluster"]) for one in config["clusters"] if one["name"] == like)
        [user] = (one["user"] for one in config["users"] if one["name"] == like)
        if other_url:
            cluster["server"] = cluster["server"].replace("127.0.0.1", "localhost")
        config["clusters"].append({"name": name, "cluster": cluster})
        config["users"].append({"name": name, "user": {"token": token} if token else user})
        config["contexts"].append({"name": name, "context": {"cluster": name, "user": name}})
        self.kubeconfig.write_text(json.dumps(config))

    def restricted_token(self, context):
        """Return the token of a user who has only the rights that storing the Secret takes."""
        name = self.namespace
        for command in (
            f"create namespace {name}",
            "create serviceaccount joiner",
            "create role joiner --verb=get,create,patch --resource=secrets,namespaces",
            f"create rolebinding joiner --role=joiner --serviceaccount={name}:joiner",
        ):
            self.admin(context, command)
        return self.admin(context, "create token joiner").strip()


@pytest.fixture
def clusters(planes, capsys, tmp_path, name, monkeypatch):
    made = Clusterset(capsys, tmp_path, name)
    files = {"east": planes["a"].admin_kubeconfig, "west": planes["b"].admin_kubeconfig}
    monkeypatch.setenv("KUBECONFIG", str(merge_kubeconfigs(files, made.kubeconfig)))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    return made


@pytest.fixture
def k3s(clusters, planes, tmp_path, monkeypatch):
    """The same, but with one file for each cluster, in which only the context was renamed."""
    files = {tmp_path / "east": planes["a"], tmp_path / "west": planes["b"]}
    for path, plane in files.items():
        config = yaml.safe_load(plane.admin_kubeconfig.read_text())
        path.write_text(json.dumps(named_default(config, context=path.name)))
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, files)))
    return clusters


@slow
def test_join_writes_nothing_if_two_kubeconfigs_name_their_clusters_alike(k3s):
    done = k3s.join("east", "west")
    assert (done.status, done.out) == (2, "")
    assert "lead to the same cluster" in done.error
    assert "give them distinct names" in done.error
    assert k3s.admin("east", f"get namespace {k3s.namespace} --ignore-not-found") == ""
    assert list(k3s.mesh.glob("*/addresses.json")) == []


@slow
def test_a_later_join_keeps_the_certificate_of_the_first_member(k3s):
    assert k3s.join("east").status == 0
    done = k3s.join("west")
    assert (done.status, k3s.stored("east")) == (2, "east")
    assert "leads to the cluster of east, not west" in done.error


@slow
def test_join_refuses_two_urls_of_one_cluster(clusters):
    clusters.add_context("direct", "east", other_url=True)
    assert (clusters.join("east", "west=direct").status, clusters.stored("east")) == (2, None)


@slow
def test_join_accepts_a_cluster_that_has_the_uid_of_another(clusters, monkeypatch):
    """A restored backup has that UID. An API server cannot be given one, so kubectl's is edited."""
    real = join.kubectl

    def restored(context, *arguments, **options):
        return real(
            "east" if "namespace/kube-system" in arguments else context, *arguments, **options
        )

    monkeypatch.setattr(join, "kubectl", restored)
    assert clusters.join("east", "west").status == 0
    assert (clusters.stored("east"), clusters.stored("west")) == ("east", "west")


@slow
def test_join_renews_certificates_but_refuses_swapped_contexts(clusters):
    assert clusters.join("east", "west").status == 0
    assert clusters.join("east=west", "west=east").status == 2
    clusters.issue("east", "east")
    assert clusters.join("east", "west").status == 0
    assert (clusters.stored("east"), clusters.stored("west")) == ("east", "west")


@slow
def test_join_writes_to_no_cluster_if_the_last_has_the_agents_of_another_member(clusters):
    clusters.admin("west", f"create namespace {clusters.namespace}")
    clusters.configure("west", "north")
    done = clusters.join("east", "west")
    assert (done.status, "its agents are configured as north" in done.error) == (2, True)
    assert (clusters.stored("east"), clusters.stored("west")) == (None, None)


@slow
def test_join_refuses_a_directory_with_the_certificate_of_another_member(clusters):
    clusters.issue("east", "west")
    done = clusters.join("east")
    assert (done.status, clusters.stored("east")) == (2, None)
    assert "holds a certificate of west" in done.error


@slow
def test_a_cluster_is_renamed_once_its_setting_has_changed(clusters):
    assert clusters.join("east").status == 0
    clusters.configure("east", "east")
    clusters.issue("orient", "orient")
    assert "config.cluster set to orient" in clusters.join("orient=east").error
    clusters.configure("east", "orient")
    assert (clusters.join("orient=east").status, clusters.stored("east")) == (0, "orient")


@slow
def test_the_advised_command_frees_a_cluster_that_holds_a_wrong_certificate(clusters):
    assert clusters.join("west=east").status == 0
    kubectl(re.findall("`kubectl ([^`]*)`", clusters.join("east", "west").error)[-1])
    assert (clusters.join("east", "west").status, clusters.stored("east")) == (0, "east")


@slow
def test_a_user_who_may_only_store_the_secret_joins_with_a_warning_and_is_still_guarded(clusters):
    tokens = {one: clusters.restricted_token(one) for one in ("east", "west")}
    clusters.add_context("e", "east", token=tokens["east"])
    clusters.add_context("w", "west", token=tokens["west"])
    clusters.add_context("same", "east", token=tokens["east"])
    clusters.add_context("direct", "east", token=tokens["east"], other_url=True)
    assert (clusters.join("east=e", "west=same").status, clusters.stored("east")) == (2, None)
    assert (clusters.join("east=e", "west=direct").status, clusters.stored("east")) == (2, "east")
    done = clusters.join("east=e", "west=w")
    assert (done.status, clusters.stored("west")) == (0, "west")
    assert "west was compared with the others only by its server's URL" in done.err
    assert "west was not checked for the agents of another member" in done.err


@slow
def test_join_writes_nothing_if_a_cluster_rejects_the_user(clusters):
    clusters.add_context("stranger", "west", token=clusters.namespace)
    done = clusters.join("east", "west=stranger")
    assert (done.status, clusters.stored("east")) == (3, None)
    assert "the Secret of west cannot be checked" in done.error


@slow
def test_join_keeps_the_certificate_of_another_clustersets_member_of_the_same_name(clusters):
    assert clusters.join("east").status == 0
    clusters.configure("east", "east")
    staging = clusters.other("--clusterset=staging")
    done = staging.join("east")
    assert (done.status, "clusterset prod, not staging" in done.error) == (2, True)
    assert clusters.stored("east") == "east"
    clusters.configure("east", "east", "config.clusterset=staging")
    assert (staging.join("east").status, staging.stored("east")) == (0, "east")


@slow
def test_the_advised_command_frees_a_cluster_with_a_certificate_of_another_trust_domain(clusters):
    assert clusters.join("east").status == 0
    staging = clusters.other("--clusterset=staging")
    done = staging.join("east")
    assert (done.status, "trust domain prod, not staging" in done.error) == (2, True)
    kubectl(re.findall("`kubectl ([^`]*)`", done.error)[-1])
    assert (staging.join("east").status, staging.stored("east")) == (0, "east")


@slow
def test_join_tells_two_clustersets_apart_that_share_a_trust_domain(clusters):
    assert clusters.join("east").status == 0
    clusters.configure("east", "east")
    staging = clusters.other("--clusterset=staging", "--trust-domain=prod")
    assert (staging.join("east").status, clusters.stored("east")) == (2, "east")


@slow
def test_join_takes_two_tunnels_to_one_url_for_two_clusters(clusters, planes):
    tokens = {name: clusters.restricted_token(name) for name in ("east", "west")}
    for name, token in tokens.items():
        clusters.add_context(f"via-{name}", name, token=token)
    with tunnel_to(planes["a"].server) as east, tunnel_to(planes["b"].server) as west:
        config = yaml.safe_load(clusters.kubeconfig.read_text())
        for cluster, proxy in zip(config["clusters"][-2:], (east, west), strict=True):
            cluster["cluster"] |= {"server": "https://127.0.0.1:1", "proxy-url": proxy}
        clusters.kubeconfig.write_text(json.dumps(config))
        done = clusters.join("east=via-east", "west=via-west")
    assert (done.status, clusters.stored("east"), clusters.stored("west")) == (0, "east", "west")


def _level(clusters, context):
    namespace = json.loads(clusters.admin(context, f"get namespace {clusters.namespace} -o json"))
    return namespace["metadata"]["labels"].get(LEVEL)


@slow
def test_join_allows_node_agents_only_in_a_namespace_that_it_creates(clusters):
    clusters.admin("west", f"create namespace {clusters.namespace}")
    clusters.admin("west", f"label namespace {clusters.namespace} {LEVEL}=restricted")
    done = clusters.join("east", "west")
    assert done.status == 0
    assert "east: labelled the new namespace" in done.out
    assert "east would refuse" not in done.err
    assert "west would refuse the node agents' privileged pods" in done.err
    assert f"{LEVEL}=privileged" in done.err
    assert "set nodeAgent.enabled to false" in done.err
    assert clusters.join("east", "west").status == 0
    assert [_level(clusters, one) for one in ("east", "west")] == ["privileged", "restricted"]


@slow
def test_join_labels_nothing_without_node_agents(clusters):
    plain = clusters.other("--clusterset=prod", "--no-node-agents")
    done = plain.join("east", "west")
    assert (done.status, "node agents" in done.out + done.err) == (0, False)
    assert _level(plain, "east") is None


@slow
def test_join_finds_a_policy_that_refuses_node_agents(clusters):
    name = clusters.namespace
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule | {"resources": ["pods"]}]},
        "validations": [{"expression": "!has(object.spec.hostNetwork)", "message": "no host"}],
    }
    selector = {"matchLabels": {"kubernetes.io/metadata.name": name}}
    binding = {"policyName": name, "validationActions": ["Deny"]}
    binding["matchResources"] = {"namespaceSelector": selector}
    clusters.admin("east", f"create namespace {name}")
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
    clusters.admin("east", "apply --filename=-", account)
    for kind, spec in [("Policy", policy), ("PolicyBinding", binding)]:
        header = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": name}}
        manifest = header | {"kind": f"ValidatingAdmission{kind}", "spec": spec}
        clusters.admin("east", "apply --filename=-", manifest)
    wait_for(lambda: "no host" in clusters.join("east").err, "the policy's refusal", 30)
