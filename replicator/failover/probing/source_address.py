"""Asks the kernel whether this pod could send to an address at all.

A probe cannot tell: it fails with ``ENETUNREACH`` both in a pod without the address's IP family and
where a distant router has no route.
"""

import errno
import socket
from collections.abc import Callable
from ipaddress import IPv6Address

type CanSend = Callable[[str], bool | None]
"""Takes an IP address; returns None if the answer is unknown."""

_LACKING = {errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH}
_ANY_PORT = 9


def can_send(address: str) -> bool | None:
    """Whether the pod has a route and a source address for ``address``. No packet is sent."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            sock.connect((address, _ANY_PORT))
            source = sock.getsockname()[0]
    except OSError as error:
        return False if error.errno in _LACKING else None
    if family == socket.AF_INET:
        return True
    # The interfaces of an IPv4 pod have these too, but no router forwards them.
    own = IPv6Address(source)
    return not (own.is_link_local or own.is_loopback)
