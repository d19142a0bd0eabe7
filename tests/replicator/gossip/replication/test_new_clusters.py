"""Decisions about a cluster that has not connected yet."""

import pytest

from replicator.errors import NotFoundError
from replicator.gossip.origins.decisions import ADMITTED, FORGOTTEN, MEMBER, WEIGHT, Subject
from tests.support.decisions import submit_decision
from tests.support.replica_mesh import ReplicaMesh


@pytest.fixture
def fjord():
    mesh = ReplicaMesh("fjord", "mesa", "east-1")
    mesh["fjord"].replica.expect_members(["mesa", "east-1"], mesh.now)
    return mesh["fjord"]


@pytest.mark.parametrize("name", ["green", "mesa2", "mesa-b", "east-2", "west-1", "mesb"])
def test_a_new_cluster_takes_a_weight_after_the_advised_admit(fjord, name):
    with pytest.raises(NotFoundError, match=f"first run `replicator admit {name}`"):
        submit_decision(fjord, WEIGHT, Subject(name), 0)
    submit_decision(fjord, MEMBER, Subject(name), ADMITTED)
    weight = submit_decision(fjord, WEIGHT, Subject(name), 0)
    assert fjord.replica.decisions.rules.settings == {weight.topic: 0}
    with pytest.raises(NotFoundError, match=f"did you mean {name}"):
        submit_decision(fjord, WEIGHT, Subject(f"{name}x"), 0)


@pytest.mark.parametrize("then", [ADMITTED, FORGOTTEN])
def test_a_mistyped_admission_does_not_block_the_right_name(fjord, then):
    for name, setting in (("nroth", ADMITTED), ("nroth", then), ("north", ADMITTED)):
        submit_decision(fjord, MEMBER, Subject(name), setting)
    weight = submit_decision(fjord, WEIGHT, Subject("north"), 0)
    assert fjord.replica.decisions.rules.settings == {weight.topic: 0}
