"""One node without Kubernetes, in network namespaces that have no route to the machine's network.

A pod and a client outside the cluster reach the backends through the node, where DNAT rules stand
in for kube-proxy. The namespaces have no names and end with this process. Making them needs root.
"""

import ctypes
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from replicator.dataplane.node_agent.flows import Socket, family

PORT, OTHER_PORT, NODE_PORT, BACKEND_PORT = 80, 81, 30080, 8080
"""``OTHER_PORT`` belongs to another Service with the same backend."""
_NEW_NETWORK = 0x40000000
_OWN = "/proc/thread-self/ns/net"
_LIBC = ctypes.CDLL(None, use_errno=True)
_PODS, _BACKENDS, _OUTSIDE = 1, 2, 3


@dataclass(frozen=True, slots=True)
class Addresses:
    """The addresses of one IP family. The node is host 1 of each network."""

    pattern: str
    prefix: int
    nft: str

    def at(self, network: int, host: int) -> str:
        """Return the address of a host in a network."""
        return self.pattern.format(network, host)

    @property
    def service(self) -> str:
        return self.at(96, 5)

    @property
    def node(self) -> str:
        return self.at(_OUTSIDE, 1)

    @property
    def backend(self) -> str:
        return self.at(_BACKENDS, 2)

    @property
    def spare(self) -> str:
        return self.at(_BACKENDS, 3)


IPV4, IPV6 = Addresses("10.{}.0.{}", 24, "ip"), Addresses("fd00:{}::{}", 64, "ip6")


def _checked(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextmanager
def _returning() -> Iterator[None]:
    with Path(_OWN).open("rb") as before:
        try:
            yield
        finally:
            if not os.path.samestat(os.fstat(before.fileno()), Path(_OWN).stat()):
                _checked(_LIBC.setns(before.fileno(), _NEW_NETWORK))


class Namespace:
    """A network namespace, which ``stack`` releases together with its sockets."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        with _returning():
            _checked(_LIBC.unshare(_NEW_NETWORK))
            self._file = os.open(_OWN, os.O_RDONLY)
        stack.callback(os.close, self._file)
        self.path = f"/proc/{os.getpid()}/fd/{self._file}"
        self.set("ipv6/conf/default/accept_dad", 0)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread, and the programs that it starts, into the namespace."""
        with _returning():
            _checked(_LIBC.setns(self._file, _NEW_NETWORK))
            yield

    def run(self, *command: str, script: str = "") -> str:
        """Run a program and return its output."""
        with self.entered():
            done = subprocess.run(
                command, input=script, capture_output=True, text=True, check=False
            )
        if done.returncode:
            raise OSError(f"{' '.join(command)} failed: {done.stderr}")
        return done.stdout

    def ip(self, *lines: str) -> None:
        self.run("ip", "-batch", "-", script="\n".join(lines))

    def nft(self, script: str) -> None:
        self.run("nft", "--file=-", script=script + "\n")

    def set(self, setting: str, value: int) -> None:
        """Change one of the namespace's own settings under ``/proc/sys/net``."""
        with self.entered():
            Path("/proc/sys/net", setting).write_text(str(value), encoding="ascii")

    def socket(self, address: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
        """Open a socket of an address's family, with a timeout that only a failure reaches."""
        with self.entered():
            made = self._stack.enter_context(socket.socket(family(address), kind))
        made.settimeout(20)
        return made


def missing() -> str | None:
    """Return the reason why this machine cannot make a node, if it cannot."""
    for program in ("ip", "nft", "conntrack"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    try:
        with ExitStack() as stack:
            Namespace(stack).run("conntrack", "--count")
    except OSError as error:
        return f"network namespaces with conntrack are not available: {error}"
    return None


def kube_proxy_chain(ips: Addresses = IPV4) -> str:
    """Return an nft script for the chain by which a node agent recognizes kube-proxy."""
    return f"add table {ips.nft} kube-proxy; add chain {ips.nft} kube-proxy services"


class LoneNode:
    """The namespaces of a node, a pod, the backends and a client outside the cluster."""

    def __init__(
        self, stack: ExitStack, ips: Addresses, *, bridged: bool = False, masquerade: bool = False
    ) -> None:
        self.ips, self._masquerade, self._stack = ips, masquerade, stack
        self.node, self.pod, self.backends, self.outside = (Namespace(stack) for _ in range(4))
        self.node.set("ipv4/ip_forward", 1)
        self.node.set("ipv6/conf/all/forwarding", 1)
        self._link(self.pod, "pod", _PODS, bridged=bridged)
        self._link(self.backends, "backends", _BACKENDS)
        self._link(self.outside, "outside", _OUTSIDE)
        self.backends.ip(f"address add {ips.spare}/{ips.prefix} dev eth0")
        self.node.ip("link set lo up", f"route add {ips.service} via {ips.at(_OUTSIDE, 2)}")
        self.listener = self.backends.socket(ips.backend)
        self.listener.bind(("", BACKEND_PORT))
        self.listener.listen(1024)
        self.route_to(ips.backend)

    def _link(self, peer: Namespace, name: str, network: int, *, bridged: bool = False) -> None:
        gateway, prefix = self.ips.at(network, 1), self.ips.prefix
        lines = [f"link add name {name} up type veth peer name eth0 netns {peer.path}"]
        if bridged:
            lines += ["link add name cni0 up type bridge", f"link set {name} master cni0"]
        self.node.ip(*lines, f"address add {gateway}/{prefix} dev {'cni0' if bridged else name}")
        peer.ip(
            "link set eth0 up",
            f"address add {self.ips.at(network, 2)}/{prefix} dev eth0",
            f"route add default via {gateway}",
        )

    def route_to(self, backend: str) -> None:
        """Send new connections of both Services and the node port to this backend."""
        ip = self.ips.nft
        target = f"[{backend}]" if ":" in backend else backend
        ports, dnat = "meta l4proto { tcp, udp } th dport", f"dnat to {target}:{BACKEND_PORT}"
        self.node.nft(f"""
            add table {ip} proxy
            flush table {ip} proxy
            table {ip} proxy {{
              chain services {{
                {ip} daddr {self.ips.service} {ports} {{ {PORT}, {OTHER_PORT} }} {dnat}
                fib daddr type local {ports} {NODE_PORT} {dnat}
              }}
              chain pre {{ type nat hook prerouting priority -100; jump services; }}
              chain out {{ type nat hook output priority -100; jump services; }}
              chain post {{
                type nat hook postrouting priority 100
                {"ct status dnat masquerade fully-random" if self._masquerade else ""}
              }}
              chain forward {{ type filter hook forward priority 0; ct state invalid drop; }}
            }}""")

    def bypass_conntrack(self, service: str) -> None:
        """Translate a Service outside the node's conntrack table, as Calico's eBPF mode does.

        Its connect-time load balancer applies to the pod's sockets and to the node's own.
        """
        ip, backend, pod = self.ips.nft, self.ips.backend, self.ips.at(_PODS, 2)
        target = f"[{backend}]" if ":" in backend else backend
        request = f"{ip} daddr {service} tcp dport {PORT}"
        reply = f"{ip} saddr {backend} tcp sport {BACKEND_PORT}"
        self.pod.nft(f"""
            table {ip} felix {{
              chain out {{
                type nat hook output priority -100; {request} dnat to {target}:{BACKEND_PORT}
              }}
            }}""")
        self.node.nft(f"""
            table {ip} felix {{
              chain pre {{
                type filter hook prerouting priority raw
                {ip} saddr {pod} notrack accept
                {ip} daddr {pod} notrack accept
                {reply} notrack {ip} saddr set {service} tcp sport set {PORT}
              }}
              chain out {{
                type route hook output priority raw
                {request} notrack {ip} daddr set {backend} tcp dport set {BACKEND_PORT}
              }}
            }}""")

    def firewall_like_gke(self) -> None:
        """Give the node an OUTPUT chain that refuses untracked packets, as GKE's does."""
        self.node.nft("""
            table inet host {
              chain out {
                type filter hook output priority 0; policy drop
                ct state new,related,established accept
                oif lo accept
                meta l4proto ipv6-icmp accept
              }
            }""")

    def darken(self) -> None:
        """Drop every packet from and to the first backend."""
        ip, backend = self.ips.nft, self.ips.backend
        self.backends.nft(f"""
            table inet dark {{
              chain in {{ type filter hook input priority 0; {ip} daddr {backend} drop; }}
              chain out {{ type filter hook output priority 0; {ip} saddr {backend} drop; }}
            }}""")

    def connect(
        self, origin: Namespace, to: Socket, source_port: int | None = None
    ) -> tuple[socket.socket, socket.socket]:
        """Return the client's and the server's end of a new connection."""
        client = origin.socket(to[0])
        if source_port is not None:
            client.bind(("", source_port))
        client.connect(to)
        server = self._stack.enter_context(self.listener.accept()[0])
        server.settimeout(client.gettimeout())
        return client, server
