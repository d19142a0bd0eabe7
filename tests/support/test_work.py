"""The CPU limit of a test counts work, and not waiting."""

import time

import pytest

from tests.support.work import cpu_limit


def compute(seconds):
    end = time.process_time() + seconds
    while time.process_time() < end:
        pass


def test_the_cpu_limit_fails_a_block_that_computes_for_longer():
    with pytest.raises(pytest.fail.Exception, match="s of CPU time"), cpu_limit(0.05):
        compute(5)


def test_the_cpu_limit_lets_a_block_finish_that_waits_for_longer():
    began = time.monotonic()
    with cpu_limit(1):
        time.sleep(1.2)
    assert time.monotonic() - began > 1
