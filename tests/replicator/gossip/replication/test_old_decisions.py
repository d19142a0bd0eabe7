"""Decisions from the past neither block a new one nor replace it."""

import pytest

from replicator.errors import CheckFailedError, NotFoundError
from replicator.gossip.origins.decisions import (
    ADMITTED,
    DECISION_LIMIT,
    DRAIN,
    DRAINED,
    FORGOTTEN,
    MEMBER,
    UNDRAINED,
    WEIGHT,
    Subject,
)
from replicator.gossip.protocol.signatures import Span
from tests.replicator.gossip.replication.meshes import started
from tests.support.decisions import decision, submit_decision
from tests.support.replica_mesh import settle
from tests.support.slow_cases import slow_after_first

MESA, CART = Subject("mesa"), Subject("mesa", "shop", "cart")


@pytest.fixture
def mesh():
    """Fjord and mesa are linked, and tundra is absent. Fjord has slices of mesa's cart."""
    made = started("fjord", "mesa", "tundra", meshed=False)
    made["fjord"].replica.decisions.written = lambda: {"mesa": {CART.key}}
    made.connect("fjord", "mesa")
    made.run(1.0)
    return made


def learn(node, decisions):
    node.perform(node.replica.learn(decisions, node.mesh.now, node.wall_ns))


def previews(count, kind=WEIGHT, setting=10):
    subjects = (Subject("mesa", f"pr-{number}", "cart") for number in range(count))
    return [decision(kind, subject, setting, at=2, until=3) for subject in subjects]


def settings_after_return(mesh):
    mesh.connect("fjord", "tundra")
    settle(mesh, 12)
    return [mesh[name].replica.decisions.rules.settings for name in ("fjord", "mesa", "tundra")]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("old", "subject"),
    slow_after_first([((WEIGHT, 10), MESA), ((WEIGHT, 10), CART), ((DRAIN, DRAINED), MESA)]),
)
def test_a_drain_reaches_all_clusters_although_previews_fill_the_table(mesh, old, subject):
    learn(mesh["fjord"], previews(DECISION_LIMIT, *old))
    submit_decision(mesh["fjord"], DRAIN, subject, DRAINED)
    assert settings_after_return(mesh) == [{(DRAIN, subject): DRAINED}] * 3


@pytest.mark.extended
def test_an_old_undrain_in_an_overfull_table_reaches_the_cluster_that_missed_it(mesh):
    learn(mesh["tundra"], [decision(DRAIN, CART, DRAINED)])
    learn(mesh["fjord"], [decision(DRAIN, CART, UNDRAINED, 2), *previews(DECISION_LIMIT)])
    assert settings_after_return(mesh) == [{(DRAIN, CART): UNDRAINED}] * 3


def test_a_returning_cluster_with_more_but_earlier_decisions_does_not_undo_a_drain(mesh):
    for setting in (DRAINED, UNDRAINED):
        submit_decision(mesh["tundra"], DRAIN, Subject("tundra"), setting)
    mesh.run(1.0)
    drain = submit_decision(mesh["fjord"], DRAIN, Subject("tundra"), DRAINED)
    assert settings_after_return(mesh) == [{drain.topic: DRAINED}] * 3


def test_service_weights_get_a_warning_at_800_and_are_refused_at_900(mesh):
    fjord = mesh["fjord"]
    for count, codes in ((799, []), (800, ["decisions_near_limit"])):
        learn(fjord, previews(count))
        assert [one.code for one in fjord.replica.decisions.problems(fjord.wall_ns)] == codes
    weight = decision(WEIGHT, CART, 5)
    learn(fjord, previews(899))
    fjord.replica.decisions.accept(weight, fjord.wall_ns)
    learn(fjord, previews(900))
    with pytest.raises(CheckFailedError, match="limit of 900"):
        fjord.replica.decisions.accept(weight, fjord.wall_ns)


@pytest.mark.parametrize("earlier", [[], [decision(DRAIN, Subject("gone"), DRAINED)]])
def test_a_readmitted_cluster_can_be_undrained_before_it_connects(mesh, earlier):
    fjord = mesh["fjord"]
    learn(fjord, [*earlier, decision(MEMBER, Subject("gone"), FORGOTTEN)])
    submit_decision(fjord, MEMBER, Subject("gone"), ADMITTED)
    submit_decision(fjord, DRAIN, Subject("gone"), UNDRAINED)
    with pytest.raises(NotFoundError):
        submit_decision(fjord, DRAIN, Subject("typo"), UNDRAINED)


def test_only_ending_decisions_whose_subject_exists_must_be_repeated(mesh):
    fjord = mesh["fjord"]
    fjord.verifier.spans["kim"] = Span(0, fjord.wall_ns + 10**15)
    needed = {decision(MEMBER, Subject("gone"), FORGOTTEN), decision(DRAIN, CART, DRAINED)}
    missing = Subject("gone"), Subject("unknown"), Subject("mesa", "pr-1", "cart")
    learn(fjord, [*needed, *(decision(DRAIN, subject, DRAINED) for subject in missing)])
    assert set(fjord.replica.decisions.ending(fjord.wall_ns)) == needed
