"""Fixtures for the end-to-end tests: shared control planes and agents, and unique names.

``REPLICATOR_E2E_KUBE=1.34.4`` selects another Kubernetes release, which is built on first use. A
failed test's report includes the end of every program's log and names the directory with the full
logs.
"""

import asyncio
import hashlib
import re
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio

from testbed.agents import ACCOUNT, Mesh
from testbed.kube import build, prometheus
from testbed.kube.control_plane import ControlPlane
from testbed.kube.crds import multicluster_crds
from testbed.kube.processes import tail
from testbed.objects import NAMESPACE, NODE, NODES

from .multicluster import RBAC, MulticlusterMesh, apply_crds
from .stories import Story, play_story

CLUSTERS = ("a", "b", "c")
MULTICLUSTER = {"east": True, "west": True, "north": False}
"""Clusters of the Multi-Cluster Services tests, and whether they have IPv6 beside IPv4."""
SHARED = ("multicluster_planes", "planes")
FIRST_GROUPS = (
    # The longest groups, one for each worker in CI.
    *SHARED,
    "test_consumers",
    "test_leader_faults",
    # xdist queues a group behind a worker's last two tests, however long those take. The consumer
    # tests count as one test, so the group that waits for them is a short one.
    "test_processes",
    # Long groups, which would otherwise end the run on one worker.
    "test_xds",
    "test_companions",
)
LOGS: pytest.StashKey[Path] = pytest.StashKey()

Planes = dict[str, ControlPlane]


@pytest.fixture(scope="session")
def run_folder(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Path]:
    """The directory that holds all logs of this run."""
    folder = tmp_path_factory.mktemp("e2e")
    request.config.stash[LOGS] = folder
    yield folder
    for log in folder.glob("agents*/*/logs/*.log"):
        assert b"defect_contained" not in log.read_bytes(), f"see {log}"


@pytest.fixture(scope="session")
def programs() -> build.Programs:
    """Return the Kubernetes binaries, building them if necessary."""
    version = build.selected_version()
    try:
        return build.ensure(version)
    except build.BuildError as error:
        pytest.fail(f"cannot build Kubernetes {version}: {error}", pytrace=False)


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def planes(programs: build.Programs, run_folder: Path) -> AsyncIterator[Planes]:
    """Three control planes, each with a node and the namespace ``shop``."""
    made = {
        name: ControlPlane(name, index, programs, run_folder / name)
        for index, name in enumerate(CLUSTERS)
    }
    async with AsyncExitStack() as stack:
        entering = [stack.enter_async_context(plane) for plane in made.values()]
        await asyncio.gather(*entering)
        for plane in made.values():
            await plane.admin.create(NODES, {"metadata": {"name": NODE}})
            await plane.create_namespace(NAMESPACE)
        yield made


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def agent_account(planes: Planes) -> str:
    """Create the agent's service account and RBAC in every cluster; return namespace/name."""
    await asyncio.gather(*(plane.create_from(RBAC) for plane in planes.values()))
    return "/".join(ACCOUNT)


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def running_mesh(planes: Planes, agent_account: str, run_folder: Path) -> AsyncIterator[Mesh]:
    """One agent per control plane. Tests use ``mesh`` instead."""
    assert agent_account == "/".join(ACCOUNT)
    async with Mesh(planes, run_folder / "agents") as made:
        yield made


@pytest_asyncio.fixture(loop_scope="session")
async def mesh(running_mesh: Mesh) -> Mesh:
    """Return the agents, restarting any that an earlier test stopped."""
    await running_mesh.start_all()
    return running_mesh


@pytest.fixture(scope="session")
def crds() -> tuple[Path, ...]:
    """Return the files of the Multi-Cluster Services API's CRDs."""
    try:
        return multicluster_crds()
    except build.BuildError as error:
        pytest.fail(f"cannot get the CRDs: {error}", pytrace=False)


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def multicluster_planes(
    programs: build.Programs, crds: tuple[Path, ...], run_folder: Path
) -> AsyncIterator[Planes]:
    """Three control planes with the CRDs, the agent's account and the namespace ``shop``."""
    made = {
        name: ControlPlane(name, len(CLUSTERS) + index, programs, run_folder / name, dual=dual)
        for index, (name, dual) in enumerate(MULTICLUSTER.items())
    }
    async with AsyncExitStack() as stack:
        await asyncio.gather(*(stack.enter_async_context(plane) for plane in made.values()))
        for plane in made.values():
            await plane.create_namespace(NAMESPACE)
            await plane.create_from(RBAC)
            await apply_crds(plane, crds)
        yield made


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def running_multicluster(
    multicluster_planes: Planes, run_folder: Path
) -> AsyncIterator[MulticlusterMesh]:
    """One agent per MCS control plane. Tests use ``mcs`` instead."""
    async with MulticlusterMesh(multicluster_planes, run_folder / "agents-mcs") as made:
        yield made


@pytest_asyncio.fixture(loop_scope="session")
async def mcs(running_multicluster: MulticlusterMesh) -> MulticlusterMesh:
    """Return the agents of the MCS clusters, restarting any that an earlier test stopped."""
    await running_multicluster.start_all()
    return running_multicluster


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """Name of a Service that no other test uses; readable, and short enough for a label."""
    words = re.sub(r"[^a-z0-9]+", "-", request.node.name.removeprefix("test_").lower())
    digest = hashlib.sha256(request.node.nodeid.encode()).hexdigest()[:6]
    return f"{words[:40].strip('-')}-{digest}"


@pytest.fixture(scope="session")
def promtool() -> Path:
    found = prometheus.programs()
    if found is None:
        pytest.skip("Debian's package of Prometheus cannot be fetched here")
    return found / "promtool"


@pytest.fixture
def play(promtool: Path, tmp_path: Path) -> Callable[..., Story]:
    return partial(play_story, promtool, tmp_path)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With ``--dist loadgroup``, run the users of a set of control planes on one worker.

    The other tests are grouped by file. ``FIRST_GROUPS`` start first, and then the groups with the
    longest timeout.
    """
    if not config.getoption("loadgroup", default=False):
        return
    ranks = {}
    for item in items:
        group = next((one for one in SHARED if one in item.fixturenames), item.path.stem)
        item.add_marker(pytest.mark.xdist_group(group))
        timeout = item.get_closest_marker("timeout")
        place = FIRST_GROUPS.index(group) if group in FIRST_GROUPS else len(FIRST_GROUPS)
        ranks[item] = place, -timeout.args[0] if timeout else 0
    items.sort(key=ranks.__getitem__)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the ends of all logs to the report of a failed test."""
    report = yield
    folder = item.config.stash.get(LOGS, None)
    if report.failed and folder is not None:
        # The agents come last, where a reader looks first.
        logs = sorted(folder.glob("*/logs/*.log")) + sorted(folder.glob("agents*/*/logs/*.log"))
        ends = [tail(log) for log in logs]
        report.sections.append((f"logs below {folder}", "\n".join(ends)))
    return report
