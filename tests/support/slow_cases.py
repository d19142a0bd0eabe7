"""Leaves most cases of a costly test to the release check.

A case is one value, a plain tuple of values or a ``pytest.param``. A named tuple is one value.
"""

import pytest

_PARAM = type(pytest.param())


def slow_after_first(cases):
    """Return parameters for ``parametrize``, of which only the first runs in CI."""
    return [_marked(case, is_slow=number > 0) for number, case in enumerate(cases)]


def slow_except_every(step, cases):
    """Return parameters for ``parametrize``, of which one in ``step`` runs in CI."""
    return [_marked(case, is_slow=number % step > 0) for number, case in enumerate(cases)]


def _marked(case, *, is_slow):
    if not isinstance(case, _PARAM):
        case = pytest.param(*case) if type(case) is tuple else pytest.param(case)
    marks = [*case.marks, pytest.mark.slow] if is_slow else case.marks
    return pytest.param(*case.values, id=case.id, marks=marks)
