"""Builds and parses the headers of TCP packets. No packet that is built here has a payload."""

import socket
import struct
from collections.abc import Iterable
from typing import NamedTuple

from replicator.dataplane.node_agent.flows import Flow, Socket, family

SYN = 0x02
RST = 0x04
ACK = 0x10
SEQUENCES = 1 << 32
_IPV4 = 4
_TTL = 64
_TCP_BYTES = 20
_IPV6_BYTES = 40
_TCP = struct.Struct("!HHIIBBH")
_STALE = 2
"""A keepalive acknowledges this much less than the client did.

A firewall that rejects it takes the sequence number of its reset from there, so the client ignores
the reset. A half-closed client would accept a difference of one.
"""


class Segment(NamedTuple):
    """The header of a TCP packet."""

    sender: Socket
    receiver: Socket
    flags: int
    seq: int = 1
    ack: int = 0
    window: int = 0


def client_prompt(flow: Flow) -> Segment:
    """Return an unexpected SYN, which the client answers with an ACK."""
    return Segment(flow.backend, flow.source, SYN | ACK)


def server_prompt(flow: Flow) -> Segment:
    """Return the same for the server. A firewall may end the connection when it sees this one."""
    return Segment(flow.source, flow.backend, SYN)


def blind_acks(flow: Flow) -> list[Segment]:
    """Return prompts for the server that cannot replace a conntrack entry, as a SYN can.

    In one of them both numbers lie before the connection's, so conntrack passes it as late.
    """
    halves = 1, 1 + SEQUENCES // 2
    return [Segment(flow.source, flow.backend, ACK, seq, ack) for seq in halves for ack in halves]


def keepalives(flow: Flow, client: Segment, offsets: Iterable[int]) -> list[Segment]:
    """Return ACKs that lie before a packet of the client, which the server answers as old."""
    ack = (client.ack - _STALE) % SEQUENCES
    numbers = ((client.seq - offset) % SEQUENCES for offset in offsets)
    return [Segment(flow.source, flow.backend, ACK, seq, ack, client.window) for seq in numbers]


def encode(segment: Segment) -> bytes:
    """Return the IP packet."""
    sender, receiver, flags, seq, ack, window = segment
    version = family(sender[0])
    tcp = socket.IPPROTO_TCP
    addresses = socket.inet_pton(version, sender[0]) + socket.inet_pton(version, receiver[0])
    start = _TCP.pack(sender[1], receiver[1], seq, ack, 5 << 4, flags, window)
    summed = addresses + struct.pack("!HH", tcp, _TCP_BYTES) + start
    header = start + struct.pack("!HH", -int.from_bytes(summed) % 0xFFFF, 0)
    if version == socket.AF_INET:  # The kernel fills in the length and the header's checksum.
        return struct.pack("!BBHHHBBH", 0x45, 0, 0, 0, 0, _TTL, tcp, 0) + addresses + header
    return struct.pack("!IHBB", 6 << 28, _TCP_BYTES, tcp, _TTL) + addresses + header


def decode(packet: bytes) -> Segment | None:
    """Parse the start of an IP packet; None unless a TCP header follows the IP header."""
    try:
        if packet[0] >> 4 == _IPV4:
            version = socket.AF_INET
            protocol = packet[9]
            start = 4 * (packet[0] & 0xF)
            addresses = packet[12:16], packet[16:20]
        else:
            version = socket.AF_INET6
            protocol = packet[6]
            start = _IPV6_BYTES
            addresses = packet[8:24], packet[24:40]
        from_port, to_port, seq, ack, _, flags, window = _TCP.unpack_from(packet, start)
        sender, receiver = (socket.inet_ntop(version, address) for address in addresses)
    except IndexError, ValueError, struct.error:
        return None
    if protocol != socket.IPPROTO_TCP:
        return None
    return Segment((sender, from_port), (receiver, to_port), flags, seq, ack, window)
