"""Three real etcd members with peer TLS find each other through a headless import and CoreDNS.

``tests/install/test_databases.py`` runs the whole guide on clusters with kubelets.
"""

import asyncio
import subprocess
from contextlib import AsyncExitStack

import aiohttp
import pytest

from testbed.kube.processes import Program
from testbed.objects import PODS, pod
from testbed.waiting import eventually

from .dns import resolves

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.usefixtures("coredns"),
]
SERVICE, ZONE = "etcd", "clusterset.local"
MEMBERS = {
    "member-0.fjord": "10.20.7.1",
    "member-1.fjord": "10.20.7.2",
    "member-0.mesa": "10.40.7.1",
}
PEER_SERVICE = {"clusterIP": "None", "publishNotReadyAddresses": True}


def peer_url(member):
    return f"https://{member}.{SERVICE}.shop.svc.{ZONE}:2380"


def write_certificate(folder):
    """All names are wildcards, so etcd can verify a peer's address only by a reverse lookup."""
    domains = "shop.svc.cluster.local", *(f"{c}.etcd.shop.svc.{ZONE}" for c in ("fjord", "mesa"))
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=etcd"
    names = "subjectAltName=" + ",".join(f"DNS:*.{domain}" for domain in domains)
    files = "-keyout", "tls.key", "-out", "tls.crt"
    subprocess.run(
        [*command.split(), "-addext", names, *files], cwd=folder, check=True, capture_output=True
    )


def etcd(program, folder, member, address):
    options = {
        "name": member,
        "data-dir": folder / member,
        "initial-cluster": ",".join(f"{name}={peer_url(name)}" for name in MEMBERS),
        "initial-advertise-peer-urls": peer_url(member),
        "listen-peer-urls": f"https://{address}:2380",
        "listen-client-urls": f"http://{address}:2379",
        "advertise-client-urls": f"http://{address}:2379",
        "peer-client-cert-auth": "true",
        "peer-trusted-ca-file": folder / "tls.crt",
        "peer-cert-file": folder / "tls.crt",
        "peer-key-file": folder / "tls.key",
    }
    command = [str(program), *(f"--{name}={value}" for name, value in options.items())]
    return Program(member, command, log=folder / f"{member}.log", ready=lambda: writes(address))


async def writes(address):
    timeout = aiohttp.ClientTimeout(total=3)
    try:
        async with aiohttp.ClientSession(timeout=timeout) as client:
            reply = await client.post(f"http://{address}:2379/v3/kv/put", json={"key": "aw=="})
            return reply.ok
    except aiohttp.ClientError, TimeoutError:
        return False


@pytest.mark.slow
async def test_a_member_that_is_replaced_in_a_drained_cluster_rejoins_and_keeps_the_quorum(
    programs, fjord, mesa, tmp_path
):
    await fjord.export(SERVICE, "10.20.7.1", "10.20.7.2", **PEER_SERVICE)
    await mesa.export(SERVICE, "10.40.7.1", **PEER_SERVICE)
    await resolves(SERVICE, *MEMBERS.values(), zone=ZONE)
    write_certificate(tmp_path)
    members = {name: etcd(programs.etcd, tmp_path, name, MEMBERS[name]) for name in MEMBERS}
    replacement = etcd(programs.etcd, tmp_path, "member-0.mesa", "10.40.7.2")
    async with AsyncExitStack() as stack:
        for member in (*members.values(), replacement):
            stack.push_async_callback(member.kill)
        await asyncio.gather(*(member.start() for member in members.values()))

        await fjord.decide("drain", "mesa", "--wait")
        stack.push_async_callback(fjord.decide, "undrain", "mesa")
        await members["member-0.mesa"].kill()
        await mesa.api.delete(f"{PODS}/{SERVICE}-0")
        new = pod(f"{SERVICE}-new", SERVICE)
        new["spec"] |= {"hostname": "member-0", "subdomain": SERVICE}
        await mesa.api.create(PODS, new)
        await mesa.set_pod(f"{SERVICE}-new", "10.40.7.2", ready=False)
        await resolves(f"member-0.mesa.{SERVICE}", "10.40.7.2", zone=ZONE)
        await replacement.start()

        await members["member-1.fjord"].kill()
        await eventually(lambda: writes("10.20.7.1"))
