"""Reads the signed heads of release 0.1, which have a shard number after the cluster name."""

from dataclasses import fields

from crdt import Head
from replicator.gossip.protocol.codec import decode_head, pack_plain, unpack_plain


class LegacyHead(Head):
    """A head whose signature also covers the shard number, which was always 0."""

    __slots__ = ()

    def fields(self) -> list[object]:
        """Return the signed fields in the order that release 0.1 used."""
        origin, *rest = super().fields()
        return [origin, 0, *rest]


def decode_stored_head(data: bytes) -> Head:
    """Decode a head of either format from a journal or a snapshot; raises ``ProtocolError``."""
    match unpack_plain(data):
        # In the current format the third field is the base, which is a list or nil.
        case [origin, 0, int(epoch), *rest]:
            head = decode_head(pack_plain([origin, epoch, *rest]))
            return LegacyHead(*(getattr(head, field.name) for field in fields(head)))
        case _:
            return decode_head(data)
