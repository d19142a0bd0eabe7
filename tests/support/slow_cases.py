"""Leaves the repetitions of a long test to the release check."""

import pytest


def slow_after_first(cases):
    """Return parameters for ``parametrize``, of which only the first runs in CI."""
    first, *others = (case if isinstance(case, tuple) else (case,) for case in cases)
    return [pytest.param(*first), *(pytest.param(*case, marks=pytest.mark.slow) for case in others)]


def slow_except_every(step, cases):
    """Return parameters for ``parametrize``, of which one in ``step`` runs in CI."""
    return [
        pytest.param(case, marks=pytest.mark.slow if number % step else ())
        for number, case in enumerate(cases)
    ]
