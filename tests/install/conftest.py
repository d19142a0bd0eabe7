"""The clusters and workloads that the installation tests share."""

from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import pytest
import pytest_asyncio

from testbed.install import node_agents, scenarios, workload
from testbed.install.clusters import AGENTS, Cluster, in_parallel
from testbed.install.setups import SETUPS, OtherSetupError, kept_or_installed
from testbed.install.shop import deploy_shop, wait_for_shop
from testbed.install.stock import servers
from testbed.install.traffic import Traffic, sending
from testbed.kube.build import BuildError

from .figures import Stopwatch

Installed = dict[str, Cluster]
ADDED = {"stock", "with_node_agents"}
"""The fixtures that change the clusters for all later tests. The second includes the first."""
PLAIN = "", 0


def needs(item: pytest.Item) -> tuple[str, int]:
    """Return a test's setup, unless it is the default, and how many of ``ADDED`` it uses."""
    if item.path.parent.name != "install":
        return PLAIN
    setup = item.callspec.params.get("regions", "") if hasattr(item, "callspec") else ""
    return setup, len(ADDED.intersection(item.fixturenames))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Iterator[None]:
    """Order the tests so that each setup, and each fixture in ``ADDED``, is built once.

    With ``--dist loadgroup``, the plain clusters have a worker of their own.
    """
    for item in items:
        if item.path.parent.name == "install":
            item.add_marker(pytest.mark.xdist_group("plain" if needs(item) == PLAIN else "other"))
    yield
    items.sort(key=needs)


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def regions(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> AsyncIterator[Installed]:
    """Clusters with ready agents. An indirect parameter names another of ``SETUPS``."""
    setup = SETUPS[getattr(request, "param", "routed")]
    try:
        async with kept_or_installed(tmp_path_factory.mktemp("install"), setup) as made:
            yield made
    except OtherSetupError as error:
        pytest.skip(str(error))


@pytest.fixture(autouse=True)
def _no_contained_errors_in_pods(request: pytest.FixtureRequest) -> Iterator[None]:
    found = request.getfixturevalue("regions") if "regions" in request.fixturenames else {}
    yield
    for cluster in found.values():
        with suppress(BuildError):  # A pod that is starting or ending has no log.
            assert "defect_contained" not in cluster.agents("logs", AGENTS, "--tail=-1")


@pytest.fixture
def clusters(regions: Installed) -> Iterator[Installed]:
    """The clusters with the shop workload, which other tests also need to find healthy."""

    def restore() -> None:
        for step in (deploy_shop, wait_for_shop, Cluster.agree):
            in_parallel(step, regions.values())

    restore()
    yield regions
    restore()


@pytest.fixture(scope="session")
def deployed(regions: Installed) -> Installed:
    """The clusters with the workload of the outage tests."""
    in_parallel(workload.deploy, regions.values())
    return regions


@pytest.fixture
def east(deployed: Installed) -> Cluster:
    return deployed["east"]


@pytest.fixture
def west(deployed: Installed) -> Cluster:
    return deployed["west"]


@pytest.fixture
def north(deployed: Installed) -> Cluster:
    return deployed["north"]


@pytest.fixture
def traffic(east: Cluster, west: Cluster, north: Cluster) -> Iterator[Traffic]:
    """A client in east whose requests reach all three clusters and every remote zone."""
    with sending(east, workload.HEALTHY) as client:
        scenarios.restore(client, workload.HEALTHY | workload.remote_nodes(west, north), east)
        yield client


@pytest.fixture
def recovered(east: Cluster, deployed: Installed) -> None:
    """End the recovery delay of an earlier test's outage, during which a drain strands clients."""
    scenarios.restore_all_zones(east, deployed.values())


@pytest.fixture
def measured(east: Cluster, record_property) -> Stopwatch:
    return Stopwatch(east, record_property)


@pytest.fixture(scope="session")
def stock(deployed: Installed) -> Iterator[Installed]:
    """The clusters with the pods of the stock clients and their servers."""
    with servers.deployed(deployed.values()):
        yield deployed


@pytest.fixture(scope="session")
def with_node_agents(stock: Installed) -> Iterator[Installed]:
    """The same, with node agents in every cluster."""
    with node_agents.switched(stock.values(), on=True):
        yield stock
