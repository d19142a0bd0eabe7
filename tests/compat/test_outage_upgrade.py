"""The leader is replaced by one of another release while a region is unreachable."""

import json

import pytest

from tests.compat.agents import FIXTURES, ROOT
from tests.compat.record import run_script
from tests.compat.releases import COMMITS, PREVIOUS, since

pytestmark = pytest.mark.slow
OFF_UNTIL_IT_RETURNS = {"outage": [0, 0], "after": 2, "problems": []}


def lead(tree, step, directory):
    return json.loads(run_script(tree, "outage_leader.py", step, directory).splitlines()[-1])


@pytest.mark.parametrize("version", since("1.1"))
def test_an_upgrade_during_an_outage_keeps_the_region_off_until_it_returns(version):
    left = FIXTURES / COMMITS[version] / "outage"
    assert lead(ROOT, "take-over", left) == OFF_UNTIL_IT_RETURNS


def test_a_rollback_during_an_outage_keeps_the_region_off_until_it_returns(source_of, tmp_path):
    assert lead(ROOT, "fail", tmp_path) == {"outage": [0]}
    assert lead(source_of(COMMITS[PREVIOUS]), "take-over", tmp_path) == OFF_UNTIL_IT_RETURNS
