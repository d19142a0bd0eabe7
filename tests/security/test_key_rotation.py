"""T7: a superseded, expired or revoked key cannot change replicated state or decisions."""

import time
from dataclasses import replace
from functools import partial
from itertools import combinations

import pytest
from cryptography.hazmat.primitives.asymmetric.utils import (
    decode_dss_signature,
    encode_dss_signature,
)
from hypothesis import given, settings
from hypothesis import strategies as st

from crdt import Head, Version
from replicator.errors import ProtocolError, RefusedError
from replicator.gossip.origins.decisions import DRAIN, DRAINED, UNDRAINED, WEIGHT, Subject
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.revocation import Refused, fingerprint
from replicator.gossip.protocol.signatures import (
    CertificateSigner,
    Span,
    TrustStore,
    der,
    key_id_of,
)
from testbed.signers import FakeVerifier
from tests.support.certificates import authority, changed, pair, soon
from tests.support.decisions import decision, submit_decision
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

TOP = 2**63 - 1
ORDER_OF_P256 = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
DRAINED_MESA = (DRAIN, Subject("mesa"))


def after_key_rotation(old: str = "1", new: str = "2") -> tuple[ReplicaMesh, ScriptedOrigin]:
    """Let fjord commit heads signed with mesa's old and then its new key, and disconnect mesa."""
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish()
    mesa, author = ScriptedPeer(mesh["fjord"], "mesa"), ScriptedOrigin(mesh, "mesa", key=old)
    mesa.hello()
    author.publish("10.40.1.4")
    mesa.serve(author)
    author.signer = author.own.signer = type(author.signer)("mesa", new)
    author.own.reissue(author.wall_ns)
    mesa.serve(author)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    mesa.disconnect()
    return mesh, author


def test_head_signed_with_a_superseded_key_is_rejected_with_a_fix() -> None:
    mesh, _ = after_key_rotation()
    late, mesa = ScriptedOrigin(mesh, "mesa", epoch=2), ScriptedPeer(mesh["fjord"], "mesa")
    late.publish("10.40.1.5")
    mesa.hello()
    mesa.serve(late)
    (refusal,) = [one for one in mesa.received() if isinstance(one, m.Reject)]
    assert refusal.code == "key_succeeded"
    assert "; give all agents of that cluster the same" in refusal.detail


@pytest.mark.covers("P56", "T7", "PM9")
@settings(max_examples=40, deadline=None)
@given(
    st.sampled_from(["key_succeeded", "certificate_ended", "key_refused"]),
    st.integers(1, TOP),
    st.integers(0, TOP),
    st.sets(st.sampled_from(["restarted", "relayed"])),
)
def test_superseded_expired_or_revoked_key_cannot_change_replicated_endpoints(
    why: str, epoch: int, issued_at: int, how: set[str]
) -> None:
    mesh, _ = after_key_rotation() if why == "key_succeeded" else after_key_rotation("1", "1")
    if why != "key_succeeded":
        mesh["fjord"].verifier.outlived["mesa/1"] = why
    if "restarted" in how:
        mesh["fjord"].save()
        mesh.crash("fjord")
    thief = ScriptedOrigin(mesh, "mesa", epoch=epoch)
    thief.publish("10.66.6.6")
    forged = thief.signed(replace(thief.head, issued_at=issued_at))
    liar = ScriptedPeer(mesh["fjord"], "tundra" if "relayed" in how else "mesa")
    liar.hello()
    liar.send(m.Heads((thief.advert,)), thief.record, replace(thief.transfer(), head=forged))
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]


def test_origin_with_an_expired_certificate_is_rejected_until_renewed() -> None:
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish()
    relay, author = ScriptedPeer(mesh["fjord"], "tundra"), ScriptedOrigin(mesh, "mesa")
    author.publish("10.40.1.4")
    verifier = mesh["fjord"].verifier
    verifier.outlived["mesa/1"] = "certificate_ended"
    relay.hello()
    relay.send(m.Heads((author.advert,)), author.record, author.transfer())
    receiving = mesh["fjord"].replica.receiving
    assert mesh["fjord"].replica.remotes == {}
    assert [problem.code for problem in receiving.problems()] == ["certificate_ended"]
    author.signer = author.own.signer = type(author.signer)("mesa", "2")
    author.own.reissue(author.wall_ns)
    owner = ScriptedPeer(mesh["fjord"], "mesa")
    owner.hello()
    owner.serve(author)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert receiving.problems() == []


def test_owner_with_a_new_key_overrides_state_signed_with_its_stolen_key() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    thief = ScriptedOrigin(mesh, "mesa", epoch=7)
    thief.publish("10.66.6.6")
    liar = ScriptedPeer(mesh["fjord"], "mesa")
    liar.hello()
    liar.serve(thief)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.66.6.6"]
    liar.disconnect()
    for node in mesh.nodes.values():
        node.verifier.outlived["mesa/1"] = "key_refused"
    mesa = mesh["mesa"]
    mesa.signer = mesa.replica.own.signer = type(thief.signer)("mesa", "2")
    mesa.publish("10.40.1.4")
    mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    mesa.publish("10.40.1.4")
    mesh.run(5.0)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    assert mesh["fjord"].remote("mesa").version > Version(7, TOP)


@pytest.mark.covers("P56")
def test_expired_operator_key_cannot_sign_a_backdated_decision() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    for node in mesh.nodes.values():
        node.publish("10.20.1.4")
        node.verifier.spans["lee"] = Span(0, node.wall_ns - 1)
    mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    made = submit_decision(mesh["fjord"], *DRAINED_MESA, DRAINED)
    mesh["fjord"].publish("10.20.1.4")
    backdated = decision(*DRAINED_MESA, UNDRAINED, order=1000, by="lee", at=1)
    with pytest.raises(RefusedError):
        mesh["fjord"].replica.decisions.accept(backdated, mesh["fjord"].wall_ns)
    liar = ScriptedPeer(mesh["mesa"], "tundra")
    liar.hello()
    liar.send(m.Decided(backdated.element("tundra"), backdated.value))
    stating = ScriptedOrigin(mesh, "tundra")
    stating.own.state("decisions", {backdated.element("tundra"): backdated.value}, stating.wall_ns)
    stating.publish("10.60.1.4")
    liar.serve(stating)
    mesh.run(5.0)
    for node in mesh.nodes.values():
        assert node.replica.decisions.table == {made.topic: made}


def test_decision_expires_everywhere_with_its_operator_certificate() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    for node in mesh.nodes.values():
        node.publish("10.20.1.4")
        node.verifier.spans["kim"] = Span(0, node.wall_ns + 60 * 10**9)
    mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    submit_decision(mesh["fjord"], *DRAINED_MESA, DRAINED)
    mesh["fjord"].publish("10.20.1.4")
    mesh.run(30.0)
    assert all(DRAINED_MESA in node.replica.decisions.holding for node in mesh.nodes.values())
    mesh.run(40.0)
    assert all(node.replica.decisions.table == {} for node in mesh.nodes.values())


@pytest.mark.covers("T7")
def test_decisions_expiring_with_their_certificate_are_reported_a_month_ahead() -> None:
    mesh, day = ReplicaMesh("fjord", "mesa"), 86400 * 10**9
    mesh.connect("fjord", "mesa")
    mesh.run(1.0)
    node = mesh["fjord"]
    now, decisions = node.wall_ns, node.replica.decisions
    node.verifier.spans |= {"kim": Span(0, now + 40 * day), "lee": Span(0, now + 90 * day)}
    drained = submit_decision(node, *DRAINED_MESA, DRAINED)
    short = submit_decision(node, WEIGHT, Subject("mesa"), 50, until=now + 3 * day)
    without = submit_decision(node, WEIGHT, Subject("fjord"), 100)
    other = submit_decision(node, DRAIN, Subject("fjord"), DRAINED, by="lee", until=now + 99 * day)
    made = (drained, short, without, other)
    assert [(decisions.ends(one) - now) // day for one in made] == [40, 3, 40, 90]
    assert [decisions.is_cut_short(one, now) for one in made] == [
        False,
        False,
        False,
        True,
    ]
    assert decisions.problems(now) == []
    (problem,) = decisions.problems(now + 12 * day)
    assert problem.code == "decisions_end"
    assert "decisions by kim (1 in force)" in problem.message
    assert "in 28 days" in problem.message


def test_undrain_that_expires_before_the_drain_it_replaced_is_reported() -> None:
    mesh, day = ReplicaMesh("fjord"), 86400 * 10**9
    node = mesh["fjord"]
    now, decisions = node.wall_ns, node.replica.decisions
    node.verifier.spans |= {"kim": Span(0, now + 900 * day), "lee": Span(0, now + 20 * day)}
    about = (DRAIN, Subject("fjord"))
    submit_decision(node, *about, DRAINED)
    submit_decision(node, *about, UNDRAINED, by="lee")
    (problem,) = decisions.problems(now)
    assert "decisions by lee (1 in force)" in problem.message
    submit_decision(node, *about, UNDRAINED)
    assert decisions.problems(now) == []


@pytest.mark.parametrize("first", ["tundra", "mesa"])
def test_renewed_intermediate_ca_replaces_the_cached_chain(
    first: str,
) -> None:
    """The key and the leaf certificate stay the same; only the CA certificate changes."""

    class ExpiringVerifier(FakeVerifier):
        def __init__(self) -> None:
            super().__init__()
            self.ended = b""

        def verify(self, head: Head, record: m.Record) -> None:
            super().verify(head, record)
            if self.ended in record.chain:
                raise ProtocolError("an authority has ended", code="certificate_ended")

    mesh, verifier = ReplicaMesh("fjord"), ExpiringVerifier()
    node, author = mesh["fjord"], ScriptedOrigin(mesh, "mesa")
    node.verifier = node.replica.verifier = verifier
    former, present = (
        replace(author.record, chain=(*author.record.chain, above)) for above in (b"old", b"new")
    )
    author.publish("10.40.1.4")
    giver = ScriptedPeer(node, first)
    giver.hello()
    giver.send(m.Heads((author.advert,)), former, author.transfer())
    assert node.visible_addresses("mesa") == ["10.40.1.4"]
    giver.disconnect()
    verifier.ended = b"old"
    author.publish("10.40.1.5")
    owner = ScriptedPeer(node, "mesa")
    owner.hello()
    owner.send(m.Heads((author.advert,)), present, author.transfer())
    assert node.visible_addresses("mesa") == ["10.40.1.5"]


@pytest.mark.covers("P56")
def test_revoked_key_cannot_evade_revocation_by_signature_malleability() -> None:
    """Anyone can turn a valid ECDSA signature (r, s) into the valid signature (r, n - s)."""
    root = authority()
    stolen = pair(root, "mesa")
    raw, signature = der(stolen.certificate), stolen.certificate.signature
    r, s = decode_dss_signature(signature)
    twin = encode_dss_signature(r, ORDER_OF_P256 - s)
    grown = len(twin) - len(signature)
    bits = b"\x03" + bytes((len(signature) + 1, 0)) + signature
    body = raw[4:].replace(bits, b"\x03" + bytes((len(twin) + 1, 0)) + twin)
    other = b"\x30\x82" + (len(raw) - 4 + grown).to_bytes(2, "big") + body
    for refused in (fingerprint(stolen.certificate), "mesa"):
        store = partial(TrustStore, [root.certificate], root.trust_domain, time.time_ns)
        for leaf in (raw, other):
            signer = CertificateSigner(stolen.key, [leaf])
            head = Head("mesa", 1, None, 1, 0, 0, b"", 1, 1, signer.key_id)
            head = head.signed(signer.sign(head.canonical()))
            record = m.Record("mesa", signer.key_id, signer.chain)
            store().verify(head, record)
            with pytest.raises(ProtocolError) as caught:
                store(refused=Refused([refused])).verify(head, record)
            assert caught.value.code == "key_refused"


def test_later_certificate_supersedes_the_earlier_and_never_the_reverse() -> None:
    root = authority()
    store = TrustStore([root.certificate], root.trust_domain, time.time_ns)
    first = pair(root, "mesa")
    later = changed(first, root, start=soon(1))
    twins = [changed(first, root, start=soon(0)) for _ in range(2)]
    records = [
        m.Record("mesa", key_id_of(der(one.certificate)), (der(one.certificate),))
        for one in (first, later, *twins)
    ]
    assert store.succeeds(records[1], records[0])
    for one, other in combinations(records, 2):
        assert store.succeeds(one, other) != store.succeeds(other, one)
