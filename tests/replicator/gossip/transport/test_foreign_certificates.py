"""Certificates from third-party CAs work for links and for signing heads (rule T12)."""

import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from crdt import Head
from replicator.errors import RefusedError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.messages import Record
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.tls import LiveTls
from tests.support.certificates import now
from tests.support.issuers import ISSUER_PROFILES, Issuer, IssuerProfile
from tests.support.transports import DIAL_SECONDS, echo, loopback_listener, tls_files, url_of

pytestmark = pytest.mark.extended


def live(issuer: Issuer, folder: Path, cluster: str, clusterset: str = "prod") -> LiveTls:
    """Issue and load a certificate for ``cluster``."""
    folder.mkdir()
    issuer.issue(folder, cluster)
    who = PeerIdentity(issuer.shape.domain, cluster)
    return LiveTls(tls_files(folder), who, now, clusterset=clusterset)


@pytest.mark.covers("T12")
@pytest.mark.parametrize("shape", ISSUER_PROFILES.values(), ids=ISSUER_PROFILES)
async def test_third_party_certificates_open_links_and_sign_heads(
    shape: IssuerProfile, tmp_path: Path
) -> None:
    issuer = Issuer(shape)
    fjord, mesa = (live(issuer, tmp_path / name, name) for name in ("fjord", "mesa"))
    other = live(issuer, tmp_path / "other", "mesa", "staging")
    async with AsyncExitStack() as stack:
        listener = loopback_listener(fjord)
        await listener.start(echo)
        stack.push_async_callback(listener.stop, 1.0)
        link = await TlsDialer(mesa, now).dial(url_of(listener), "fjord", DIAL_SECONDS)
        await link.send(b"hello")
        assert await link.receive() == b"hello"
        await link.close()
        with pytest.raises(RefusedError) as caught:
            await TlsDialer(other, now).dial(url_of(listener), "fjord", DIAL_SECONDS)
        assert caught.value.code == "clusterset_mismatch"
    signer = mesa.credentials.signer()
    head = Head("mesa", 1, None, 1, 0, 0, b"", 1, 1, signer.key_id)
    head = head.signed(signer.sign(head.canonical()))
    record = Record("mesa", signer.key_id, signer.chain)
    fjord.credentials.trust_store(time.time_ns).verify(head, record)
