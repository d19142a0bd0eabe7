"""Runs a test on a modelled clusterset of any size."""

import inspect
import re
from functools import wraps
from pathlib import Path

import yaml
from prometheus_client.parser import text_string_to_metric_families
from structlog.testing import capture_logs

from testbed.world.clusterset import HOME, Layout, play
from testbed.world.kubernetes import NAMESPACE
from tests.replicator.cli.command import run

ROOT = Path(__file__).parents[2]
_THRESHOLD = re.compile(
    r"(?:max without \(instance, pod\) \()?(\w+)(?:\{(.*)\})?\)? (==|>=?) ([\d.]+)"
)


def on_clusters(number, **layout):
    """Give an asynchronous test a ``Clusterset`` as its first argument."""

    def decorate(story):
        @wraps(story)
        def test(tmp_path, **arguments):
            play(lambda world: story(world, **arguments), tmp_path, Layout(number, **layout))

        first, *others = inspect.signature(story).parameters.values()
        test.__signature__ = inspect.Signature([first.replace(name="tmp_path"), *others])
        del test.__wrapped__
        return test

    return decorate


async def command(world, capsys, *arguments, at=HOME):
    """Run ``replicator ARGUMENTS`` against the agent of ``at``."""
    with capture_logs():  # The agents would log to the command's standard output.
        return await world.operate(lambda agent: run(capsys, *arguments, "--agent", agent), at)


def firing(world, cluster):
    """Yield the name and labels of each service alert, and of each simple threshold."""
    families = text_string_to_metric_families(world[cluster].views.metrics().decode())
    samples = [sample for family in families for sample in family.samples]
    [group] = yaml.safe_load((ROOT / "deploy/chart/files/alerts.yaml").read_text())["groups"]
    for one in samples:
        if one.name == "replicator_service_state":
            yield "a service alert", one.labels
    for rule in group["rules"]:
        if found := _THRESHOLD.fullmatch(rule["expr"]):
            name, selector, operator, limit = found.groups()
            wanted = set(re.findall(r'(\w+)="(\w+)"', selector or ""))
            for one in samples:
                sign = "=" if one.value == float(limit) else "<>"[one.value > float(limit)]
                if one.name == name and sign in operator and wanted <= one.labels.items():
                    yield rule["alert"], one.labels


async def states(world):
    families = text_string_to_metric_families((await world[HOME].views.scrape()).decode())
    [gauge] = (one for one in families if one.name == "replicator_service_state")
    return {(one.labels["state"], one.labels["name"]): one.value for one in gauge.samples}


def declare_admin_port(world, cluster, target="admin"):
    """Add a port to cart. The pods have it only if its target is a number."""
    service = world.stores[cluster].get("Service", NAMESPACE, "cart")
    ports = [*service["spec"]["ports"], {"name": "admin", "port": 81, "targetPort": target}]
    world.stores[cluster].put(service | {"spec": service["spec"] | {"ports": ports}})
    world.scale(cluster, "cart", len(world.pods[cluster, "cart"]))
