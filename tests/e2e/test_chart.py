"""The Helm chart: rendering it, and applying it to a real API server."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from kubernetes_asyncio import client

from replicator.cli.main import main
from testbed.kube.control_plane import COLLECTIONS
from testbed.kube.crds import multicluster_crds

from .chart import CHART, DEPLOY, EXAMPLE, Objects, objects, only, render, run
from .conftest import Planes

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900, func_only=True)]

TESTED_RBAC = Path(__file__).parents[2] / "testbed" / "kube" / "rbac.yaml"
KINDS = {
    "": "ConfigMap Deployment PodDisruptionBudget Service ServiceAccount "
    "ClusterRole ClusterRoleBinding Role RoleBinding FlowSchema",
    "config.target.mode=none,config.source.export=all": "ClusterRole",
    "config.target.mode=shadow": "ClusterRole",
    "config.lease.enabled=false,stateClaim=replicator": "Deployment",
    "tls.certManager.enabled=true,tls.certManager.issuer.name=mesh": "Certificate",
    "tls.bundleConfigMap=roots,peerService.type=NodePort,peerService.nodePort=30443": "Service",
    "podMonitor.enabled=true,podMonitor.labels.release=prometheus": "PodMonitor PrometheusRule",
    "dashboard=true,spread=strict": "ConfigMap",
    "networkPolicy=true,config.discovery=[::]:7482": "NetworkPolicy",
    "config.source.kind=simulated,config.target.mode=none,config.lease.enabled=false": "Service",
}
"""The chart variants, as Helm values, and kinds that each must render."""


def unknown_fields(value: Any, kind: str, place: str) -> Iterator[str]:
    """Yield the paths of fields that the Kubernetes client's model of ``kind`` lacks."""
    inner = re.fullmatch(r"(?:list\[|dict\(str, )(.+)[\])]", kind)
    if inner and isinstance(value, list | dict):
        parts = enumerate(value) if isinstance(value, list) else value.items()
        for key, part in parts:
            yield from unknown_fields(part, inner[1], f"{place}.{key}")
    elif (model := getattr(client, kind, None)) is not None:
        names = {there: here for here, there in model.attribute_map.items()}
        for key, part in value.items():
            if key in names:
                yield from unknown_fields(part, model.openapi_types[names[key]], f"{place}.{key}")
            else:
                yield f"{place}.{key}"


@pytest.mark.parametrize("values", KINDS)
def test_every_chart_variant_lints_and_renders_only_known_fields(values: str) -> None:
    lint = run("lint", "--strict", CHART, "--values", EXAMPLE, "--set", values)
    assert lint.returncode == 0, lint.stdout
    found = objects(render(values))
    assert {*KINDS[values].split()} <= {one["kind"] for one in found}
    faults = [x for one in found for x in unknown_fields(one, f"V1{one['kind']}", one["kind"])]
    assert faults == []


@pytest.mark.parametrize("values", KINDS)
def test_pods_meet_the_restricted_pod_security_standard(values: str) -> None:
    pod = only("Deployment", objects(render(values)))["spec"]["template"]["spec"]
    assert (
        pod["securityContext"].items()
        >= {
            "runAsNonRoot": True,
            "seccompProfile": {"type": "RuntimeDefault"},
        }.items()
    )
    [container] = pod["containers"]
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert {next(iter(volume.keys() - {"name"})) for volume in pod["volumes"]} <= {
        *("projected", "emptyDir", "persistentVolumeClaim")
    }


@pytest.mark.parametrize("values", KINDS)
def test_the_rendered_agent_config_passes_config_check(values: str, tmp_path: Path) -> None:
    clusters = "--cluster=east=127.0.0.1:7443", "--cluster=west=127.0.0.1:7444"
    assert main(["init", str(tmp_path / "mesh"), "--clusterset=prod", *clusters]) == 0
    agent = tmp_path / "mesh" / "east" / "agent.yaml"
    maps = [one["data"] for one in objects(render(values)) if one["kind"] == "ConfigMap"]
    agent.write_text(next(data["agent.yaml"] for data in maps if "agent.yaml" in data), "utf-8")
    assert main(["config", "check", str(agent)]) == 0


def permissions(kind: str, found: Objects) -> set[tuple[str, str, str]]:
    """Return the group, resource and verb of each permission of the only role of this kind."""
    return {
        (group, resource, verb)
        for rule in only(kind, found)["rules"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
    }


def test_the_charts_rbac_equals_the_rbac_that_tests_use() -> None:
    tested = objects(TESTED_RBAC.read_text("utf-8"))
    given = objects(render())
    openshift = ("discovery.k8s.io", "endpointslices/restricted", "create")
    assert permissions("ClusterRole", given) - {openshift} == permissions("ClusterRole", tested)
    assert permissions("Role", given) == permissions("Role", tested)
    shadow = objects(render("config.target.mode=shadow"))
    tested = objects(TESTED_RBAC.with_name("rbac-shadow.yaml").read_text("utf-8"))
    assert permissions("ClusterRole", shadow) == permissions("ClusterRole", tested)
    canary = objects(render("config.target.mode=shadow,config.target.canary={shop}"))
    assert permissions("ClusterRole", canary) == permissions("ClusterRole", given)


def test_the_role_allows_access_only_to_the_agents_own_lease() -> None:
    """Other controllers may keep their Leases in the same namespace."""
    role, name = only("Role", objects(render(""))), "replicator-east"
    leases = [rule for rule in role["rules"] if rule["resources"] == ["leases"]]
    verbs = {
        verb for rule in leases if rule.get("resourceNames") != [name] for verb in rule["verbs"]
    }
    assert verbs == {"create"}


def test_the_peer_service_selects_the_leader_even_before_it_is_ready() -> None:
    for values, role in (("", "leader"), ("config.lease.enabled=false", None)):
        found = objects(render(values))
        [service] = [one for one in found if one["metadata"]["name"] == "replicator-peers"]
        assert service["spec"]["publishNotReadyAddresses"]
        selector = service["spec"]["selector"]
        assert selector.pop("replicator.dev/role", None) == role
        pod = only("Deployment", found)["spec"]["template"]["metadata"]
        assert selector.items() <= pod["labels"].items()


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ("config.stale.polcy=keep", "polcy"),
        ("config.cluster=null", "cluster"),
        ("config.cluster=East", "cluster"),
        ("config.source=null", "source"),
        ("config.lease.enabled=null", "enabled"),
        ("config.listen=0.0.0.0:8443", "listen"),
        ("stateClaim=replicator", "single agent"),
        ("config.lease.name=mine", "stop all of this cluster's agents"),
        ("config.limits.frame=1MiB", "frame"),
        ("config.target.mode=endpointslices", "mcs"),
    ],
)
def test_invalid_values_fail_at_render_time(values: str, expected: str) -> None:
    done = run("template", CHART, "--values", EXAMPLE, "--set", values)
    assert done.returncode != 0
    assert expected in done.stderr


@pytest.mark.parametrize("name", ["7", "7th", "my.mesh"])
def test_a_release_name_that_is_invalid_for_a_service_is_rejected(name: str) -> None:
    """Helm accepts such names, so Kubernetes would reject the release halfway through."""
    done = run("template", name, CHART, "--values", EXAMPLE)
    assert done.returncode != 0
    assert "begin its name with a letter" in done.stderr


@pytest.mark.slow
@pytest.mark.asyncio(loop_scope="session")
async def test_chart_variants_can_be_applied_over_each_other(planes: Planes, name: str) -> None:
    """Server-side defaults of one variant's Deployment must not invalidate the next."""
    api = planes["a"].admin
    await planes["a"].create_namespace(name)
    with_lease = [values for values in KINDS if "lease.enabled=false" not in values]
    without = [values for values in KINDS if values not in with_lease]
    for values in [*with_lease, *without, *with_lease]:
        for one in objects(render(values, "--namespace", name)):
            if one["kind"] in COLLECTIONS:  # skips CRDs that are not installed
                path = COLLECTIONS[one["kind"]].format(namespace=name)
                await api.apply(f"{path}/{one['metadata']['name']}", one)


@pytest.mark.parametrize(
    ("values", "count"),
    [
        ("flowSchema=null", 2),  # As after `helm upgrade --reuse-values` from 1.1.
        ("flowSchema=false", 0),
        ("config.source.kind=simulated,config.target.mode=none,config.lease.enabled=false", 0),
    ],
)
def test_flow_schemas_are_rendered_only_when_enabled_and_needed(values: str, count: int) -> None:
    assert [one["kind"] for one in objects(render(values))].count("FlowSchema") == count


def test_releases_in_two_namespaces_have_no_object_in_common() -> None:
    """Otherwise the second release would take over the first one's RBAC."""
    here, there = (
        {
            (one["kind"], one["metadata"].get("namespace"), one["metadata"]["name"])
            for one in objects(render("", "--namespace", namespace))
        }
        for namespace in ("here", "there")
    )
    assert not here & there


def test_values_cannot_override_pod_and_service_fields_that_the_chart_sets() -> None:
    """The last duplicate key wins, so `pod.securityContext` would undo the hardening."""
    found = objects(render("spread=false"))
    pod = only("Deployment", found)["spec"]["template"]["spec"]
    [service] = [one for one in found if one["metadata"]["name"] == "replicator-peers"]
    places = [f"pod.{key}" for key in pod] + [f"peerService.spec.{key}" for key in service["spec"]]
    for place in places:
        done = run("template", CHART, "--values", EXAMPLE, "--set", f"{place}=x")
        assert done.returncode != 0
        assert place.rpartition(".")[2] in done.stderr


def test_the_charts_crds_match_the_upstream_mcs_crds() -> None:
    def shape(value: Any) -> Any:
        """Return ``value`` with sorted lists and without descriptions."""
        if isinstance(value, dict):
            texts = "description" if isinstance(value.get("description"), str) else None
            return {key: shape(part) for key, part in value.items() if key != texts}
        if isinstance(value, list):
            return sorted(map(shape, value), key=repr)
        return value

    for official in multicluster_crds():
        own = CHART / "files" / "crds" / official.name.partition("_")[2]
        [ours], [theirs] = objects(own.read_text("utf-8")), objects(official.read_text("utf-8"))
        assert shape(ours["spec"]) == shape(theirs["spec"])
        assert ours["metadata"]["labels"] == theirs["metadata"]["labels"]


def test_the_plain_manifests_equal_the_rendered_chart() -> None:
    plain = (DEPLOY / "manifests.yaml").read_text("utf-8")
    assert plain == render(), "run `make manifests`"


def pod_template(values=""):
    return only("Deployment", objects(render(values)))["spec"]["template"]


def test_the_chart_renders_only_missing_crds_for_argo_cd_and_none_for_plain_manifests():
    def crds(values, *kinds):
        found = objects(render(values, "--include-crds", *(f"-a{kind}" for kind in kinds)))
        return [one["metadata"] for one in found if one["kind"] == "CustomResourceDefinition"]

    built_in = "apiextensions.k8s.io/v1/CustomResourceDefinition"
    assert crds("") == crds("crds.install=false", built_in) == []
    [missing] = crds("", built_in, "multicluster.x-k8s.io/v1alpha1/ServiceExport")
    assert missing["name"].startswith("serviceimports.")
    assert "helm.sh/hook" not in missing["annotations"]


def test_pod_defaults_can_be_extended_and_overridden():
    default = pod_template()
    assert default["metadata"]["labels"]["sidecar.istio.io/inject"] == "false"
    pod = pod_template(r"priorityClassName=high,podAnnotations.linkerd\.io/inject=enabled")
    assert pod["metadata"]["annotations"]["linkerd.io/inject"] == "enabled"
    assert pod["spec"] == default["spec"] | {"priorityClassName": "high"}
    assert pod_template("pod.priorityClassName=high")["spec"] == pod["spec"]


@pytest.mark.parametrize(("spread", "unavailable"), [("true", 0), ("false", 0), ("strict", 1)])
def test_only_a_strict_spread_requires_two_nodes_and_stops_a_pod_first(spread, unavailable):
    (deployment,) = (o for o in objects(render(f"spread={spread}")) if o["kind"] == "Deployment")
    assert deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] == unavailable
    pod = deployment["spec"]["template"]["spec"]
    required = [one["topologyKey"] for one in pod.get("topologySpreadConstraints", ())]
    assert required == ["kubernetes.io/hostname"] * unavailable
    assert ("affinity" in pod) == (spread != "false")


@pytest.mark.parametrize(("value", "group"), [("null", 65532), (1000630000,) * 2, ("false", None)])
def test_the_fs_group_value_sets_or_omits_the_pods_fs_group(value, group):
    pod = pod_template(f"config.lease.enabled=false,stateClaim=state,fsGroup={value}")
    assert pod["spec"]["securityContext"].get("fsGroup") == group


@pytest.mark.parametrize(
    ("values", "allowed"),
    [("allowPing=null", True), ("allowPing=false", False), ("pod.hostNetwork=true", False)],
)
def test_agent_pods_may_ping_unless_they_opt_out_or_use_the_hosts_network(values, allowed):
    sysctls = pod_template(values)["spec"]["securityContext"].get("sysctls", [])
    assert sysctls == [{"name": "net.ipv4.ping_group_range", "value": "0 65535"}] * allowed


def test_chart_values_can_add_fields_to_the_certificate():
    values = "enabled=true", "spec.commonName=east", "spec.privateKey.algorithm=RSA"
    found = objects(render(",".join(f"tls.certManager.{value}" for value in values)))
    spec = only("Certificate", found)["spec"]
    assert spec["commonName"] == "east"
    assert spec["privateKey"] == {"algorithm": "RSA", "rotationPolicy": "Always"}


@pytest.mark.parametrize(("port", "setting"), [("discovery", "discovery"), ("xds", "xds.listen")])
def test_a_non_loopback_client_listener_gets_a_service_and_a_network_policy_rule(port, setting):
    found = objects(render(f"networkPolicy=true,config.{setting}=[::]:9000"))
    [service] = [one["spec"] for one in found if one["metadata"]["name"] == f"replicator-{port}"]
    assert service["ports"] == [{"name": port, "port": 9000, "targetPort": port}]
    assert service["selector"]["replicator.dev/role"] == "leader"
    assert {"port": port} in only("NetworkPolicy", found)["spec"]["ingress"][0]["ports"]
    assert f"replicator-{port}" not in render(f"config.{setting}=127.0.0.1:9000")


def test_agent_pods_get_pod_ip_and_keep_egress_to_each_other_under_custom_egress_rules():
    found = objects(render("networkPolicy=true,networkPolicyEgress[0].ports[0].port=443"))
    policy = only("NetworkPolicy", found)["spec"]
    to_agents = {"to": [{"podSelector": policy["podSelector"]}]}
    ports = [{"protocol": "TCP", "port": port} for port in (7481, 7443)]
    assert policy["egress"][1:] == [{**to_agents, "ports": ports}]
    [container] = only("Deployment", found)["spec"]["template"]["spec"]["containers"]
    pod_ip = {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
    assert pod_ip in container["env"]
    node = {"name": "NODE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}
    assert container["env"].count(node) == 1


def test_the_xds_secret_is_mounted():
    pod = pod_template("xds.secretName=envoy")["spec"]
    assert {"name": "xds-tls", "secret": {"secretName": "envoy"}} in pod["volumes"]
    assert pod["containers"][0]["volumeMounts"][-1]["mountPath"] == "/etc/replicator-xds"


def test_changing_probe_settings_leaves_the_pod_template_unchanged():
    changed = objects(render("config.probes.exclude={west}"))
    assert "probes:" in only("ConfigMap", changed)["data"]["agent.yaml"]
    assert only("Deployment", changed)["spec"]["template"] == pod_template()
    assert pod_template("config.region=north") != pod_template()


def test_shadow_mode_cannot_write_a_checkpoint():
    assert "configmaps" not in render("config.target.mode=shadow,config.target.canary={shop}")


def test_the_notes_ask_for_peers_only_if_there_are_none(tmp_path: Path) -> None:
    # `helm template` omits the notes, so render them as the value of an object.
    templates = shutil.copytree(CHART, tmp_path / "chart") / "templates"
    notes = (templates / "NOTES.txt").read_text("utf-8")
    (templates / "_notes.tpl").write_text(f'{{{{ define "notes" }}}}{notes}{{{{ end }}}}')
    (templates / "notes.yaml").write_text('notes: {{ include "notes" . | toJson }}')
    command = "template", templates.parent, "--values", EXAMPLE, "-s", "templates/notes.yaml"
    with_peers = yaml.safe_load(run(*command).stdout)["notes"]
    alone = yaml.safe_load(run(*command, "--set-json", "config.peers=[]").stdout)["notes"]
    assert "\n\nOther clusters connect to this Service." in with_peers
    assert "No peers" not in with_peers
    assert "\n\nNo peers are configured." in alone
