"""Decides which ports may be probed."""

from __future__ import annotations

import re
from functools import lru_cache

from clusters.model import Port, PortSet

_NUMBERS = frozenset({22, 2222, 3306, 33060, 33062})
_PROTOCOLS = "ssh|sftp|mysql|mariadb"
_NAMES = re.compile(f"(?<![a-z])(?:{_PROTOCOLS})|(?:{_PROTOCOLS})(?![a-z])", re.IGNORECASE)
"""Matches the start or end of a word, as in ``tcp-ssh``, ``openssh`` and ``mysqlx``."""


def may_probe(port: Port) -> bool:
    """Whether a connection that sends nothing is possible and harmless on this port.

    OpenSSH and MySQL block source addresses that abort too many handshakes.
    """
    if port.protocol != "TCP" or not port.port or port.port in _NUMBERS:
        return False
    return not _NAMES.search(f"{port.name} {port.app_protocol or ''}")


@lru_cache(maxsize=1024)
def probed_numbers(ports: PortSet) -> tuple[int, ...]:
    """Return the port numbers to probe. A number with several names must pass under each."""
    tcp = [one for one in ports or () if one.protocol == "TCP"]
    skipped = {one.port for one in tcp if not may_probe(one)}
    return tuple(dict.fromkeys(one.port for one in tcp if one.port and one.port not in skipped))


@lru_cache(maxsize=1024)
def skips_port(ports: PortSet) -> bool:
    """Whether one of these ports is not probed."""
    return not all(map(may_probe, ports or ()))
