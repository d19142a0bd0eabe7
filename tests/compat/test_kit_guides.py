"""Correct types that follow the test kit's earlier guides still pass, with warnings as errors."""

import re
import subprocess
import warnings
from importlib.util import find_spec

import pytest
from hypothesis import strategies as st

from crdt.testing import AssumptionWarning, Budget, Crdt, check_laws, operation
from tests.compat.agents import ROOT
from tests.compat.releases import RELEASES

PAGES = (
    "docs/testing-kit.md",
    "docs/crdt-kit/guide.md",
    "docs/crdt-kit/search.md",
    "docs/crdt-kit/stores.md",
    "kit/README.md",
)


def pushed(name, new, join, **operations):
    """Up to 1.7, the guide said only to pass the join as both ``merge`` and ``effect``."""
    return Crdt(name=name, new=new, merge=join, effect=join, operations=operations)


def counter_with_fixed_members():
    def join(state, delta):
        return state | {name: max(state[name], count) for name, count in delta.items()}

    increment = operation(lambda state, at: {at.replica: state[at.replica] + 1})
    return pushed("counter", lambda _: dict.fromkeys("abc", 0), join, increment=increment)


def tree_that_needs_parents():
    def join(state, delta):
        for path in sorted(delta):
            if path[:-1] in state:
                state = state | {path}
        return state

    def insert(state, at, index):
        return {(*sorted(state)[index % len(state)], (at.replica, at.time))}

    return pushed("tree", lambda _: {()}, join, insert=operation(insert, st.integers(0, 3)))


def register_with_32_bit_times():
    write = operation(lambda _, at, value: (at.time.to_bytes(4), at.replica, value), st.booleans())
    return pushed("register", lambda _: (), max, write=write)


@pytest.mark.parametrize(
    "budget",
    [Budget(examples=50, longest=8), pytest.param(Budget(), marks=pytest.mark.slow)],
    ids=["small", "default"],
)
@pytest.mark.parametrize(
    "make", [counter_with_fixed_members, tree_that_needs_parents, register_with_32_bit_times]
)
def test_a_type_that_excludes_batches_or_pauses_passes_with_a_warning(make, budget):
    with warnings.catch_warnings(record=True, action="error") as caught:
        check_laws(make(), budget=budget)
    assert [warning.category for warning in caught] == [AssumptionWarning]


def examples(release):
    """Return the examples of a release whose third-party libraries are installed."""
    command = ["git", "grep", "-h", "--no-line-number", "", release, "--", *PAGES]
    try:
        text = subprocess.check_output(command, cwd=ROOT, encoding="utf-8")
    except OSError, subprocess.CalledProcessError:
        pytest.skip("needs the repository's Git history")
    blocks = re.findall(r"(?:<!-- needs (\w+) -->\n)?```python\n(.*?)```", text, re.DOTALL)
    return {code for needs, code in blocks if not needs or find_spec(needs)}


@pytest.mark.slow
@pytest.mark.filterwarnings("error::crdt.testing.AssumptionWarning")
@pytest.mark.parametrize("release", RELEASES)
def test_the_examples_that_a_release_added_to_its_guide_run_without_a_warning(release):
    earlier = map(examples, RELEASES[: RELEASES.index(release)])
    for code in sorted(examples(release).difference(*earlier)):
        exec(code, {"__name__": "page"})  # noqa: S102 - our own page
