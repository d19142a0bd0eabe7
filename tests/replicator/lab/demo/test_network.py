import asyncio

import pytest

from clusters.runtime.clock import SystemClock
from replicator.failover.probing.reachability import Result
from replicator.lab.demo.network import Network, Pod, ProbeDialer
from replicator.lab.demo.workload import proxied, slice_of

EAST, WEST = "us-east-1", "us-west-2"


@pytest.mark.parametrize(
    ("address", "cut", "expected"),
    [
        ("192.0.2.1", [], Result.ACCEPTED),
        ("192.0.2.1", [f"{WEST}b"], Result.ACCEPTED),
        ("192.0.2.1", [f"{WEST}a"], Result.TIMEOUT),
        ("192.0.2.1", [WEST], Result.TIMEOUT),
        ("192.0.2.1", [EAST], Result.TIMEOUT),
        ("192.0.2.2", [], Result.REFUSED),
        ("192.0.2.3", [], Result.NO_ROUTE),
    ],
)
async def test_probe_dials_only_the_loopback_port_of_a_running_connected_pod(
    address, cut, expected, tmp_path, monkeypatch
):
    dialed = []

    async def dial_tcp(host, port, _):
        dialed.append((host, port))
        return await asyncio.sleep(0, (Result.ACCEPTED, 0.0))

    monkeypatch.setattr("replicator.lab.demo.network.dial_tcp", dial_tcp)
    pods = [Pod("cart", WEST, f"{WEST}a", f"192.0.2.{n}", p) for n, p in ((1, 4001), (2, None))]
    network = Network(wan=False, pods={pod.address: pod for pod in pods}, cut=cut)
    network.save(tmp_path / "network.json")
    dialer = ProbeDialer(tmp_path / "network.json", EAST, SystemClock())
    assert (await dialer.dial(address, 8080, 0.0))[0] is expected
    assert dialed == ([("127.0.0.1", 4001)] if expected is Result.ACCEPTED else [])


def test_client_uses_fallback_endpoints_only_while_none_is_ready():
    local = Pod("cart", EAST, "a", "192.0.2.1")
    remote = slice_of("cart", [Pod("cart", WEST, "a", f"192.0.2.{n}", ready=False) for n in (2, 3)])
    remote["endpoints"][0]["conditions"] |= {"serving": True, "terminating": True}
    other = slice_of("search", [Pod("search", EAST, "a", "192.0.2.4")])
    assert proxied([slice_of("cart", [local]), remote, other], "cart") == ["192.0.2.1"]
    local.ready = False
    assert proxied([slice_of("cart", [local]), remote, other], "cart") == ["192.0.2.2"]
