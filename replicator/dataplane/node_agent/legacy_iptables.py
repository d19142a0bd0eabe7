"""Finds a chain of iptables-legacy, which nft cannot see. The image has no iptables program."""

import ctypes
import errno
import os
import socket
import struct
from pathlib import Path

# From linux/netfilter_ipv4/ip_tables.h. IPv6 has the same numbers and layouts.
_GET_INFO = 64
_GET_ENTRIES = 65
_INFO = struct.Struct("32s48xI")
_ENTRIES = struct.Struct("32sI0Q")
_CHAIN_HEAD = struct.Struct("30s30s")
"""A chain begins with the target ERROR, whose argument is the chain's name."""
_FAMILIES = {
    socket.AF_INET: (socket.IPPROTO_IP, "ip_tables_names"),
    socket.AF_INET6: (socket.IPPROTO_IPV6, "ip6_tables_names"),
}
_ATTEMPTS = 3


def has_chain(version: socket.AddressFamily, table: str, chain: str) -> bool:
    """Whether a table can be read and has a user-defined chain."""
    head = _CHAIN_HEAD.pack(b"ERROR", chain.encode()).rstrip(b"\0") + b"\0"
    return _contains(version, table, head)


def has_comment(version: socket.AddressFamily, table: str, comment: str) -> bool:
    """Whether a table can be read and has a rule whose comment includes this text."""
    return _contains(version, table, comment.encode())


def _contains(version: socket.AddressFamily, table: str, data: bytes) -> bool:
    for _ in range(_ATTEMPTS):
        try:
            return data in _entries(version, table.encode())
        except OSError as error:
            if error.errno != errno.EAGAIN:  # EAGAIN: the table changed between the two requests.
                break
    return False


def _entries(version: socket.AddressFamily, table: bytes) -> bytes:
    level, names = _FAMILIES[version]
    if table not in Path("/proc/thread-self/net", names).read_bytes().split():
        return b""  # A request would create the table.
    with socket.socket(version, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        _, size = _INFO.unpack(_ask(raw, level, _GET_INFO, _INFO.pack(table, 0)))
        return _ask(raw, level, _GET_ENTRIES, _ENTRIES.pack(table, size) + bytes(size))


def _ask(raw: socket.socket, level: int, option: int, request: bytes) -> bytes:
    """Call getsockopt with a filled buffer, which Python's own method cannot."""
    buffer = ctypes.create_string_buffer(request, len(request))
    size = ctypes.c_uint(len(request))
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.getsockopt(raw.fileno(), level, option, buffer, ctypes.byref(size)):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return buffer.raw
