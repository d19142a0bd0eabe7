"""The evacuation guide's conversion keeps the local endpoints of a Service in each IP family."""

import re
from pathlib import Path

import pytest

from testbed.world.kubernetes import NAMESPACE
from tests.integration.dual_stack_clusterset import in_modelled_time
from tests.support.slow_cases import slow_after_first

GUIDE = (Path(__file__).parents[2] / "docs/guides/evacuation.md").read_text("utf-8")


def copied_fields():
    """Return the fields that the first step copies to the backend Service."""
    [sentence] = re.findall(r"1\. Create the backend Service with the same ([^.]+)\.", GUIDE)
    return ["selector", "ports", *re.findall(r"`(\w+)`", sentence)]


def convert(store, service):
    backend = {field: service["spec"][field] for field in copied_fields()}
    metadata = {"namespace": NAMESPACE, "name": "web-local"}
    store.put({"kind": "Service", "metadata": metadata, "spec": backend})
    service["metadata"]["annotations"]["replicator.dev/backend"] = "web-local"
    del service["spec"]["selector"]
    store.put(service)


@pytest.mark.parametrize("names", slow_after_first(["IPv4,IPv6", "IPv6,IPv4", "IPv6", "IPv4"]))
@in_modelled_time
async def test_a_converted_service_keeps_its_local_endpoints_in_each_family(dual_stack, names):
    families = names.split(",")
    async with dual_stack({"web": "ab/ab/"}) as world:
        world.set_families("east", "web", *families)
        await world.start(5)
        convert(world.east.store, world.service("web"))
        await world.sleep(20)
        for family in families:
            local = {pod.addresses[family] for pod in world.east.pods}
            assert world.addresses("web", family) == local
        assert (await world.command("doctor")).status == 0
