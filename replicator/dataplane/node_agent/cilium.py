"""Checks that Cilium passes the connections of pods to other clusters through netfilter.

With BPF masquerading and host routing it does not, and no rule could reset them.
"""

import socket
import time
from contextlib import suppress

from replicator.dataplane.node_agent import legacy_iptables, system
from replicator.dataplane.node_agent.kube_proxy import Sync
from replicator.dataplane.node_agent.system import CAN_BYPASS, HostError

_INTERFACE = "cilium_host"
_TABLE = "nat"
_CHAIN = "CILIUM_POST_nat"
_COMMENT = "cilium masquerade non-cluster"
"""It marks the rule for the traffic that leaves the cluster."""
_FAMILIES = {socket.AF_INET: "ip", socket.AF_INET6: "ip6"}
_LAG_SECONDS = 1.0
"""Cilium applies each change of a slice as it arrives, and has no page that confirms that."""


def interfaces() -> list[int]:
    """Return the index of Cilium's interface, if Cilium runs on this node or did."""
    return [index for index, name in socket.if_nameindex() if name == _INTERFACE]


def assumed_sync() -> Sync:
    """Return what stands for the state of kube-proxy's rules where Cilium replaces it."""
    return Sync(str(time.time() // _LAG_SECONDS), _LAG_SECONDS)


async def check() -> None:
    """Raise :class:`HostError` unless Cilium masquerades with iptables."""
    for version, family in _FAMILIES.items():
        with suppress(HostError):  # iptables-legacy has the chain, or nothing does.
            listing = await system.nft(f"list chain {family} {_TABLE} {_CHAIN}")
            if "masquerade" in listing.lower():  # nft may omit comments, or print an xt target.
                return
        if legacy_iptables.has_comment(version, _TABLE, _COMMENT):
            return
    message = f"the interface {_INTERFACE} belongs to Cilium, which does not masquerade with "
    message += f"iptables here, so {CAN_BYPASS} netfilter"
    cure = "turn off Cilium's bpf.masquerade, or give clients keepalives and a maximum connection "
    cure += "age; if Cilium was removed, delete its interface"
    raise HostError(message, cure=cure)
