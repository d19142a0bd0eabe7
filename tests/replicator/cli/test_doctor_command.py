"""How ``doctor`` combines the responses of several agents."""

import json
from typing import Any

import pytest

from replicator.cli.doctor import Diagnosis, diagnosis_of, examine
from replicator.errors import ReplicatorError, UnreachableError
from replicator.reports.diagnosis.findings import with_findings
from tests.replicator.cli.command import run
from tests.replicator.cli.invalid_views import InvalidTundraViews
from tests.support.fake_views import ServedViews, good_status, peer

NO_LINK = UnreachableError("there is no link to mesa", cure="ask it itself")


def diagnosis_from(name: str, **changes: Any) -> Diagnosis:
    status = good_status() | changes
    return diagnosis_of(with_findings(status | {"agent": status["agent"] | {"cluster": name}}))


def test_a_dead_cluster_is_one_finding_that_lists_its_observers() -> None:
    gone = peer("mesa", state="unreachable", unreachable_seconds=9.0)
    silent = peer("mesa", last_beat_age_seconds=2.6)
    found = examine(
        {
            "fjord": diagnosis_from("fjord", peers=[silent]),
            "tundra": diagnosis_from("tundra", peers=[gone]),
            "mesa": NO_LINK,
        }
    )
    ((finding, seen),) = found.items()
    assert (finding.code, seen) == ("silent", ["fjord", "tundra"])
    assert finding.exit_status == 1, "the highest severity among the observers"


def test_an_agent_that_cannot_be_queried_is_a_finding_if_no_peer_explains_it() -> None:
    statuses: dict[str, Diagnosis | ReplicatorError] = {
        "fjord": diagnosis_from("fjord"),
        "mesa": NO_LINK,
    }
    ((finding, seen),) = examine(statuses).items()
    assert (finding.message, seen) == ("no answer: there is no link to mesa", ["mesa"])


CLUSTER = {"cluster": "fjord", "self": False, "state": "fresh", "staleness_seconds": 1}


@pytest.mark.covers("P51")
@pytest.mark.parametrize(
    "body",
    [
        b"{}",
        b'{"items":' + b"[" * 9000 + b"]" * 9000 + b"}",
        b'{"agent":{"version":"1"},"findings":[{"code":1}],"items":[{"self":false}]}',
        json.dumps({"items": [CLUSTER | {"convergence_ms": {"p50": "soon"}}]}).encode(),
        json.dumps({"items": [CLUSTER | {"convergence_ms": {"p50": float("inf")}}]}).encode(),
        json.dumps({"items": [CLUSTER | {"convergence_ms": {"p50": 0}}]})
        .replace("0}", "1e999}")
        .encode(),
    ],
)
@pytest.mark.parametrize("form", ["table", "json"])
def test_an_invalid_response_from_one_cluster_does_not_break_doctor_or_lag(
    body: bytes, form: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with ServedViews(InvalidTundraViews(body)) as served:
        doctor = run(capsys, "doctor", "--agent", served.address, "-o", form)
        assert doctor.status == 3
        assert "no answer: invalid response" in doctor.out
        lag = run(capsys, "lag", "--agent", served.address, "-o", form)
        assert lag.status == 0
        assert "no answer from tundra: invalid response" in lag.err
        assert "fjord" in lag.out


def test_unknown_fields_in_findings_of_a_newer_agent_are_ignored() -> None:
    status = with_findings(good_status() | {"converged": False})
    newer = status | {"findings": [row | {"since": 5} for row in status["findings"]]}
    assert diagnosis_of(newer) == diagnosis_of(status)
