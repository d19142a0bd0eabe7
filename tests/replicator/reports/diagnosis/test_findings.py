"""The findings that are derived from a status document."""

from typing import Any

import pytest

from replicator.reports.diagnosis.findings import assess, exit_status
from tests.support.fake_views import cluster, good_status, peer, side


def resource(**changes: Any) -> dict[str, Any]:
    """Return the status of a Kubernetes source or target with one resource."""
    row = {"name": "endpointslices", "synced": True, "last_event_age_seconds": 1.0, "error": None}
    return side("kubernetes", resources=[row | changes])


def in_transit(seconds: float, *, late: bool = False) -> dict[str, Any]:
    return {"cluster": "tundra", "seconds": seconds, "late": late}


@pytest.mark.covers("P63")
@pytest.mark.parametrize(
    ("change", "code", "expected"),
    [
        ({"converged": False}, "digests_differ", "digests differ between connected clusters"),
        (
            {"converged": False, "peers": [peer("fjord", digest_equal=False)]},
            "digests_differ",
            "peer fjord: digests differ",
        ),
        (
            {"converged": False, "peers": [peer("fjord", in_transit=in_transit(12.3, late=True))]},
            "late",
            "peer fjord: changes from tundra in transit for 12 s",
        ),
        (
            {"peers": [peer("fjord", state="refused", last_error=None)]},
            "refused",
            "peer fjord: refused",
        ),
        (
            {"clusters": [cluster("fjord", state="stale", staleness_seconds=None)]},
            "stale",
            "cluster fjord: stale",
        ),
        ({"clusters": [cluster("x", state="unknown")]}, "nothing_received", "nothing received yet"),
        (
            {"source": resource(last_event_age_seconds=91.0, error="watch_silent: no data")},
            "source_error",
            "source endpointslices: watch_silent: no data",
        ),
        ({"source": resource(synced=False)}, "not_synced", "the initial list is incomplete"),
        ({"source": resource(error="api_forbidden: no")}, "source_error", "api_forbidden: no"),
        ({"target": resource(error="3 writes refused")}, "target_error", "3 writes refused"),
        (
            {"problems": [{"code": "second_writer", "message": "two agents", "cure": "stop one"}]},
            "second_writer",
            "two agents",
        ),
        ({"agent": {"ready": False, "reasons": ["draining"]}}, "not_ready", "not ready: draining"),
        ({"agent": {"ready": False, "reasons": []}}, "not_ready", "gives no reason"),
    ],
)
def test_each_problem_yields_exactly_one_finding(
    change: dict[str, Any], code: str, expected: str
) -> None:
    findings = assess(good_status() | change)
    assert [finding.code for finding in findings] == [code]
    assert expected in str(findings[0])
    assert exit_status(findings) == (4 if code == "refused" else 1)


@pytest.mark.parametrize(
    "change",
    [
        {"converged": None},
        {"peers": [peer("fjord", in_transit=in_transit(0.4))]},
        {"source": side("directory", resources=[{"name": "f", "last_event_age_seconds": 9999.0}])},
        {"clusters": [cluster("mesa", self=True, state="stale")]},
        {"agent": {}, "clusters": None, "peers": None, "source": None, "problems": None},
    ],
)
def test_a_harmless_status_yields_no_finding(change: dict[str, Any]) -> None:
    assert assess(good_status() | change) == []


def test_a_rejection_by_a_peer_is_quoted_without_an_added_fix() -> None:
    error = {"code": "cluster_id_conflict", "message": "it is held; restore it", "cure": ""}
    refused = peer("fjord", state="refused", last_error=error)
    (finding,) = assess(good_status() | {"peers": [refused]})
    assert str(finding) == "peer fjord: refused: it is held; restore it"


def test_a_silent_link_yields_a_finding_with_exit_status_0() -> None:
    (finding,) = assess(good_status() | {"peers": [peer("fjord", last_beat_age_seconds=2.6)]})
    assert (finding.code, finding.about, finding.exit_status) == ("silent", "fjord", 0)


def test_a_not_ready_reason_that_is_also_a_problem_is_reported_once() -> None:
    full = {"code": "journal_failing", "message": "no space", "cure": "free some"}
    agent = {"ready": False, "reasons": ["journal_failing", "draining"]}
    found = assess(good_status() | {"agent": agent, "problems": [full]})
    assert [str(finding) for finding in found] == ["not ready: draining", "no space; free some"]


def test_all_findings_about_a_lost_cluster_share_one_key() -> None:
    expected = [
        {"peers": [peer("fjord", state="unreachable", unreachable_seconds=9.0)]},
        {"peers": [peer("fjord", state="never_connected")]},
        {"peers": [peer("fjord", last_beat_age_seconds=2.6)]},
        {"clusters": [cluster("fjord", state="stale")]},
    ]
    assert {one.key for change in expected for one in assess(good_status() | change)} == {
        "gone fjord"
    }


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (None, "peer fjord: never connected (https://fjord:7443)"),
        (
            "nobody at https://fjord:7443",
            "peer fjord: never connected: nobody at https://fjord:7443",
        ),
    ],
)
def test_a_never_connected_finding_names_the_peer_url_once(
    error: str | None, expected: str
) -> None:
    last = None if error is None else {"code": "down", "message": error, "cure": ""}
    lost = peer("fjord", state="never_connected", url="https://fjord:7443", last_error=last)
    (finding,) = assess(good_status() | {"peers": [lost]})
    assert finding.message == expected
