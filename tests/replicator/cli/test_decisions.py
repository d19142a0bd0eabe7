"""``forget``, ``admit``, ``drain``, ``undrain``, ``weight``, ``stale`` and ``history``."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from replicator.errors import (
    CheckFailedError,
    InputError,
    JournalError,
    RefusedError,
    ReplicatorError,
)
from replicator.gossip.origins.decisions import MEMBER, MOST_NUMBER, Setting, Subject
from replicator.gossip.protocol.signatures import CertificateSigner, TrustStore, der
from replicator.gossip.transport.certificate_authority import (
    issue_operator,
    save_operator,
    save_pair,
)
from replicator.reports.api.client import AgentClient
from tests.replicator.cli.command import ask
from tests.support.certificates import authority, now, pair
from tests.support.decisions import decision, shown
from tests.support.fake_views import FakeViews, ServedViews

Capture = pytest.CaptureFixture[str]
CA = authority()
KIM = issue_operator(CA, "kim", now())
CART = ("shop", "cart")


def signed_row(kind: str, cluster: str, setting: str, **more: int) -> dict[str, Any]:
    """Return the API row of a decision signed by kim."""
    made = decision(kind, Subject(cluster), setting, **more)
    return shown(made.signed(CertificateSigner(KIM.key, [der(KIM.certificate)])))


@pytest.fixture
def served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedViews]:
    """A fake agent, with operator credentials in ``REPLICATOR_OPERATOR``."""
    save_operator(KIM, CA, tmp_path / "kim")
    monkeypatch.setenv("REPLICATOR_OPERATOR", str(tmp_path / "kim"))
    with ServedViews(FakeViews()) as agent:
        yield agent


@pytest.mark.parametrize(
    ("command", "kind", "subject", "setting"),
    [
        (("forget", "mesa", "--yes"), "member", Subject("mesa"), "forgotten"),
        (("admit", "mesa"), "member", Subject("mesa"), "admitted"),
        (("drain", "mesa"), "drain", Subject("mesa"), "drained"),
        (("drain", "mesa", "--last"), "drain", Subject("mesa"), "drained-last"),
        (("undrain", "mesa"), "drain", Subject("mesa"), "undrained"),
        (
            ("drain", "mesa", "--service", "shop/cart"),
            "drain",
            Subject("mesa", *CART),
            "drained",
        ),
        (("weight", "mesa", "30"), "weight", Subject("mesa"), 30),
        (("weight", "mesa", "30%"), "weight", Subject("mesa"), 30),
        (("stale", "withdraw"), "stale", Subject(), "withdraw"),
        (("stale", "keep", "--service", "shop/cart"), "stale", Subject("", *CART), "keep"),
    ],
)
def test_each_command_sends_one_decision_signed_by_the_operator(
    capsys: Capture,
    served: ServedViews,
    command: tuple[str, ...],
    kind: str,
    subject: Subject,
    setting: Setting,
) -> None:
    done = ask(capsys, served, *command, "-o", "json", "--reason", "INC-7", "--for", "30m")
    assert (done.status, done.err) == (0, "")
    assert done.document["setting"] == setting
    (made,) = served.views.decided
    assert (made.topic, made.setting) == ((kind, subject), setting)
    assert divmod(made.order, 1000) == (made.at // 10**6, 1)
    assert (made.by, made.reason) == ("kim", "INC-7")
    assert made.until - made.at == 1800 * 10**9
    assert abs(made.at - time.time_ns()) < 60 * 10**9
    TrustStore([CA.certificate], CA.trust_domain, time.time_ns).verify_operator(made.word)


@pytest.mark.parametrize(("until", "explained"), [(None, True), ("9", True), ("7", False)])
def test_an_expiry_imposed_by_the_operator_certificate_is_explained(
    capsys, served, monkeypatch, until, explained
):
    decide = AgentClient.decide
    times = {"ends": "7", "until": until}
    monkeypatch.setattr(
        AgentClient, "decide", lambda *given, **named: decide(*given, **named) | times
    )
    done = ask(capsys, served, "drain", "mesa")
    assert done.out.startswith("mesa is drained until ")
    assert ("(a day after the operator's certificate expires)" in done.out) == explained


def test_a_new_decision_gets_the_next_order_number_and_the_epoch_of_the_previous_one(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.decision_rows = [signed_row(MEMBER, "mesa", "forgotten", order=6, epoch=5)]
    ask(capsys, served, "admit", "mesa")
    (made,) = served.views.decided
    assert (made.order % 1000, made.epoch) == (7, 5)


@pytest.mark.covers("P54", "T3")
def test_an_unverifiable_previous_decision_exits_4_without_signing(
    capsys: Capture, served: ServedViews
) -> None:
    """Otherwise an agent could get an operator to sign an order that none can exceed."""
    last = decision("drain", Subject("mesa"), "drained", order=MOST_NUMBER - 1)
    served.views.decision_rows = [shown(last)]
    done = ask(capsys, served, "undrain", "mesa")
    assert (done.status, served.views.decided) == (4, [])
    assert "cannot verify the previous decision" in done.error


def test_drain_and_weight_print_the_result_and_the_agents_notes(
    capsys: Capture, served: ServedViews
) -> None:
    done = ask(capsys, served, "drain", "mesa")
    assert (done.status, done.out) == (0, "mesa is drained: shop/cart\n")
    assert done.err.startswith("replicator: hm\nreplicator: only new connections move in ")
    done = ask(capsys, served, "weight", "mesa", "30", "--for", "1h")
    assert done.out.startswith("mesa has a weight of 30% until 20")


def test_undrain_says_whether_anything_was_drained_and_what_still_is(
    capsys: Capture, served: ServedViews
) -> None:
    assert ask(capsys, served, "undrain", "mesa").out == "mesa was not drained\n"
    served.views.decision_rows = [signed_row("drain", "mesa", "drained")]
    done = ask(capsys, served, "undrain", "mesa")
    assert (done.out, done.error) == ("mesa is no longer drained\n", "hm")
    done = ask(capsys, served, "undrain", "mesa", "--service", "shop/cart")
    assert done.out == "mesa stays drained, because the whole cluster is drained: shop/cart\n"
    assert "still in force: mesa drained by kim since" in done.err


@pytest.mark.parametrize(
    "command", [("undrain", "mesa"), ("weight", "mesa", "100"), ("admit", "mesa")]
)
def test_undrain_full_weight_and_admit_print_no_expiry(
    capsys: Capture, served: ServedViews, command: tuple[str, ...]
) -> None:
    assert "until" not in ask(capsys, served, *command, "--for", "1h").out


def test_an_unconfirmed_decision_exits_3_without_links_and_1_if_a_peer_is_late(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.told, served.views.untold = [], ["fjord", "tundra"]
    assert ask(capsys, served, "forget", "mesa", "--yes").status == 3
    served.views.late = ["tundra"]
    done = ask(capsys, served, "forget", "mesa", "--yes")
    assert done.status == 1
    assert "no other cluster has confirmed this yet: fjord, tundra" in done.err


@pytest.mark.parametrize(
    "command",
    [
        ("drain", "Not a label"),
        ("drain", "mesa", "--service", "shop"),
        ("drain", "mesa", "--for", "soon"),
        ("drain", "mesa", "--reason", "x" * 300),
        ("weight", "mesa", "101"),
        ("stale", "panic"),
    ],
)
def test_invalid_arguments_exit_2_and_send_no_decision(
    capsys: Capture, served: ServedViews, command: tuple[str, ...]
) -> None:
    done = ask(capsys, served, *command)
    assert (done.status, done.out) == (2, "")
    assert served.views.decided == []


def test_missing_or_invalid_operator_credentials_send_no_decision(
    capsys: Capture, served: ServedViews, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("REPLICATOR_OPERATOR")
    done = ask(capsys, served, "drain", "mesa")
    assert done.status == 2
    assert "needs an operator's signature" in done.error
    assert "--operator DIR" in done.error
    save_pair(pair(CA, "fjord"), CA, tmp_path / "fjord")
    done = ask(capsys, served, "drain", "mesa", "--operator", str(tmp_path / "fjord"))
    assert done.status == 2
    assert "identifies cluster fjord, not an operator" in done.error
    (tmp_path / "kim" / "tls.key").write_bytes((tmp_path / "fjord" / "tls.key").read_bytes())
    done = ask(capsys, served, "drain", "mesa", "--operator", str(tmp_path / "kim"))
    assert "does not match tls.key" in done.error
    assert served.views.decided == []


@pytest.mark.parametrize(
    ("failure", "status"),
    [
        (CheckFailedError("mesa is forgotten", cure="admit it", code="cluster_forgotten"), 1),
        (InputError("no cluster mesa", cure="look", code="unknown_cluster"), 2),
        (JournalError("disk full", cure="free some space"), 3),
        (RefusedError("no operator of ours", cure="sign it", code="not_an_operator"), 4),
    ],
)
def test_an_agent_error_sets_the_exit_status_and_prints_its_fix(
    capsys: Capture, served: ServedViews, failure: ReplicatorError, status: int
) -> None:
    served.views.failure = failure
    done = ask(capsys, served, "drain", "mesa", "-o", "json")
    assert (done.status, done.out) == (status, "")
    assert f"{failure.message}; {failure.cure}" in done.error


def test_history_lists_decisions_without_operator_credentials(
    capsys: Capture, served: ServedViews, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("REPLICATOR_OPERATOR")
    assert ask(capsys, served, "history", "-o", "json").document["items"] == []
    at = 1_764_655_200_000_000_000
    made = decision("drain", Subject("mesa"), "drained", at=at, reason="INC-7", until=at + 10**9)
    served.views.decision_rows = [
        shown(made, holds=False),
        shown(decision("stale", Subject("", *CART), "keep")),
    ]
    done = ask(capsys, served, "history")
    assert done.out.splitlines()[0].split() == [
        *("AT", "BY", "KIND", "CLUSTER", "SERVICE", "SETTING", "UNTIL", "REASON")
    ]
    assert "2025-12-02T06:00:00.000Z  kim" in done.out
    assert "expired 2025-12-02T06:00:01.000Z  INC-7" in done.out
    assert "shop/cart" in done.out


def test_history_marks_replaced_decisions_and_warns_about_gaps(
    capsys: Capture, served: ServedViews
) -> None:
    made = [
        (decision("drain", Subject("mesa"), "drained", order=2), True),
        (decision("drain", Subject("mesa"), "undrained", order=4), False),
        (decision("weight", Subject("mesa"), 30, order=1), False),
    ]
    served.views.decision_rows = [
        shown(one, holds=not replaced) | {"replaced": replaced} for one, replaced in made
    ]
    done = ask(capsys, served, "history")
    assert [line.split()[6] for line in done.out.splitlines()[1:]] == ["replaced", "-", "-"]
    assert "some earlier ones are missing" in done.err


@pytest.mark.covers("EC50")
def test_admit_lists_the_decisions_still_in_force_for_the_cluster(
    capsys: Capture, served: ServedViews
) -> None:
    drains = [decision("drain", Subject(name), "drained") for name in ("mesa", "fjord")]
    served.views.decision_rows = [shown(one) for one in drains]
    done = ask(capsys, served, "admit", "mesa")
    assert done.status == 0
    assert "still in force: mesa drained by kim since 1970-01-01" in done.err
    assert "fjord" not in done.err


@pytest.mark.parametrize("since", ["yesterday", "2026-03-01T22:00", "-5m", ""])
def test_history_refuses_a_start_that_is_no_duration_or_lacks_a_zone(capsys, served, since):
    done = ask(capsys, served, "history", f"--since={since}")
    assert (done.status, "write it like 12h" in done.error) == (2, True)
