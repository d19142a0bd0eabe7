"""The leader is replaced by one of another release while a region is unreachable."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compat.agents import ROOT

pytestmark = pytest.mark.slow
WITH_CHECKPOINT = {
    "1.1": "9a7b799",
    "1.2": "c92441f4",
    "1.3": "fd328b95",
    "1.4": "b0fcd177",
    "1.5": "2ac9c78a",
    "1.6": "069e6751",
    "1.7": "9fc5b7bc",
    "1.8": "009b695b",
}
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


@pytest.mark.parametrize("version", WITH_CHECKPOINT)
def test_an_upgrade_during_an_outage_keeps_the_region_off_until_it_returns(
    source_of, tmp_path, version
):
    assert lead(source_of(WITH_CHECKPOINT[version]), "fail", tmp_path) == {"outage": [0]}
    assert lead(ROOT, "take-over", tmp_path) == OFF_UNTIL_IT_RETURNS


@pytest.mark.parametrize("version", ["1.4", "1.5", "1.7", "1.8"])
def test_a_rollback_during_an_outage_keeps_the_region_off_until_it_returns(
    source_of, tmp_path, version
):
    assert lead(ROOT, "fail", tmp_path) == {"outage": [0]}
    assert lead(source_of(WITH_CHECKPOINT[version]), "take-over", tmp_path) == OFF_UNTIL_IT_RETURNS
