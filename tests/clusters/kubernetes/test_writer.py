"""Hiding outdated watch events until the watch reflects the agent's own write."""

from __future__ import annotations

from typing import Any

import pytest

from clusters.kubernetes.objects import name_of
from clusters.kubernetes.watch_decoder import ObjectEvent, Op
from clusters.kubernetes.writer import OwnWrites

NAME = ("shop", "one")


def manifest(version: str, uid: str = "u1") -> dict[str, Any]:
    metadata = {"namespace": "shop", "name": "one", "uid": uid, "resourceVersion": version}
    return {"metadata": metadata}


def event(version: str, uid: str = "u1", op: Op = Op.MODIFIED) -> ObjectEvent:
    return ObjectEvent(op, manifest(version, uid), version)


def written(version: str) -> OwnWrites:
    writes = OwnWrites()
    writes.begin(NAME, None)
    assert writes.wrote(manifest(version), 0.0)
    return writes


def test_events_up_to_the_written_version_are_hidden() -> None:
    writes = written("7")

    assert writes.hides(event("5"), 1.0)
    assert writes.hides(event("6"), 1.0)
    assert writes.hides(event("7"), 1.0)
    assert not writes.hides(event("8"), 1.0)


def test_other_objects_are_not_hidden() -> None:
    other = {"metadata": {"namespace": "shop", "name": "two"}}

    assert not written("7").hides(ObjectEvent(Op.ADDED, other, "5"), 1.0)


def test_a_predecessors_deletion_is_hidden() -> None:
    assert written("7").hides(event("6", uid="u0", op=Op.DELETED), 1.0)


def test_an_external_deletion_of_a_written_object_is_not_hidden() -> None:
    assert not written("7").hides(event("9", op=Op.DELETED), 1.0)


def test_events_for_a_deleted_object_are_hidden_until_its_deletion_arrives() -> None:
    writes = OwnWrites()
    writes.begin(NAME, None)
    assert writes.deleted(manifest("7"), 0.0)

    assert writes.hides(event("6"), 1.0)
    assert not writes.hides(event("8", op=Op.DELETED), 1.0)
    assert not writes.hides(event("9", uid="u2", op=Op.ADDED), 1.0)


def test_a_write_seen_by_the_watch_before_its_response_hides_nothing() -> None:
    writes = OwnWrites()
    writes.begin(NAME, None)
    assert not writes.hides(event("7"), 0.0)
    assert not writes.hides(event("8"), 0.0)

    assert not writes.wrote(manifest("7"), 0.0)
    assert not writes.hides(event("9"), 0.0)


def test_a_deletion_seen_before_its_response_hides_nothing() -> None:
    writes = OwnWrites()
    writes.begin(NAME, None)
    writes.hides(event("8", op=Op.DELETED), 0.0)

    assert not writes.deleted(manifest("7"), 0.0)


def test_a_relist_stops_hiding_events() -> None:
    writes = written("7")
    writes.listed()
    assert not writes.hides(event("6"), 1.0)


def test_a_write_that_overlaps_a_relist_hides_nothing() -> None:
    writes = OwnWrites()
    writes.begin(NAME, None)
    writes.listed()

    assert not writes.wrote(manifest("7"), 0.0)


def test_a_no_op_write_hides_nothing() -> None:
    writes = OwnWrites()
    writes.begin(NAME, "7")

    assert not writes.wrote(manifest("7"), 0.0)
    assert not writes.hides(event("8"), 1.0)


def test_a_rejected_write_keeps_hiding_events_before_the_earlier_write() -> None:
    writes = written("7")
    writes.begin(NAME, "7")
    writes.settled(NAME)

    assert writes.hides(event("6"), 1.0)
    assert writes.hides(event("7"), 1.0)
    assert not writes.hides(event("8"), 1.0)


def test_a_response_without_a_pending_write_is_ignored() -> None:
    assert not OwnWrites().wrote(manifest("7"), 0.0)


def test_events_are_hidden_for_at_most_30_seconds() -> None:
    writes = written("7")

    assert writes.hides(event("6"), 30.0)
    assert not writes.hides(event("6"), 30.1)


@pytest.mark.parametrize("broken", [{}, {"metadata": None}])
def test_an_event_without_an_object_name_is_not_hidden(broken: dict[str, Any]) -> None:
    assert name_of(broken) == ("None", "None")
    assert not OwnWrites().hides(ObjectEvent(Op.ADDED, broken, None), 0.0)
