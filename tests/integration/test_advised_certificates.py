"""Runs the ``pki`` commands that ``doctor`` prints, and installs their files in running agents."""

import shutil
from datetime import timedelta
from itertools import product

import pytest
from cryptography import x509

from replicator.gossip.transport.certificate_authority import (
    create_ca,
    issue_operator,
    load_authority,
    save_authority,
    save_pair,
)
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.advised_clusterset import advice, advised_clusterset, commands_in, routes
from tests.integration.diagnoses import first_entries
from tests.replicator.cli.command import run
from tests.support import certificates

pytestmark = pytest.mark.slow


def credentials(folder):
    return {path: path.read_bytes() for end in ("crt", "key") for path in folder.glob(f"*/*.{end}")}


def issue_as_advised(capsys, cure, folder, in_use, **placeholders):
    """Issue into a new directory, after checking that no directory loses a key or a CA."""
    before = credentials(folder)
    for name, status in ((in_use, 2), ("new", 0)):
        [words] = commands_in(cure, "pki", DIR=folder / name, CA=folder / "ca", **placeholders)
        done = run(capsys, *words)
        assert done.status == status, done
        assert credentials(folder).items() >= before.items()
    return folder / "new"


@pytest.mark.parametrize("names", [("fjord", "mesa"), ("fjord", "mesa", "tundra")])
async def test_the_advised_certificate_joins_a_cluster_with_another_ca(mesh, capsys, names):
    save_authority(mesh.authority, mesh.folder / "ca")
    other = create_ca("prod", certificates.now() - timedelta(2))
    mesh.reissue("mesa", other, days_from_now=-1)
    pods = {name: f"10.{number}.0.1" for number, name in enumerate(names, 1)}
    for name, address in pods.items():
        mesh.export(name, address)
    await mesh.settle()
    assert "mesa" not in mesh.written("fjord")
    cure = (await first_entries(mesh))[0]["cure"]
    new = issue_as_advised(capsys, cure, mesh.folder, "mesa", ID="mesa", HOST=mesh.host)
    shutil.copytree(new, mesh.folder / "mesa", dirs_exist_ok=True)
    await mesh.wait_linked()
    for name, address in pods.items():
        await mesh.wait_replicated(name, address)


@in_virtual_time
async def test_a_drain_repeated_with_the_advised_certificate_outlasts_the_old_one(
    tmp_path_factory, capsys, monkeypatch
):
    folder = tmp_path_factory.mktemp("a")
    async with advised_clusterset(folder, capsys, monkeypatch) as agents:
        ending = issue_operator(agents.authority, "kim", agents.now, 1)
        save_pair(ending, agents.authority, folder / "old")
        await agents.settle()
        before = routes(agents)
        await agents.command("drain", "mesa", "--operator", folder / "old")
        await agents.settle()
        drained, [row] = routes(agents), await advice(agents, "decisions_end")
        new = issue_as_advised(capsys, row["cure"], folder, "old", NAME="kim")
        await agents.command("drain", "mesa", "--operator", new)
        for clock in agents.clocks.values():
            clock.began_ns += 3 * 86400 * 10**9
        await agents.settle(20)
        assert routes(agents) == drained < before
        assert await advice(agents, "decisions_end") == []


async def cures(mesh, name):
    return " ".join(row["cure"] for row in (await mesh.document("doctor", at=name))["items"])


@pytest.mark.parametrize("names", [("fjord", "mesa")])
async def test_the_advised_ca_replaces_an_expiring_one_without_a_failed_link(mesh, capsys, names):
    dates = {"start": certificates.soon(-2400), "end": certificates.soon(24)}
    old = certificates.changed_authority(mesh.authority, **dates)
    save_authority(old, mesh.folder / "ca")
    for name in names:
        mesh.trust(name, old)
    await mesh.settle()
    cure = await cures(mesh, "fjord")
    for name in names:
        mesh.trust(name, old, mesh.authority)  # The same key, with a later end.
    assert "pki" not in await cures(mesh, "fjord")
    folder = issue_as_advised(capsys, cure, mesh.folder, "ca", NAME="prod")
    new = load_authority(folder, certificates.now(), None)
    steps = (mesh.trust, old, new), (mesh.reissue, new, old), (mesh.trust, new)
    for number, ((step, *authorities), name) in enumerate(product(steps, names), 1):
        await mesh.stop(name)  # An open link would hide a failing handshake.
        step(name, *authorities)
        await mesh.start(name)
        mesh.export(name, f"10.{number}.0.1")
        await mesh.wait_replicated(name, f"10.{number}.0.1")
    assert "pki" not in await cures(mesh, "fjord")


@pytest.mark.parametrize("names", [("fjord", "mesa")])
async def test_the_advised_check_names_the_defect_of_a_rejected_certificate(mesh, capsys, names):
    await mesh.start("mesa")
    pair = certificates.pair(mesh.authority, "mesa")
    pair = certificates.changed(pair, mesh.authority, without=[x509.AuthorityKeyIdentifier])
    bad = certificates.write(mesh.folder / "bad", pair, [mesh.authority.certificate])
    # An agent would refuse to load this certificate.
    for context in (mesh.tls["mesa"].state.server, mesh.tls["mesa"].state.client):
        context.load_cert_chain(bad, bad.with_suffix(".key"))
    await mesh.settle()
    cure, before = await cures(mesh, "fjord"), credentials(mesh.folder)
    for file, status in ((bad, 1), (mesh.folder / "fjord/tls.crt", 0)):
        [words] = commands_in(cure, "pki check", FILE=file)
        done = run(capsys, *words)
        assert (done.status, "Authority Key Identifier" in done.out) == (status, file == bad)
    assert credentials(mesh.folder) == before
