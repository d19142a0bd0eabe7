"""Real Helm and a real API server: only a removal that somebody intends deletes routes.

No agent runs and there is no kube-proxy, so nothing connects to the invented address.
"""

import asyncio
import subprocess

import pytest
import pytest_asyncio

from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.objects import MANAGER_LABEL, NAMESPACE, OUR_MANAGER, SLICES, endpoint
from tests.compat.releases import COMMITS, PREVIOUS

from .chart import CHART, DEPLOY, EXAMPLE, objects
from .job_node import job_node
from .multicluster import by_name

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300, func_only=True),
]
slow = pytest.mark.slow
both_helms = pytest.mark.parametrize("release", [3, 4], indirect=True)

REFUSED = "--set=peerService.type=NodePort,peerService.nodePort=1"
"""The chart accepts this port, and the API server does not."""
KEPT = "Kept all routes: the last install, upgrade or rollback did not finish"
DELETED = "Deleted 1 of the objects"


class Release:
    """A release in its own namespace, and one route in the cluster."""

    def __init__(self, plane, major, namespace):
        self.plane = plane
        self.major = major
        self.namespace = namespace

    async def run(self, program, *words, status=0, given=None):
        """Run Helm or kubectl, check its exit status, and return all its output."""
        where = f"--kubeconfig={self.plane.admin_kubeconfig}", f"--namespace={self.namespace}"
        done = await asyncio.to_thread(
            subprocess.run,
            [program, *words, *where],
            input=given,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == status, done.stdout
        return done.stdout

    async def helm(self, verb, *words, status=0):
        return await self.run(tools.helm(self.major), verb, "replicator", *words, status=status)

    async def deploy(self, verb, *options, chart=CHART, status=0):
        return await self.helm(verb, chart, f"--values={EXAMPLE}", *options, status=status)

    async def kubectl(self, *words, given=None):
        return await self.run(tools.kubectl(), *words, given=given)

    async def has_route(self):
        return bool((await self.plane.admin.get(SLICES, by_name(self.namespace)))["items"])

    async def uninstall_keeps_the_route(self):
        output = await self.helm("uninstall", "--wait")
        assert await self.has_route()
        assert KEPT in output

    async def uninstall_deletes_the_route(self):
        assert await self.has_route()
        output = await self.helm("uninstall", "--wait")
        assert not await self.has_route()
        return output


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def plane(programs, run_folder):
    more = ("job-controller",)
    made = ControlPlane("removal", 33, programs, run_folder / "removal", more_controllers=more)
    async with made, job_node(made):
        await made.create_namespace(NAMESPACE)
        yield made


@pytest_asyncio.fixture(loop_scope="session")
async def release(request, plane, name, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    await plane.create_namespace(name)
    metadata = {"name": name, "labels": {MANAGER_LABEL: OUR_MANAGER}}
    route = {"metadata": metadata, "addressType": "IPv4", "endpoints": [endpoint("10.2.0.1")]}
    await plane.admin.create(SLICES, route)
    made = Release(plane, getattr(request, "param", 4), name)
    yield made
    # A Deployment or a route would change the next test's clean-up.
    await made.kubectl("delete", "deployments", "--all")
    await plane.admin.delete(SLICES)


@pytest.fixture
def previous_chart(tmp_path):
    archive = ["git", "archive", "-o", tmp_path / "old.tar", COMMITS[PREVIOUS], "deploy/chart"]
    if subprocess.run(archive, cwd=DEPLOY.parent, check=False).returncode:
        pytest.skip("this checkout lacks the history of the previous release")
    subprocess.run(["tar", "-xf", "old.tar"], cwd=tmp_path, check=True)  # noqa: S607
    return tmp_path / "deploy" / "chart"


@slow
@pytest.mark.parametrize("release", [3, 4], indirect=True)
async def test_a_reinstall_after_a_failed_upgrade_keeps_routes_until_a_plain_uninstall(release):
    await release.deploy("install")
    await release.deploy("upgrade", REFUSED, status=1)
    await release.uninstall_keeps_the_route()
    await release.deploy("install")
    assert DELETED in await release.uninstall_deletes_the_route()


@slow
@both_helms
async def test_installs_that_fail_and_undo_themselves_keep_the_kept_routes(release):
    await release.deploy("install")
    await release.deploy("upgrade", "--set=keepOnUninstall=true")
    await release.helm("uninstall")
    undo = {3: "--atomic", 4: "--rollback-on-failure"}[release.major]
    for _ in range(2):
        assert KEPT in await release.deploy("install", undo, REFUSED, status=1)
        assert await release.has_route()
    await release.deploy("install")
    await release.uninstall_deletes_the_route()


@slow
@both_helms
async def test_a_first_install_that_times_out_keeps_routes(release):
    await release.kubectl("delete", "namespace", release.namespace)  # The chart looks into it.
    await release.deploy("install", "--create-namespace", "--wait", "--timeout=3s", status=1)
    await release.uninstall_keeps_the_route()


@slow
@both_helms
@pytest.mark.parametrize("repair", ["upgrade", "rollback"])
async def test_an_uninstall_after_a_repaired_failure_deletes_routes(release, repair):
    await release.deploy("install")
    await release.deploy("upgrade", REFUSED, status=1)
    if repair == "upgrade":
        await release.deploy("upgrade")
    else:
        await release.helm("rollback", "1")
    await release.uninstall_deletes_the_route()


@slow
@both_helms
async def test_a_failed_rollback_keeps_routes(release):
    await release.deploy("install")
    await release.deploy("upgrade")
    await release.helm("rollback", "1", "--wait", "--timeout=3s", status=1)
    await release.uninstall_keeps_the_route()


@slow
@both_helms
async def test_a_failed_upgrade_from_the_previous_release_keeps_routes(release, previous_chart):
    await release.deploy("install", chart=previous_chart)
    await release.deploy("upgrade", REFUSED, status=1)
    await release.uninstall_keeps_the_route()


@slow
@both_helms
async def test_a_rollback_to_the_previous_release_keeps_routes_until_an_uninstall(
    release, previous_chart
):
    await release.deploy("install", chart=previous_chart)
    await release.deploy("upgrade", REFUSED, status=1)
    await release.helm("rollback", "1")
    await release.uninstall_deletes_the_route()


@slow
async def test_an_upgrade_that_cannot_even_write_its_marker_keeps_routes(release, previous_chart):
    await release.deploy("install", chart=previous_chart)
    # No controller counts the usage, so this quota refuses every new ConfigMap.
    quotas = f"/api/v1/namespaces/{release.namespace}/resourcequotas"
    hard = {"configmaps": "0"}
    await release.plane.admin.create(quotas, {"metadata": {"name": "full"}, "spec": {"hard": hard}})
    await release.plane.admin.patch(f"{quotas}/full/status", {"status": {"hard": hard}})
    assert "pre-upgrade hooks failed" in await release.deploy("upgrade", status=1)
    await release.uninstall_keeps_the_route()


@slow
@both_helms
async def test_an_online_rendering_can_be_applied_again_with_another_image(release):
    online = ["--dry-run=server", "--take-ownership"]  # Helm refuses objects that kubectl made.
    if release.major == 3:
        online.append("--validate")
    for tag in ("first", "second", "second"):
        rendering = await release.deploy("template", *online, f"--set=image.tag={tag}")
        await release.kubectl("apply", "--filename=-", given=rendering)
        await release.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=90s")
    assert await release.has_route()


@slow
async def test_kustomize_accepts_the_hooks_as_flux_requires(release, tmp_path):
    rendering = await release.deploy("template", "--dry-run=server")
    assert "pre-upgrade" in rendering
    (tmp_path / "chart.yaml").write_text(rendering)
    (tmp_path / "kustomization.yaml").write_text("resources: [chart.yaml]")
    assert len(objects(await release.kubectl("kustomize", tmp_path))) == len(objects(rendering))
