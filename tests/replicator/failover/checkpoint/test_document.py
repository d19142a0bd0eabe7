"""The checkpoint's format."""

import gzip
import json
from dataclasses import replace
from random import Random

import pytest

from clusters.model import ServiceKey
from replicator.failover.checkpoint.document import (
    KEY,
    MAX_EXPANDED_BYTES,
    Checkpoint,
    CheckpointError,
    decode,
    encode,
)
from replicator.failover.probing.groups import ServicePort
from replicator.failover.probing.saved_state import ACCEPTED, PathState
from replicator.failover.routing.model import Reachability, Verdict, VerdictScope
from replicator.gossip.origins.decisions import DECISION_LIMIT
from tests.replicator.failover.checkpoint.examples import DRAIN, OWNER, example
from tests.support.probing import CART

VERSION_1 = json.loads("""{
  "version": 1, "owner": "prod/east", "chains": [["Yw=="]], "history": [],
  "decisions": [{"kind": "drain", "cluster": "west", "service": null, "setting": "drained",
    "order": "2", "epoch": "0", "by": "kim", "at": "5", "reason": "", "until": null,
    "signature": "cw==", "chain": 0}],
  "paths": {"west": {"state": "unreachable", "since_ns": 7, "band": 2, "detail": "why",
    "outages": 1, "witnesses": [["shop", "cart", 80, "IPv4"]]}},
  "stale_since": {"west": 9}, "link_bands": {"north": 0}}""")


def stored(**changes):
    return {KEY: gzip.compress(json.dumps(VERSION_1 | changes).encode())}


def test_checkpoint_of_release_1_1_opens_whole():
    assert decode(stored(), OWNER) == example()


DOWN = Verdict(Reachability.UNREACHABLE, 8, 2)
HTTP, ADMIN = (ServicePort(CART, port, "IPv4").scope for port in (80, 9090))


@pytest.mark.parametrize(
    ("verdicts", "unreachable_by_port"),
    [
        ({VerdictScope(service=CART): DOWN, HTTP: ACCEPTED, ADMIN: ACCEPTED}, {80: 1, 9090: 1}),
        ({HTTP: ACCEPTED, ADMIN: DOWN}, {80: 0, 9090: 1, 0: 0}),
        ({ADMIN: DOWN}, {9090: 1, 0: 0}),
        ({VerdictScope(node="a1"): DOWN}, {}),
    ],
    ids=["service", "one of two ports", "the only probed port", "node"],
)
def test_verdicts_survive_in_the_port_rows_that_release_1_4_reads(verdicts, unreachable_by_port):
    checkpoint = Checkpoint(paths={"west": PathState(verdicts=verdicts)})
    entries = encode(checkpoint, OWNER)
    rows = json.loads(gzip.decompress(entries[KEY]))["paths"]["west"]["ports"]
    assert {row[2]: row[4] for row in rows} == unreachable_by_port
    assert decode(entries, OWNER) == checkpoint


def test_checkpoint_keeps_which_verdicts_had_two_witnesses():
    zones = {VerdictScope(zone=name): DOWN for name in "ab"}
    saved = PathState(verdicts=zones, corroborated=frozenset({VerdictScope(), VerdictScope("b")}))
    checkpoint = Checkpoint(paths={"west": saved, "east": saved})
    assert decode(encode(checkpoint, OWNER), OWNER) == checkpoint


def test_closing_delays_are_stored_apart_from_the_decisions_that_release_1_2_parses():
    delay = replace(DRAIN, kind="close-connections", setting="30s")
    former = replace(delay, order=1, at=1), replace(DRAIN, order=1, at=2)
    checkpoint = Checkpoint((delay, DRAIN), former)
    entries = encode(checkpoint, OWNER)
    written = json.loads(gzip.decompress(entries[KEY]))
    assert {row["kind"] for row in written["decisions"] + written["history"]} == {"drain"}
    assert decode(entries, OWNER) == checkpoint


def test_the_witnesses_are_optional_but_still_written_for_a_rollback():
    path = {key: one for key, one in VERSION_1["paths"]["west"].items() if key != "witnesses"}
    rewritten = encode(decode(stored(paths={"west": path}), OWNER), OWNER)
    assert json.loads(gzip.decompress(rewritten[KEY]))["paths"]["west"]["witnesses"] == []


def test_checkpoint_of_a_later_revision_is_read_and_its_unknown_keys_are_ignored():
    assert decode(stored(revision=99, unknown=[]), OWNER) == example()


@pytest.mark.parametrize(
    ("entries", "code"),
    [
        ({KEY: b""}, "corrupt"),
        ({KEY: stored()[KEY][:-3]}, "corrupt"),
        ({KEY: gzip.compress(b"[]")}, "corrupt"),
        (stored(version="1"), "corrupt"),
        (stored(chains=[]), "corrupt"),
        (stored(decisions=[{"chain": 0}]), "corrupt"),
        (stored(stale_since={"west": -1}), "corrupt"),
        (stored(version=2, paths=None), "newer"),
        (stored(owner="test/east"), "foreign"),
        ({"nginx.conf": b""}, "foreign"),
        ({KEY: gzip.compress(bytes(MAX_EXPANDED_BYTES + 1), 1)}, "too_large"),
    ],
)
def test_corrupt_newer_foreign_or_oversized_checkpoint_is_rejected(entries, code):
    with pytest.raises(CheckpointError) as caught:
        decode(entries, OWNER)
    assert caught.value.code == f"checkpoint_{code}"


@pytest.mark.extended
def test_maximum_number_of_decisions_fits_unless_each_has_its_own_large_certificate_chain():
    rng = Random(1)
    chains = [(rng.randbytes(2000),) for _ in range(DECISION_LIMIT)]
    shared = Checkpoint(tuple(replace(DRAIN, chain=rng.choice(chains[:100])) for _ in chains))
    assert decode(encode(shared, OWNER), OWNER) == shared
    with pytest.raises(CheckpointError, match="do not fit"):
        encode(Checkpoint(tuple(replace(DRAIN, chain=chain) for chain in chains)), OWNER)


def test_local_zones_and_service_ports_are_stored_apart_from_what_release_1_2_applies():
    down = Verdict(Reachability.UNREACHABLE, 8, 1)
    paths = {
        "east": PathState(verdicts={VerdictScope(zone="a"): down}),
        "west": PathState(verdicts={ServicePort(CART, 80, "IPv4").scope: down}),
    }
    entries = encode(Checkpoint(paths=paths), OWNER)
    assert decode(entries, OWNER).paths == paths
    written = json.loads(gzip.decompress(entries[KEY]))["paths"]
    assert (list(written), written["west"]["zones"]) == (["west"], {})


def test_working_services_are_left_out_if_the_checkpoint_would_not_fit(monkeypatch):
    up, down = Verdict(Reachability.REACHABLE), Verdict(Reachability.UNREACHABLE)
    failing = {VerdictScope("", CART, 80, "IPv4"): up, VerdictScope("", CART, 81, "IPv4"): down}
    working = {VerdictScope("", ServiceKey("shop", f"s{n}"), 80, "IPv4"): up for n in range(500)}
    verdicts = failing | working
    monkeypatch.setattr("replicator.failover.checkpoint.document.MAX_EXPANDED_BYTES", 5000)
    read = decode(
        encode(Checkpoint((DRAIN,), (), {"west": PathState(verdicts=verdicts)}), OWNER), OWNER
    )
    assert read.decisions == (DRAIN,)
    assert read.paths["west"].verdicts == failing
