"""Nothing that a key in ``tls.refused`` signed is routed."""

import shutil
from hashlib import sha256

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import clusters_in_use, follow, on_api_servers
from tests.support.slow_cases import slow_after_first


def entry_for(agents, cluster, kind):
    certificate = x509.load_pem_x509_certificate((agents.folder / cluster / "tls.crt").read_bytes())
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    digests = {"key": key, "certificate": certificate.public_bytes(Encoding.DER)}
    return sha256(digests[kind]).hexdigest()[:32] if kind in digests else cluster


async def start(agents):
    agents.deploy("fjord", pod=None)
    agents.deploy("west")
    agents.deploy("north")
    agents.deploy("fjord", "only", pod=None)
    agents.deploy("north", "only")
    await agents.settle()


async def refuse(agents, entry, journal):
    await agents.configure("fjord", tls={"refused": [entry]})
    if journal == "lost":
        shutil.rmtree(agents.folder / "fjord/state")
    await agents.settle(40)


@pytest.mark.parametrize("journal", slow_after_first(["kept", "lost"]))
@pytest.mark.parametrize("kind", ["cluster", "key", "certificate"])
@in_virtual_time
async def test_a_refused_cluster_gets_no_traffic_even_as_a_last_resort(tmp_path, kind, journal):
    async with on_api_servers(tmp_path) as agents:
        await start(agents)
        await refuse(agents, entry_for(agents, "north", kind), journal)
        assert (clusters_in_use(agents), clusters_in_use(agents, "only")) == ({"west"}, set())
        await agents.configure("fjord")
        await agents.settle(40)
        assert clusters_in_use(agents) == {"west", "north"}


@pytest.mark.slow
@in_virtual_time
async def test_a_cluster_returns_once_it_signs_with_a_new_key(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        await start(agents)
        await refuse(agents, entry_for(agents, "north", "key"), "kept")
        assert clusters_in_use(agents) == {"west"}
        agents.renew("north")
        await agents.configure("north")
        await agents.settle(40)
        assert clusters_in_use(agents) == {"west", "north"}


@pytest.mark.slow
@pytest.mark.parametrize("journal", ["kept", "lost"])
@pytest.mark.parametrize("north", ["running", "stopped"])
@in_virtual_time
async def test_refusing_a_key_after_its_renewal_moves_no_traffic(tmp_path, journal, north):
    async with on_api_servers(tmp_path) as agents:
        await start(agents)
        seen = follow(agents, lambda: (clusters_in_use(agents), clusters_in_use(agents, "only")))
        old_key = entry_for(agents, "north", "key")
        agents.renew("north")
        await agents.configure("north")
        await agents.settle(15)
        await agents.configure("fjord", tls={"refused": [old_key]})
        if north == "stopped":
            await agents.stop("north")
        if journal == "lost":
            shutil.rmtree(tmp_path / "fjord/state")
        await agents.start("fjord")
        await agents.clock.sleep(40)
        assert seen == [({"west", "north"}, {"north"})]
