"""The simulator's frames of a newer minor version, and its signatures."""

from dataclasses import replace

import pytest

from crdt import Head
from replicator.errors import ProtocolError
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, encode
from replicator.lab.simulation.signers import KeyedSigner, KeyedVerifier
from replicator.lab.simulation.versions import newer_frames

R1 = "r1"


def test_frame_of_a_newer_version_differs_but_decodes_to_the_same_message() -> None:
    stop = m.Stop(R1)
    (frame,) = newer_frames(encode(stop))
    assert frame != encode(stop)
    assert decode(frame) == stop


def test_newer_version_sends_an_unknown_message_after_each_heartbeat() -> None:
    beat = m.Beat(1, 2, 3, bytes(8))
    frames = [decode(frame) for frame in newer_frames(encode(beat))]
    assert frames == [beat, m.Unknown(99)]


def signed(signer: KeyedSigner) -> tuple[Head, m.Record]:
    head = Head(R1, 1, None, 5, 0, 0, bytes(32), 6, 6, signer.key_id)
    record = m.Record(R1, signer.key_id, signer.chain)
    return head.signed(signer.sign(head.canonical())), record


def test_simulated_verifier_accepts_only_the_right_signature_key_and_identity() -> None:
    head, record = signed(KeyedSigner("r1"))
    KeyedVerifier().verify(head, record)
    wrong = {
        "bad_signature": (replace(head, stamp=6), record),
        "unknown_key": (replace(head, key_id=b"x"), record),
        "identity_mismatch": signed(KeyedSigner("r2")),
    }
    for code, pair in wrong.items():
        with pytest.raises(ProtocolError) as caught:
            KeyedVerifier().verify(*pair)
        assert caught.value.code == code
