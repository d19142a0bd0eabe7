"""The requests that the node agent sends to the kernel without a program.

``conntrack --delete`` reads the whole table for each entry, also with ``--load-file``, whereas the
kernel finds an entry by its hash.
"""

import errno
import os
import socket
import struct
from collections.abc import Container, Iterator
from contextlib import suppress
from typing import NamedTuple

from replicator.dataplane.node_agent.flows import Flow, Socket, family

# From linux/netlink.h and linux/rtnetlink.h.
_ROUTE = 0
_NETFILTER = 12
_HEADER = struct.Struct("=IHHII")
_ATTRIBUTE = struct.Struct("=HH")
_REQUEST = 1
_ACKNOWLEDGE = 4
_ERROR = 2
_NESTED = 0x8000
_GET_ROUTE = 26
_ROUTE_DESTINATION = 1
_LOCAL_ROUTE = 2
_DUMP = 0x300
_DONE = 3
_DUMP_BYTES = 1 << 16
_UNICAST_ROUTE = 1
_ROUTE_INTERFACE = 4
_GATEWAY = 5
_VIA = 18
_GET_LINK = 18
_LINK_INFO = 18
_LINK_KIND = 1
_ROUTE_HEADER = struct.Struct("=BB5xB4x")
_LINK_HEADER = struct.Struct("=4xi8x")
# From linux/netfilter/nfnetlink_conntrack.h.
_GET_ENTRY = 0x101
_DELETE_ENTRY = 0x102
_ORIGINAL = 1
_REPLY = 2
_PROTOCOL_INFO = 4
_ID = 12
_ZONE = 18
_ADDRESSES = 1
_PORTS = 2
_NUMBER = 1
_SOURCE_PORT = 2
_DESTINATION_PORT = 3
_TCP_INFO = _TCP_STATE = 1
_ADDRESS_TYPES = {socket.AF_INET: (1, 2), socket.AF_INET6: (3, 4)}
_PROTOCOLS = {"TCP": socket.IPPROTO_TCP, "UDP": socket.IPPROTO_UDP}
# From linux/netfilter/nf_tables.h.
_GET_CHAIN = 0xA04
_CHAIN_TABLE = 1
_CHAIN_NAME = 3
# From linux/netfilter/nfnetlink_log.h.
_LOG_PACKET = 0x400
_LOG_CONFIG = 0x401
_PAYLOAD = 9
_COMMAND = 1
_MODE = 2
_THRESHOLD = 5
_BIND = 1
_COPY_PACKET = 2
_SO_RCVBUFFORCE = 33
_LOG_BYTES = 8 << 20
_COPIED_BYTES = 80
_MAX_READS = 50_000

HANDSHAKE = frozenset({1})
"""The conntrack state SYN_SENT."""
OPEN = frozenset({3, 4, 5})
"""The conntrack states ESTABLISHED, FIN_WAIT and CLOSE_WAIT."""


class Route(NamedTuple):
    """An entry of a routing table."""

    destination: bytes
    length: int
    """The length of the prefix in bits."""
    interface: int
    has_gateway: bool
    is_local: bool


def routes() -> Iterator[Route]:
    """Yield the unicast and local routes of all tables and both IP families."""
    for body in _dump(_GET_ROUTE, bytes(_ROUTE_HEADER.size)):
        version, length, kind = _ROUTE_HEADER.unpack_from(body)
        if version in _ADDRESS_TYPES and kind in {_UNICAST_ROUTE, _LOCAL_ROUTE}:
            fields = _attributes(body[_ROUTE_HEADER.size :])
            yield Route(
                destination=fields.get(_ROUTE_DESTINATION, b""),
                length=length,
                interface=struct.unpack("=i", fields.get(_ROUTE_INTERFACE, bytes(4)))[0],
                has_gateway=_GATEWAY in fields or _VIA in fields,
                is_local=kind == _LOCAL_ROUTE,
            )


def interface_kinds() -> dict[int, str]:
    """Return the kind of each interface by its index, such as ``veth``; empty for hardware."""
    kinds = {}
    for body in _dump(_GET_LINK, bytes(_LINK_HEADER.size)):
        info = _attributes(_attributes(body[_LINK_HEADER.size :]).get(_LINK_INFO, b""))
        kinds[_LINK_HEADER.unpack_from(body)[0]] = info.get(_LINK_KIND, b"").rstrip(b"\0").decode()
    return kinds


def is_local(address: str) -> bool:
    """Whether the kernel routes this address to the node itself, which kube-proxy also asks."""
    packed = socket.inet_pton(family(address), address)
    query = struct.pack("=BB10x", family(address), 8 * len(packed))
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _ROUTE) as link:
            route = _ask(link, _GET_ROUTE, query + _attribute(_ROUTE_DESTINATION, packed))
    except OSError:  # The address has no route.
        return False
    return route[7] == _LOCAL_ROUTE


def has_chain(version: socket.AddressFamily, table: str, chain: str) -> bool:
    """Whether nftables has a chain. ``nft list`` would also read the rules of every Service."""
    query = struct.pack("=B3x", version) + _attribute(_CHAIN_TABLE, table.encode() + b"\0")
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER) as link:
            _ask(link, _GET_CHAIN, query + _attribute(_CHAIN_NAME, chain.encode() + b"\0"))
    except OSError:
        return False
    return True


def conntrack() -> socket.socket:
    """Open a socket for :func:`delete`."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER)


def delete(link: socket.socket, flow: Flow, zone: int, states: Container[int]) -> None:
    """Delete a flow's entry, unless it has ended, has another backend or left these TCP states."""
    key = struct.pack("=B3x", family(flow.client[0]))
    key += _attribute(_ORIGINAL | _NESTED, _tuple(flow.protocol, flow.client, flow.frontend))
    if zone:
        key += _attribute(_ZONE, zone.to_bytes(2))
    try:
        entry = _attributes(_ask(link, _GET_ENTRY, key)[4:])
        reply = _tuple(flow.protocol, flow.backend, flow.source)
        state = _attributes(_attributes(entry.get(_PROTOCOL_INFO, b"")).get(_TCP_INFO, b""))
        unchanged = _TCP_STATE not in state or state[_TCP_STATE][0] in states
        if unchanged and _fields(entry[_REPLY]) == _fields(reply):
            # The ID spares an entry that has replaced this one since the first request.
            _ask(link, _DELETE_ENTRY, key + _attribute(_ID, entry[_ID]), _ACKNOWLEDGE)
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise


def packet_log(group: int) -> socket.socket:
    """Open a socket that receives, without delay, the packets that rules log to a group."""
    config = (
        struct.pack("!2xH", group)
        + _attribute(_COMMAND, bytes([_BIND]))
        + _attribute(_MODE, struct.pack("!IBx", _COPIED_BYTES, _COPY_PACKET))
        + _attribute(_THRESHOLD, struct.pack("!I", 1))
    )
    link = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER)
    try:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _LOG_BYTES)
        with suppress(PermissionError):  # A user namespace cannot exceed rmem_max.
            link.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _LOG_BYTES)
        _ask(link, _LOG_CONFIG, config, _ACKNOWLEDGE)
    except OSError:
        link.close()
        raise
    return link


def logged(link: socket.socket) -> Iterator[bytes]:
    """Yield the start of each waiting packet. Raise OSError if they come too fast to read all."""
    lost = False
    for _ in range(_MAX_READS):
        try:
            message = link.recv(8192, socket.MSG_DONTWAIT)
        except BlockingIOError:
            if lost:
                break
            return
        except OSError:  # The kernel reports no further loss until the queue has been emptied.
            lost = True
            continue
        length, kind, *_ = _HEADER.unpack_from(message)
        if kind == _LOG_PACKET:
            yield _attributes(message[_HEADER.size + 4 : length]).get(_PAYLOAD, b"")
    raise OSError(errno.ENOBUFS, os.strerror(errno.ENOBUFS))


def _ask(link: socket.socket, kind: int, body: bytes, flags: int = 0) -> bytes:
    """Return the body of the response, which the kernel has queued when ``send`` returns."""
    link.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body)
    response = link.recv(8192, socket.MSG_DONTWAIT)
    length, kind, *_ = _HEADER.unpack_from(response)
    if kind == _ERROR and (code := -struct.unpack_from("=i", response, _HEADER.size)[0]):
        raise OSError(code, os.strerror(code))
    return response[_HEADER.size : length]


def _dump(kind: int, body: bytes) -> Iterator[bytes]:
    """Yield the body of each response to a request for a whole table."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _ROUTE) as link:
        link.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | _DUMP, 0, 0) + body)
        while True:
            responses = link.recv(_DUMP_BYTES, socket.MSG_DONTWAIT)
            offset = 0
            while offset < len(responses):
                length, kind, *_ = _HEADER.unpack_from(responses, offset)
                response = responses[offset + _HEADER.size : offset + length]
                if kind in {_DONE, _ERROR}:
                    if code := -struct.unpack_from("=i", response)[0]:
                        raise OSError(code, os.strerror(code))
                    return
                yield response
                offset += length + -length % 4


def _tuple(protocol: str, source: Socket, destination: Socket) -> bytes:
    version = family(source[0])
    addresses = b"".join(
        _attribute(kind, socket.inet_pton(version, address))
        for kind, (address, _) in zip(_ADDRESS_TYPES[version], (source, destination), strict=True)
    )
    ports = (
        _attribute(_NUMBER, bytes([_PROTOCOLS[protocol]]))
        + _attribute(_SOURCE_PORT, source[1].to_bytes(2))
        + _attribute(_DESTINATION_PORT, destination[1].to_bytes(2))
    )
    return _attribute(_ADDRESSES | _NESTED, addresses) + _attribute(_PORTS | _NESTED, ports)


def _fields(encoded_tuple: bytes) -> list[dict[int, bytes]]:
    parts = _attributes(encoded_tuple)
    return [_attributes(parts[_ADDRESSES]), _attributes(parts[_PORTS])]


def _attribute(kind: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)


def _attributes(data: bytes) -> dict[int, bytes]:
    attributes = {}
    offset = 0
    while offset < len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, offset)
        attributes[kind & ~_NESTED] = data[offset + _ATTRIBUTE.size : offset + length]
        offset += length + -length % 4
    return attributes
