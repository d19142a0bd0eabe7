"""A real agent whose API server's host dies silently, in a private network namespace.

The agent reaches its API server through a NAT rule, as it does through the `kubernetes` Service.
Each connection carries the mark of a replica, and nftables drops the packets of the dead one.
"""

import asyncio
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from bench.kube_pair import SOURCE, TARGET, Pair
from testbed.objects import SERVICES, SLICES, SOURCE_LABEL, change, offer, readiness, service

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]

INSIDE = "REPLICATOR_TEST_DEAD_CONNECTIONS"
UNSHARE = ["unshare", *(["--map-root-user"] if os.geteuid() else []), "--net"]
FRONT_PORT = 6443
LOCAL, REMOTE = "10.3.0.1", "10.2.0.1"


def nft(script):
    subprocess.run(["nft", "-f", "-"], input=script, text=True, check=True)  # noqa: S607


def route(pair, *, new, dead):
    """Give new connections the mark `new`, and drop the packets of the marks up to `dead`."""
    port = urlsplit(pair.planes[TARGET].server).port
    nft(f"""
        table ip api
        flush table ip api
        table ip api {{
            chain front {{
                type nat hook output priority -100
                tcp dport {FRONT_PORT} ct mark set {new} redirect to :{port}
            }}
            chain drops {{
                type filter hook input priority 0
                ct mark != 0 ct mark <= {dead} drop
            }}
        }}
    """)


async def imported(pair, expected):
    await pair.planes[TARGET].admin.wait_for(
        SLICES,
        lambda found: readiness(found).get(REMOTE, False) == expected,
        what=f"the readiness of the remote endpoint is {expected}",
        query={"labelSelector": SOURCE_LABEL},
        seconds=120,
    )


def connect_through_front(pair):
    route(pair, new=1, dead=0)
    config = yaml.safe_load((pair.folder / "agents" / TARGET / "agent.yaml").read_text())
    kubeconfig = Path(config["source"]["kubeconfig"])
    front = f"https://127.0.0.1:{FRONT_PORT}"
    kubeconfig.write_text(kubeconfig.read_text().replace(pair.planes[TARGET].server, front))


async def fail_over_without_a_replica(folder):
    async with Pair(folder) as pair:
        admin = pair.planes[TARGET].admin
        await pair.agents[TARGET].stop()
        connect_through_front(pair)
        await pair.agents[TARGET].start()
        await admin.create(SERVICES, service("cart", affinity="local"))
        await offer(admin, "cart", {LOCAL: False})
        await offer(pair.planes[SOURCE].admin, "cart", {REMOTE: True}, joins=False)
        await imported(pair, expected=True)
        # In the second round, every third new connection still goes to the dead replica.
        for dead, new in ((1, "2"), (2, "numgen inc mod 3 map { 0: 2, 1: 3, 2: 3 }")):
            await change(admin, "cart", {LOCAL: True})
            await imported(pair, expected=False)  # This write leaves a connection in the pool.
            route(pair, new=new, dead=dead)
            began = time.monotonic()
            await change(admin, "cart", {LOCAL: False})
            await imported(pair, expected=True)
            print(f"failover after {time.monotonic() - began:.1f} s")  # noqa: T201
        return await pair.metrics(TARGET)


def test_failover_writes_avoid_connections_to_a_silently_dead_api_server(
    programs, tmp_path, request
):
    if os.environ.get(INSIDE):
        metrics = asyncio.run(fail_over_without_a_replica(tmp_path))
        assert metrics['replicator_watch_errors_total{reason="broken_stream"}'] >= 2
        assert metrics['replicator_watch_relists_total{reason="gone"}'] == 0
        # No slice write used a dead connection. An Event may be in flight when the host dies.
        assert metrics.get('replicator_materialize_errors_total{reason="api_unreachable"}', 0) == 0
        return
    has_tools = all(shutil.which(tool) for tool in ("unshare", "ip", "nft"))
    if not has_tools or subprocess.run([*UNSHARE, "nft", "list", "tables"], check=False).returncode:
        pytest.skip("network namespaces with nftables are not available")
    node = f"{__file__}::{request.node.name}"
    inner = [sys.executable, "-m", "pytest", "-qs", f"--basetemp={tmp_path / 'run'}", node]
    environment = {k: v for k, v in os.environ.items() if not k.lower().endswith("_proxy")}
    command = [*UNSHARE, "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *inner]
    assert subprocess.run(command, env=environment | {INSIDE: "1"}, check=False).returncode == 0
