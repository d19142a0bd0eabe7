"""Certificates and bundles that change while agents run (cases EC59 and EC62)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from datetime import timedelta
from itertools import permutations
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from clusters.runtime.clock import SystemClock
from replicator.errors import PkiError, RefusedError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.revocation import fingerprint
from replicator.gossip.transport.base import Link
from replicator.gossip.transport.certificate_authority import Authority, Issued
from replicator.gossip.transport.certificate_check import rfc3339
from replicator.gossip.transport.credentials import Credentials
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.pem import certificates_pem, key_pem
from replicator.gossip.transport.tls import LiveTls
from testbed.waiting import eventually
from tests.support.certificates import authority, changed_authority, now, pair, soon, write
from tests.support.transports import (
    DIAL_SECONDS,
    echo,
    identity,
    live_tls,
    loopback_listener,
    tls_files,
    url_of,
)

pytestmark = pytest.mark.extended


class TwoClusters:
    """fjord and mesa, each with a TLS listener."""

    def __init__(self, folder: Path, ca: Authority) -> None:
        self.folder = folder
        self.refused: dict[str, list[str]] = {"fjord": [], "mesa": []}
        self.live = {
            name: live_tls(folder / name, ca, name, refused=refused)
            for name, refused in self.refused.items()
        }
        self.listeners = {name: loopback_listener(live) for name, live in self.live.items()}

    async def start(self) -> None:
        for listener in self.listeners.values():
            await listener.start(echo)

    async def stop(self) -> None:
        for listener in self.listeners.values():
            await listener.stop(1.0)

    def put(self, cluster: str, **files: bytes) -> None:
        names = {"certificate": "tls.crt", "key": "tls.key", "bundle": "ca.crt"}
        for name, data in files.items():
            (self.folder / cluster / names[name]).write_bytes(data)

    def check(self) -> None:
        for live in self.live.values():
            live.check()

    async def dial(self, by: str, to: str) -> Link:
        dialer = TlsDialer(self.live[by], now)
        return await dialer.dial(url_of(self.listeners[to]), to, DIAL_SECONDS)

    async def connect_both_ways(self) -> dict[str, bytes]:
        """Echo a frame in each direction and return the certificate that each cluster presented."""
        shown = {}
        for by, to in (("fjord", "mesa"), ("mesa", "fjord")):
            link = await self.dial(by, to)
            await link.send(b"hello")
            assert await link.receive() == b"hello"
            shown[to] = link.peer_certificate
            await link.close()
        return shown


@pytest.fixture
async def ca() -> Authority:
    return authority()


@pytest.fixture
async def clusters(tmp_path: Path, ca: Authority) -> AsyncIterator[TwoClusters]:
    async with AsyncExitStack() as stack:
        both = TwoClusters(tmp_path, ca)
        await both.start()
        stack.push_async_callback(both.stop)
        yield both


def pem(*issued: Issued | Authority) -> bytes:
    return certificates_pem([item.certificate for item in issued])


@pytest.mark.covers("EC59")
async def test_the_old_key_pair_is_served_until_both_new_files_match(
    clusters: TwoClusters, ca: Authority
) -> None:
    """No handshake fails meanwhile, and one reload error is counted (EC59)."""
    old, new = await clusters.connect_both_ways(), pair(ca, "mesa")
    mesa = clusters.live["mesa"]
    clusters.put("mesa", certificate=pem(new))
    with capture_logs() as logs:
        for _ in range(3):
            assert not mesa.check()
    assert [entry["event"] for entry in logs] == ["tls_reload_failed"]
    assert mesa.reload_errors == 1
    assert mesa.last_error is not None
    assert mesa.last_error.code == "key_mismatch"
    assert mesa.last_error.cure
    assert await clusters.connect_both_ways() == old
    clusters.put("mesa", key=key_pem(new.key))
    assert mesa.check()
    assert mesa.last_error is None
    assert (
        (await clusters.connect_both_ways())["mesa"] == mesa.credentials.chain_der[0] != old["mesa"]
    )
    seen = await seen_by(clusters, "fjord", "mesa")
    assert seen == mesa.credentials.chain_der[0]


async def seen_by(clusters: TwoClusters, listening: str, dialling: str) -> bytes:
    """Return the client certificate that the listener receives."""
    links: list[Link] = []

    async def keep(link: Link) -> None:
        links.append(link)

    listener = loopback_listener(clusters.live[listening])
    await listener.start(keep)
    dialer = TlsDialer(clusters.live[dialling], now)
    link = await dialer.dial(url_of(listener), listening, DIAL_SECONDS)
    await eventually(lambda: bool(links))
    await link.close()
    await listener.stop(1.0)
    return links[0].peer_certificate


@pytest.mark.covers("P39")
async def test_a_link_is_trusted_until_its_certificate_expires_or_its_ca_leaves_the_bundle(
    clusters: TwoClusters, ca: Authority
) -> None:
    link, other = await clusters.dial("fjord", "mesa"), authority()
    seen = int(now().timestamp()) * 10**9
    assert link.distrust(seen) is None
    assert link.distrust(seen + 365 * 86400 * 10**9) == "certificate_expired"
    clusters.put("fjord", bundle=pem(ca, other))
    assert clusters.live["fjord"].check()
    assert link.distrust(seen) is None
    new = pair(other, "fjord")
    clusters.put("fjord", certificate=pem(new), key=key_pem(new.key), bundle=pem(other))
    assert clusters.live["fjord"].check()
    assert link.distrust(seen) == "authority_removed"
    await link.close()


@pytest.mark.covers("P39", "P56")
async def test_a_revoked_key_loses_its_link_and_cannot_reconnect(clusters: TwoClusters) -> None:
    """The revocation applies even while the other TLS files are invalid."""
    await clusters.connect_both_ways()
    link, seen = await clusters.dial("fjord", "mesa"), int(now().timestamp()) * 10**9
    assert link.distrust(seen) is None
    clusters.refused["fjord"].append(fingerprint(clusters.live["mesa"].credentials.chain[0]))
    clusters.put("fjord", certificate=b"noise")
    assert not clusters.live["fjord"].check()
    assert link.distrust(seen) == "key_refused"
    await link.close()
    for dialling, listening in (("mesa", "fjord"), ("fjord", "mesa")):
        with pytest.raises(RefusedError) as caught:
            await clusters.dial(dialling, listening)
        assert caught.value.code == "key_refused"


async def test_existing_links_survive_a_certificate_rotation(
    clusters: TwoClusters, ca: Authority
) -> None:
    link = await clusters.dial("fjord", "mesa")
    new = pair(ca, "mesa")
    clusters.put("mesa", certificate=pem(new), key=key_pem(new.key))
    assert clusters.live["mesa"].check()
    await link.send(b"still")
    assert await link.receive() == b"still"
    await link.close()


@pytest.mark.parametrize(
    ("damage", "code"),
    [
        ({"certificate": b""}, "bad_certificate"),
        ({"certificate": b"-----BEGIN CERTIFICATE-----\nMIIB"}, "bad_certificate"),
        (
            {"key": b"-----BEGIN PRIVATE KEY-----\nMII\n-----END PRIVATE KEY-----"},
            "bad_certificate",
        ),
        ({"bundle": b"nothing here"}, "bad_certificate"),
    ],
)
async def test_a_corrupt_tls_file_is_reported_and_the_old_credentials_stay(
    clusters: TwoClusters, damage: dict[str, bytes], code: str
) -> None:
    before = await clusters.connect_both_ways()
    clusters.put("fjord", **damage)
    fjord = clusters.live["fjord"]
    assert not fjord.check()
    assert fjord.last_error is not None
    assert fjord.last_error.code == code
    assert str(clusters.folder / "fjord") in fjord.last_error.message
    assert await clusters.connect_both_ways() == before


async def test_a_missing_tls_file_keeps_the_credentials_and_its_return_clears_the_error(
    clusters: TwoClusters,
) -> None:
    path = clusters.folder / "fjord" / "tls.crt"
    content = path.read_bytes()
    path.unlink()
    fjord = clusters.live["fjord"]
    assert not fjord.check()
    assert not fjord.check()
    assert fjord.reload_errors == 1
    path.write_bytes(content)
    assert not fjord.check()
    assert fjord.last_error is None
    await clusters.connect_both_ways()


async def test_a_certificate_of_another_cluster_or_ca_is_not_loaded(
    clusters: TwoClusters, ca: Authority
) -> None:
    fjord = clusters.live["fjord"]
    for issued, code in (
        (pair(ca, "tundra"), "identity_mismatch"),
        (pair(authority(), "fjord"), "untrusted_chain"),
    ):
        clusters.put("fjord", certificate=pem(issued), key=key_pem(issued.key))
        assert not fjord.check()
        assert fjord.last_error is not None
        assert fjord.last_error.code == code
    assert fjord.reload_errors == 2
    await clusters.connect_both_ways()


@pytest.mark.covers("EC62")
@pytest.mark.parametrize("order", list(permutations(range(3))))
async def test_ca_rotation_fails_no_handshake_in_any_file_order(
    clusters: TwoClusters, ca: Authority, order: tuple[int, ...]
) -> None:
    """Add the new CA, replace the certificates, then remove the old CA (EC62)."""
    new_ca = authority()
    mesa, fjord = pair(new_ca, "mesa"), pair(new_ca, "fjord")
    steps: list[list[tuple[str, dict[str, bytes]]]] = [
        [("fjord", {"bundle": pem(ca, new_ca)})],
        [
            ("mesa", {"certificate": pem(mesa)}),
            ("mesa", {"key": key_pem(mesa.key)}),
            ("mesa", {"bundle": pem(ca, new_ca)}),
        ],
        [
            ("fjord", {"bundle": pem(new_ca)}),
            ("fjord", {"certificate": pem(fjord)}),
            ("fjord", {"key": key_pem(fjord.key)}),
        ],
    ]
    for step in steps:
        for number in [index for index in order if index < len(step)]:
            cluster, files = step[number]
            clusters.put(cluster, **files)
            clusters.check()
            await clusters.connect_both_ways()
    for live in clusters.live.values():
        assert live.credentials.roots[-1] == new_ca.certificate
        assert live.last_error is None
    assert clusters.live["fjord"].credentials.roots == (new_ca.certificate,)


@pytest.mark.covers("EC62")
async def test_peers_connect_despite_an_additional_expired_ca_in_the_bundle(
    clusters: TwoClusters, ca: Authority
) -> None:
    ended = changed_authority(authority(), start=soon(-48), end=soon(-24))
    clusters.put("fjord", bundle=pem(ended, ca))
    assert clusters.live["fjord"].check()
    await clusters.connect_both_ways()


@pytest.mark.covers("EC62")
@pytest.mark.parametrize(
    "quirk",
    [
        lambda text: text.rstrip(b"\n"),
        lambda text: text.replace(b"\n", b"\r\n"),
        lambda text: b"Subject: CN=prod\nsome words\n" + text,
        lambda text: text + text,
        lambda text: text.rstrip(b"\n") + text,
    ],
    ids=["no final newline", "crlf", "text before", "twice", "joined without newline"],
)
async def test_pem_files_with_formatting_quirks_are_loaded(
    clusters: TwoClusters, ca: Authority, quirk: object
) -> None:
    text = quirk(pem(authority(), ca))  # type: ignore[operator]
    clusters.put("mesa", bundle=text, certificate=pem(pair(ca, "mesa")))
    new = pair(ca, "mesa")
    clusters.put("mesa", certificate=quirk(pem(new)), key=key_pem(new.key))  # type: ignore[operator]
    assert clusters.live["mesa"].check(), clusters.live["mesa"].last_error
    await clusters.connect_both_ways()


async def test_a_leaf_in_the_bundle_is_rejected_with_its_subject(
    clusters: TwoClusters, ca: Authority
) -> None:
    clusters.put("mesa", bundle=pem(ca, pair(ca, "tundra")))
    mesa = clusters.live["mesa"]
    assert not mesa.check()
    assert mesa.last_error is not None
    assert "CN=tundra" in mesa.last_error.message
    assert "ca.crt" in mesa.last_error.message
    assert mesa.last_error.code == "not_an_authority"


async def test_a_ca_certificate_is_rejected_as_the_agents_certificate(
    clusters: TwoClusters, ca: Authority
) -> None:
    clusters.put("mesa", certificate=pem(ca), key=key_pem(ca.key))
    mesa = clusters.live["mesa"]
    assert not mesa.check()
    assert mesa.last_error is not None
    assert mesa.last_error.code == "authority_as_certificate"


def test_startup_fails_with_an_untrusted_or_mismatched_certificate(tmp_path: Path) -> None:
    ca = authority()
    write(tmp_path, pair(ca, "fjord"), [authority().certificate])
    with pytest.raises(PkiError) as caught:
        LiveTls(tls_files(tmp_path), identity("fjord"), now)
    assert caught.value.code == "untrusted_chain"
    assert "trusted CA" in caught.value.message
    write(tmp_path, pair(ca, "fjord"), [ca.certificate])
    with pytest.raises(PkiError, match="spiffe://other/cluster/fjord"):
        LiveTls(tls_files(tmp_path), PeerIdentity("other", "fjord"), now)


def test_the_certificate_warning_says_expires_before_the_expiry_and_expired_after(
    tmp_path: Path,
) -> None:
    ca, times = authority(), [now()]
    write(tmp_path, pair(ca, "fjord"), [ca.certificate])
    live = LiveTls(tls_files(tmp_path), identity("fjord"), lambda: times[-1])
    end = live.credentials.expires_at
    for moment, verb in ((end - timedelta(minutes=1), "expires"), (end, "expired")):
        times.append(moment)
        (problem,) = live.problems()
        assert problem.message.startswith(f"this agent's certificate {verb} at {rfc3339(end)}; ")


async def test_a_secret_updated_by_a_symlink_swap_is_reloaded(tmp_path: Path) -> None:
    """The kubelet updates a mounted Secret by renaming a symlink to a directory."""
    ca = authority()
    for name in ("one", "two"):
        write(tmp_path / name, pair(ca, "fjord"), [ca.certificate])
    (tmp_path / "current").symlink_to("one")
    for name in ("tls.crt", "tls.key", "ca.crt"):
        (tmp_path / name).symlink_to(f"current/{name}")
    changes = asyncio.Queue[Credentials]()
    live = LiveTls(tls_files(tmp_path), identity("fjord"), now)
    live.on_change(changes.put_nowait)
    task = asyncio.create_task(live.run(SystemClock()))
    (tmp_path / "next").symlink_to("two")
    (tmp_path / "next").rename(tmp_path / "current")
    async with asyncio.timeout(DIAL_SECONDS):
        taken = await changes.get()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert live.credentials is taken
    assert changes.empty()


async def test_the_reload_error_clears_when_a_missing_directory_returns(tmp_path: Path) -> None:
    ca = authority()
    write(tmp_path / "gone", pair(ca, "fjord"), [ca.certificate])
    live = LiveTls(tls_files(tmp_path / "gone"), identity("fjord"), now)
    (tmp_path / "gone").rename(tmp_path / "moved")
    task = asyncio.create_task(live.run(SystemClock()))
    await eventually(lambda: live.reload_errors == 1)
    (tmp_path / "moved").rename(tmp_path / "gone")
    await eventually(lambda: live.last_error is None)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
