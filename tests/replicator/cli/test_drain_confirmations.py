"""Which clusters `drain --wait` waits for. The relay is hub, and old is drained."""

import pytest

from replicator.cli.drain_confirmations import Confirmations
from replicator.errors import UnreachableError

DONE = {"received": True, "pending": 0}
WRITING = {"received": True, "pending": 2, "error": "forbidden"}
UNTOLD = {"received": False}
DOWN = UnreachableError("down")
ALONE = DONE | {"received_by": []}


def after(rounds, told=()):
    drain = {"cluster": "old", "told": told}
    confirmations = Confirmations(drain, ["hub", "old", "rest"])
    for answers in rounds:
        confirmations.note(answers)
    return confirmations


@pytest.mark.parametrize(
    ("answers", "reason", "awaited"),
    [
        ([], "it was not queried", True),
        ([UNTOLD], "it has not received the drain", True),
        ([WRITING], "2 services not written yet; forbidden", True),
        ([WRITING, DOWN], "2 services not written yet; forbidden", True),
        ([DOWN], "down", False),
        ([DONE | {"shadowed": 1}], "it is in shadow mode for 1 service", False),
    ],
)
def test_an_unconfirmed_cluster_is_awaited_only_if_it_may_still_write(answers, reason, awaited):
    rounds = [{"hub": DONE, "old": DONE}, *({"rest": one} for one in answers)]
    assert after(rounds, told=["rest"]).result() == {
        "confirmed": ["hub", "old"],
        "unconfirmed": [{"cluster": "rest", "reason": reason}],
        "unfinished": ["rest"] if awaited and answers else [],
        "timed_out": awaited,
        "reached_nobody": False,
    }


@pytest.mark.parametrize(
    ("hub", "rest", "has_spread"),
    [
        (ALONE, DOWN, False),
        (ALONE, WRITING, True),
        (DONE | {"received_by": ["old"]}, DOWN, False),
        (DONE | {"received_by": ["rest"]}, DOWN, True),
        (DOWN, DOWN, False),
    ],
)
def test_the_relay_and_the_remaining_clusters_are_asked_until_the_drain_has_spread(
    hub, rest, has_spread
):
    confirmations = after([{"hub": hub, "old": DOWN, "rest": rest}])
    assert confirmations.result()["reached_nobody"] is not has_spread
    assert (confirmations.to_ask() == {"hub", "rest"}) is not has_spread


def test_a_cluster_is_reported_only_in_the_round_that_confirms_it():
    confirmations = after([])
    assert confirmations.note({"hub": ALONE, "old": WRITING, "rest": UNTOLD}) == ["hub"]
    assert confirmations.note({"hub": ALONE, "old": DONE, "rest": DONE}) == ["old", "rest"]
    assert confirmations.to_ask() == set()
