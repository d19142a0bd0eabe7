"""Decides which ports may be probed.

If only a remote cluster's Service has ``replicator.dev/probe: "false"``, a new agent pod may probe
the service until it has received that cluster's state.

Probes cannot test a skipped or UDP port, so the leader assumes that it works. A service with such a
port never gets a verdict as a whole. One of its pods is set aside if it times out on the probed
ports, but not if it refuses them, because it may still serve the skipped one.
"""

from functools import lru_cache

from clusters.model import Port, PortSet
from clusters.skipped_ports import blocks_probers


def may_probe(port: Port) -> bool:
    """Whether a probe, a TCP connect that sends no data, is possible and harmless on this port."""
    return port.protocol == "TCP" and bool(port.port) and not blocks_probers(port)


@lru_cache(maxsize=1024)
def probed_numbers(ports: PortSet) -> tuple[int, ...]:
    """Return the TCP port numbers of an endpoint that are safe to probe.

    A number that is listed under several names is left out if any of those entries is unsafe.
    """
    tcp = [port for port in ports or () if port.protocol == "TCP"]
    skipped = {port.port for port in tcp if not may_probe(port)}
    return tuple(dict.fromkeys(port.port for port in tcp if port.port and port.port not in skipped))


@lru_cache(maxsize=1024)
def skips_port(ports: PortSet) -> bool:
    """Whether an endpoint has a port that probes cannot test, such as a UDP port."""
    return not all(map(may_probe, ports or ()))
