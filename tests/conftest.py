"""Settings for all tests: selection, temporary files, garbage collection and Hypothesis."""

import gc
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import pytest
import structlog
from aiohttp import web_app
from hypothesis import HealthCheck, Phase, find, settings
from hypothesis import strategies as st
from structlog.dev import ConsoleRenderer, plain_traceback

from clusters import immutable
from tests.gate.parts import IN_CI, IN_RELEASE_CHECK, in_extended_directory, parts_of_item

immutable.FROZEN = True  # Before any value type is imported.

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # A shell ignores SIGINT in background jobs, and child processes would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The default profile is "quick", which has fixed examples. --hypothesis-profile selects another.
settings.register_profile(
    "thorough",
    derandomize="CI" in os.environ,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    print_blob=True,
    max_examples=100,
)
settings.register_profile(
    "quick", settings.get_profile("thorough"), derandomize=True, database=None, max_examples=30
)
settings.register_profile(
    "mutants",
    settings.get_profile("thorough"),
    derandomize=True,
    database=None,
    phases=(Phase.explicit, Phase.generate),
)
settings.load_profile("quick")

gc.set_threshold(20_000, 10, 10)

# By default, rich highlights each logged traceback, which is slow.
_renderer = ConsoleRenderer(colors=False, exception_formatter=plain_traceback)
structlog.configure(processors=[*structlog.get_config()["processors"][:-1], _renderer])

_SHORT_BASE = pytest.StashKey[str]()
_LONGEST_BASE = len("/tmp/pytest-of-runner")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    """Keep ``tmp_path`` short, because macOS limits the path of a Unix socket to 104 bytes."""
    default = Path(tempfile.gettempdir()).resolve() / f"pytest-of-{os.environ.get('USER', '')}"
    if config.option.basetemp is None and len(str(default)) > _LONGEST_BASE:
        config.stash[_SHORT_BASE] = tempfile.mkdtemp(prefix="t", dir="/tmp")
        config.option.basetemp = config.stash[_SHORT_BASE]


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session):
    """Remove the short directory, unless it has the files of a failed test."""
    if _SHORT_BASE in session.config.stash and not session.testsfailed:
        shutil.rmtree(session.config.stash[_SHORT_BASE], ignore_errors=True)


def pytest_addoption(parser):
    parser.addoption("--covers", metavar="ID", help="run only the tests of a requirement, as P24")
    parser.addoption(
        "--part", action="append", choices=[*IN_CI, *IN_RELEASE_CHECK], help="run only these parts"
    )


def pytest_ignore_collect(collection_path, config):
    """Spare each worker of ``make test`` the import of the extended directories."""
    only_quick = set(config.getoption("part") or ()) == {"quick"}
    return (only_quick and in_extended_directory(collection_path)) or None


def pytest_collection_modifyitems(config, items):
    if parts := set(config.getoption("part") or ()):
        items[:] = [item for item in items if parts & parts_of_item(item)]
    if wanted := config.getoption("covers"):
        items[:] = [x for x in items if any(wanted in m.args for m in x.iter_markers("covers"))]


def pytest_itemcollected(item):
    if sys.platform != "linux" and (marker := item.get_closest_marker("linux")):
        item.add_marker(pytest.mark.skip(reason=f"needs Linux: {marker.args[0]}"))


def pytest_collection_finish():
    """Keep the imported modules and collected tests out of every later garbage collection."""
    # The first search registers Hypothesis's generator, and warns if its owner is frozen by then.
    find(st.none(), lambda _: True)
    gc.freeze()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """One spare worker fills the waits for sockets and processes; each costs a full collection."""
    return (os.cpu_count() or 1) + 1


@pytest.fixture(autouse=True)
def _release_stopped_agents():
    """Clear aiohttp's cache of handlers, which keeps whole agents alive, and so their threads.

    Thousands of idle threads slow down every reading of the process's CPU time.
    """
    yield
    web_app._cached_build_middleware.cache_clear()


@pytest.fixture(autouse=True)
def _no_contained_errors(request):
    """Fail a test in which an agent, in this process or another, contained an internal error."""
    if request.node.get_closest_marker("defects"):
        yield
        return
    from clusters.runtime.defects import Guard  # noqa: PLC0415 - after ``immutable.FROZEN`` is set

    folder = request.getfixturevalue("tmp_path") if "tmp_path" in request.fixturenames else None
    errors, leave = [], Guard.__exit__

    def noting(guard, kind, error, traceback):
        if contained := leave(guard, kind, error, traceback):
            errors.append(error)
        return contained

    Guard.__exit__ = noting
    yield
    Guard.__exit__ = leave
    if errors:
        raise AssertionError("an agent contained an internal error") from errors[0]
    for pattern in ("*.log", "*/*.log", "*/*/*.log", "*/*/logs/*.log") if folder else ():
        for log in filter(Path.is_file, folder.glob(pattern)):
            assert b"defect_contained" not in log.read_bytes(), f"see {log}"
