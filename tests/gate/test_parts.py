"""Every test runs in CI or in the release check."""

import re
from itertools import combinations

import pytest

from tests.gate.parts import DIRECTORIES, IN_CI, IN_RELEASE_CHECK, MARKERS, TESTS, parts_of

ROOT = TESTS.parent
SOURCES = ("bench", "clusters", "crdt", "deploy", "examples", "replicator", "testbed", "tests")
DEFINES_A_TEST = re.compile(r"^(def test_|async def test_|class Test[A-Z])", re.MULTILINE)


@pytest.mark.extended
def test_every_test_belongs_to_ci_or_the_release_check_whatever_its_markers():
    modules = (path for name in SOURCES for path in (ROOT / name).rglob("*.py"))
    files = [path for path in modules if DEFINES_A_TEST.search(path.read_text("utf-8"))]
    files.remove(TESTS / "cilium/scenarios.py")  # A test of the part `kernel` runs this file.
    assert "tests/cilium/scenarios.py" in (TESTS / "e2e/test_cilium.py").read_text("utf-8")
    used = set()
    for size in range(len(MARKERS) + 1):
        for markers in combinations(MARKERS, size):
            for path in files:
                parts = parts_of(path, set(markers))
                assert parts, f"nothing runs the tests of {path} with the markers {markers}"
                used |= parts
    assert used == {*IN_CI, *IN_RELEASE_CHECK}


def test_ci_runs_its_parts_without_a_selection_of_its_own():
    recipe = re.search(r"^test:.*?\n\n", (ROOT / "Makefile").read_text(), re.MULTILINE | re.DOTALL)
    commands = recipe[0].replace("$(PY) -m", "") + (ROOT / ".ci/run").read_text()
    assert set(re.findall(r"--part=([\w-]+)", commands)) == set(IN_CI)
    assert re.findall(r"""[ "'](-m|-k|--deselect|--ignore)\b""", commands) == []


@pytest.mark.parametrize("directory", DIRECTORIES)
def test_each_listed_directory_has_tests(directory):
    assert list((TESTS / directory).glob("test_*.py"))


def test_each_end_to_end_test_on_a_lone_node_has_the_kernel_marker():
    for path in (TESTS / "e2e").rglob("test_*.py"):
        text = path.read_text("utf-8")
        assert "testbed.lone_node" not in text or "pytest.mark.kernel" in text, path


def has_unmarked_test(source):
    marks = source.count("pytest.mark.extended")
    is_marked_per_test = marks == source.count("@pytest.mark.extended")
    return is_marked_per_test and marks < len(DEFINES_A_TEST.findall(source))


def test_every_package_with_its_own_tests_keeps_a_quick_test_file():
    packages = ("clusters", "crdt", "replicator")
    files = [path for name in packages for path in (TESTS / name).rglob("test_*.py")]
    quick = [path for path in files if has_unmarked_test(path.read_text("utf-8"))]
    assert {path.parent for path in quick} == {path.parent for path in files}


def test_the_scheduled_workflow_runs_every_part_of_the_release_check():
    workflow = (ROOT / ".github/workflows/release-check.yaml").read_text()
    assert f"part: [{', '.join(IN_RELEASE_CHECK)}]" in workflow


@pytest.mark.parametrize(
    ("file", "markers", "parts"),
    [
        ("project/test_mutants.py", {"covers"}, {"quick"}),
        ("explorer/test_blame.py", set(), {"extended"}),
        ("explorer/test_blame.py", {"slow"}, {"slow"}),
        ("integration/quick/test_agents.py", set(), {"quick"}),
        ("integration/modes/test_oracle.py", set(), {"extended"}),
        ("compat/test_upgrade.py", {"extended"}, {"extended"}),
        ("project/test_mutants.py", {"sim"}, {"slow"}),
        ("project/test_mutants.py", {"e2e"}, {"slow-e2e"}),
        ("e2e/test_lease.py", {"e2e"}, {"quick-e2e"}),
        ("e2e/test_mtu.py", {"e2e", "kernel"}, {"kernel"}),
        ("install/test_upgrade.py", {"e2e"}, {"install"}),
        ("support/clock.py", set(), set()),
    ],
)
def test_the_file_and_the_markers_decide_the_parts(file, markers, parts):
    assert parts_of(TESTS / file, markers) == parts


def test_ci_uses_the_oldest_and_the_newest_python_that_the_package_lists():
    listed = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
    used = re.findall(r"find_python (3\.\d+)", (ROOT / ".ci/run").read_text())
    assert used == [listed[0], listed[-1]]
