"""A real Prometheus scrapes the agents as the chart's PodMonitor asks, and runs its rules."""

import asyncio
import json
import time
from contextlib import asynccontextmanager
from urllib.request import ProxyHandler, build_opener

import pytest

from replicator.lab.harness.child_process import ChildProcess
from testbed.install import outages
from testbed.install.clusters import NAMESPACE, RECOVERY
from testbed.install.workload import HEALTHY, SCOPE
from testbed.kube.prometheus import programs
from testbed.waiting import wait_for
from tests.e2e.chart import objects, only, render

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(1200, func_only=True)]
PORT = 19090
INTERVAL = 30


def scrape_config(monitor, targets):
    """Translate a PodMonitor as the Prometheus Operator does, which cannot run here."""
    [endpoint] = monitor["spec"]["podMetricsEndpoints"]
    return {
        "job_name": f"{NAMESPACE}/replicator",
        "honor_labels": endpoint["honorLabels"],
        "file_sd_configs": [{"files": [str(targets)]}],
        "relabel_configs": [
            {"target_label": one["targetLabel"], "replacement": one["replacement"]}
            for one in endpoint["relabelings"]
        ],
    }


def discover(cluster, monitor, targets):
    """List the pods that a PodMonitor selects. Debian's Prometheus cannot ask Kubernetes."""
    [endpoint] = monitor["spec"]["podMetricsEndpoints"]
    selector = monitor["spec"]["selector"]["matchLabels"].items()
    groups = [
        {
            "targets": [f"{pod['status']['podIP']}:{port['containerPort']}"],
            "labels": {"namespace": NAMESPACE, "pod": pod["metadata"]["name"]},
        }
        for pod in cluster.agent_pods().values()
        if selector <= pod["metadata"]["labels"].items() and "podIP" in pod["status"]
        for port in pod["spec"]["containers"][0]["ports"]
        if port["name"] == endpoint["port"]
    ]
    draft = targets.with_suffix(".new")
    draft.write_text(json.dumps(groups))
    draft.rename(targets)


@asynccontextmanager
async def prometheus_in(cluster, directory):
    """Run Prometheus on a node. Yield a function that refreshes its targets and reads its API."""
    # These clusters run no node agents, which have a PodMonitor of their own.
    values = "podMonitor.enabled=true,nodeAgent.enabled=false"
    found = objects(render(values, "--values", str(cluster.values)))
    monitor = only("PodMonitor", found)
    targets, rules, config = (directory / f"{name}.json" for name in ("targets", "rules", "config"))
    rules.write_text(json.dumps(only("PrometheusRule", found)["spec"]))
    settings = {
        "global": dict.fromkeys(("scrape_interval", "evaluation_interval"), f"{INTERVAL}s"),
        "rule_files": [str(rules)],
        "scrape_configs": [scrape_config(monitor, targets)],
    }
    config.write_text(json.dumps(settings))
    address = f"{cluster.addresses.node}:{PORT}"
    command = [
        *("ip", "netns", "exec", cluster.addresses.namespace, str(programs() / "prometheus")),
        *(f"--config.file={config}", f"--storage.tsdb.path={directory / 'data'}"),
        f"--web.listen-address={address}",
    ]

    def read(path):
        discover(cluster, monitor, targets)
        try:
            with build_opener(ProxyHandler({})).open(f"http://{address}/api/v1/{path}") as answer:
                return json.load(answer)["data"]
        except OSError:
            return {}

    process = ChildProcess(command, directory / "prometheus.log")
    try:
        yield read
    finally:
        await process.stop()


@pytest.mark.asyncio(loop_scope="session")
async def test_dark_region_pages_once_by_name_and_through_a_leader_change(
    traffic, east, north, tmp_path
):
    annotate = SCOPE, "annotate", "service/remote"
    async with prometheus_in(east, tmp_path) as read:

        def pages():
            firing = (one for one in read("alerts")["alerts"] if one["state"] == "firing")
            return [one for one in firing if one["labels"]["severity"] == "critical"]

        def leaders():
            found = read("query?query=replicator_leading==1").get("result", ())
            return [f"pod/{one['metric']['pod']}" for one in found]

        wait_for(leaders, "a scrape of the leader", 4 * INTERVAL)
        east.kubectl(*annotate, "replicator.dev/failover=north")
        try:
            traffic.settles({"remote": {"north"}})
            assert pages() == []
            with outages.dark(north):
                wait_for(pages, "a page", 6 * INTERVAL)
                [page] = pages()
                assert "remote" in {one.service for one in traffic.failures(0)}
                [former] = leaders()
                east.agents("delete", former, "--wait=false")
                settled = time.monotonic() + 6 * INTERVAL  # Longer than keep_firing_for.
                while time.monotonic() < settled:
                    assert [(one["labels"], one["activeAt"]) for one in pages()] == [
                        (page["labels"], page["activeAt"])
                    ]
                    await asyncio.sleep(3)
                assert leaders() == [east.leader()] != [former]
                assert [one["annotations"] for one in pages()] == [page["annotations"]]
        finally:
            east.kubectl(*annotate, "replicator.dev/failover-")
    assert page["annotations"]["services"] == page["labels"]["name"] == "outage/remote"
    assert page["labels"].items() >= {"namespace": NAMESPACE, "local_cluster": "east"}.items()
    assert page["labels"].keys().isdisjoint({"instance", "pod", "exported_local_cluster"})
    traffic.settles(HEALTHY, within=RECOVERY)
