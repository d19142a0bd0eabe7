"""Checks that conntrack shows this node's connections to Services.

kube-proxy translates them there. Cilium translates them earlier, so they appear as direct
connections, provided that it leaves masquerading to netfilter.

The health endpoint is no evidence, because Calico's eBPF mode serves it too. The rules are not
enough either: they outlive kube-proxy, and another proxy may translate a connection before them.

A proxy without a known interface goes unnoticed beside kube-proxy's rules if it translates only the
connections of pods, or if ``KUBERNETES_SERVICE_HOST`` is not a ClusterIP.
"""

import asyncio
import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address

from replicator.dataplane.node_agent import cilium, legacy_iptables, netlink, system
from replicator.dataplane.node_agent.flows import Socket, family
from replicator.dataplane.node_agent.kube_proxy import KubeProxy
from replicator.dataplane.node_agent.system import CAN_BYPASS, HostError

BYPASS = f"{CAN_BYPASS} kube-proxy's iptables or nftables rules"
BYPASS_CURE = (
    "node agents need Cilium, or kube-proxy in iptables or nftables mode; on another data plane, "
    "set nodeAgent.enabled to false in the cluster's values.yaml and give clients keepalives and a "
    "maximum connection age, and if that one was removed, delete its interface"
)
_OTHER_PROXIES = {
    "kube-ipvs0": "kube-proxy's IPVS mode",
    "kube-dummy-if": "kube-router's IPVS proxy",
    "bpfin.cali": "Calico's eBPF mode",
    "antrea-gw0": "Antrea",
    "ovn-k8s-mp0": "OVN-Kubernetes",
    "ovn0": "Kube-OVN",
}
"""By the network interface that reveals them.

A healthy kube-proxy proves nothing on such a node: by default Antrea translates the
connections of pods before kube-proxy's rules see them. kube-router without its proxy is covered.
"""
_RESTART_SECONDS = 60.0
"""kube-proxy's rules work while it restarts. After this time they count as leftovers."""
_CONNECT_SECONDS = 1.0
_NFTABLES_CHAIN = "kube-proxy", "services"
_IPTABLES_CHAIN = "filter", "KUBE-SERVICES"
"""IPVS mode has this chain only in the nat table, which is also far larger."""
_LEVELS = {socket.AF_INET: socket.IPPROTO_IP, socket.AF_INET6: socket.IPPROTO_IPV6}
_SO_ORIGINAL_DST = 80
_SOCKET_ADDRESSES = {
    socket.AF_INET: struct.Struct("!2xH4s8x"),
    socket.AF_INET6: struct.Struct("!2xH4x16s4x"),
}


def api_service(environ: Mapping[str, str]) -> Socket | None:
    """Return the address of the Service ``kubernetes``; None if the pod was given a substitute."""
    try:
        address = ip_address(environ["KUBERNETES_SERVICE_HOST"])
        port = int(environ["KUBERNETES_SERVICE_PORT"])
    except KeyError, ValueError:
        return None
    return None if address.is_loopback else (str(address), port)


class DataPlane:
    """The evidence about this node's Service proxy. Test connections go to ``service``."""

    def __init__(self, proxy: KubeProxy, service: Socket | None) -> None:
        self._proxy = proxy
        self._service = service
        self._healthy_at: float | None = None
        self._is_bypassed = False

    async def check(self) -> None:
        """Raise :class:`HostError` unless conntrack shows the connections to Services."""
        for _, name in socket.if_nameindex():
            if name in _OTHER_PROXIES:
                message = f"the interface {name} belongs to {_OTHER_PROXIES[name]}, whose {BYPASS}"
                raise HostError(message, cure=BYPASS_CURE)
        if cilium.interfaces():
            await cilium.check()
            return
        await self._check_health()
        if not await self._has_kube_proxy():
            message = f"kube-proxy's health port answers, but its rules are missing, so {BYPASS}"
            raise HostError(message, cure=BYPASS_CURE)
        if self._service:
            with suppress(OSError):  # While the API server is down, the last result stands.
                self._is_bypassed = not await _is_tracked(self._service)
        if self._is_bypassed:
            message = f"conntrack missed a test connection to the Service kubernetes, so {BYPASS}"
            raise HostError(message, cure=BYPASS_CURE)

    async def _check_health(self) -> None:
        now = asyncio.get_running_loop().time()
        if await self._proxy.is_healthy():
            self._healthy_at = now
        elif self._healthy_at is None or now - self._healthy_at > _RESTART_SECONDS:
            message = f"kube-proxy is not healthy at {self._proxy.health_url}"
            if self._healthy_at is None and not await self._has_kube_proxy():
                message += f", and has no rules, so {BYPASS}"
            cure = "check kube-proxy and its healthzBindAddress; without it, use client keepalives"
            raise HostError(message, cure=cure)

    async def _has_kube_proxy(self) -> bool:
        """Look for its rules, or ask it for its mode. The cheapest evidence comes first."""
        chains = _NFTABLES_CHAIN, _IPTABLES_CHAIN
        return (
            any(netlink.has_chain(version, *chain) for version in _LEVELS for chain in chains)
            or await self._proxy.mode() in {"iptables", "nftables"}
            or any(legacy_iptables.has_chain(version, *_IPTABLES_CHAIN) for version in _LEVELS)
        )


async def _is_tracked(service: Socket) -> bool:
    """Whether conntrack has a new connection under the address that was dialed.

    It does not if a proxy translates addresses in ``connect()``. Raises OSError without an answer.
    """
    (address, port) = service
    version = family(service[0])
    with socket.socket(version) as client:
        client.settimeout(0)
        # A reset replaces the handshake's last ACK, so the server has no connection to log.
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        async with asyncio.timeout(_CONNECT_SECONDS):
            await asyncio.get_running_loop().sock_connect(client, service)
        with suppress(OSError):
            layout = _SOCKET_ADDRESSES[version]
            original = client.getsockopt(_LEVELS[version], _SO_ORIGINAL_DST, layout.size)
            return layout.unpack(original) == (port, socket.inet_pton(version, address))
        own_port = client.getsockname()[1]
    # That lookup covers only the default conntrack zone. The entry outlasts the reset.
    entry = "--proto=tcp", f"--orig-dst={address}", f"--sport={own_port}", f"--dport={port}"
    return bool(await system.finish(await system.start("conntrack", "--dump", *entry), "conntrack"))
