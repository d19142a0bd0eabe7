"""The leader is replaced by one of another release while a region is unreachable."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compat.agents import ROOT
from tests.compat.releases import COMMITS, since

pytestmark = pytest.mark.slow
OFF_UNTIL_IT_RETURNS = {"outage": [0, 0], "after": 2, "problems": []}


def lead(tree, step, directory):
    script = Path(__file__).with_name("outage_leader.py").read_bytes()
    output = subprocess.check_output(
        [sys.executable, "-", step, directory],
        input=script,
        cwd=tree,
        env={**os.environ, "PYTHONPATH": str(tree)},
    )
    return json.loads(output.splitlines()[-1])


@pytest.mark.parametrize("version", since("1.1"))
def test_an_upgrade_during_an_outage_keeps_the_region_off_until_it_returns(
    source_of, tmp_path, version
):
    assert lead(source_of(COMMITS[version]), "fail", tmp_path) == {"outage": [0]}
    assert lead(ROOT, "take-over", tmp_path) == OFF_UNTIL_IT_RETURNS


@pytest.mark.parametrize("version", since("1.4"))
def test_a_rollback_during_an_outage_keeps_the_region_off_until_it_returns(
    source_of, tmp_path, version
):
    assert lead(ROOT, "fail", tmp_path) == {"outage": [0]}
    assert lead(source_of(COMMITS[version]), "take-over", tmp_path) == OFF_UNTIL_IT_RETURNS
