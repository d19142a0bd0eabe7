"""The only definition of which tests ``make test``, CI and the release check run."""

import os
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

TESTS = Path(__file__).parents[1]
MARKERS = frozenset({"e2e", "sim", "slow"})
IN_CI = ("quick", "extended", "quick-e2e")
_BY_GROUP = ("--dist", "loadgroup", "--no-loadscope-reorder")
_FITS_TWO_SETS = (os.cpu_count() or 1) >= 4
"""A set of test clusters needs two cores, or its tests miss their time limits."""
IN_RELEASE_CHECK = {
    "slow": ("-n", "auto", "--dist", "worksteal"),
    "slow-e2e": ("-n", "4", *_BY_GROUP),
    "kernel": ("-n", "4", *_BY_GROUP),
    "install": ("-n", "2", *_BY_GROUP) if _FITS_TWO_SETS else (),
}
"""The parts in running order, with their options for pytest."""
EXTENDED = (
    "bench/*",
    "clusters/slices/test_plan_cache.py",
    "compat/test_command_json.py",
    "compat/test_upgrade.py",
    "containment/*",
    "crdt/testing/test_crashes.py",
    "crdt/testing/test_detection.py",
    "crdt/testing/test_failure_reports.py",
    "crdt/testing/test_long_runs.py",
    "crdt/testing/test_real_stores.py",
    "explorer/*",
    "integration/*",
    "modes/*",
    "replicator/companions/test_service_changes.py",
    "replicator/lab/simulation/test_determinism.py",
    "replicator/lab/simulation/test_routing.py",
    "replicator/lab/simulation/test_schedules.py",
    "replicator/probing/test_imperfect_paths.py",
    "replicator/probing/test_packet_loss.py",
    "replicator/probing/test_reachability.py",
    "replicator/probing/test_second_node.py",
    "replicator/probing/test_service_reachability.py",
    "replicator/probing/test_zone_reachability.py",
    "replicator/replication/test_work_per_step.py",
    "security/*",
)
"""The files that CI runs, but that take too much CPU time for ``make test``."""
ALWAYS_QUICK = (
    "integration/test_agent_certificate_rotation.py",
    "integration/test_agents.py",
    "integration/test_doctor.py",
    "integration/test_global_services.py",
    "integration/test_kubernetes_writes.py",
    "integration/test_mutual_tls.py",
)
"""The exceptions, with which ``make test`` still covers whole agents, TLS and the API client."""


@cache
def is_extended(path: Path) -> bool:
    """Whether ``make test`` leaves this test file to CI."""
    if not path.is_relative_to(TESTS) or not path.match("test_*.py"):
        return False
    name = path.relative_to(TESTS).as_posix()
    return name not in ALWAYS_QUICK and any(fnmatch(name, pattern) for pattern in EXTENDED)


@cache
def _needs_root(path: Path) -> bool:
    return "testbed.lone_node" in path.read_text("utf-8")


def parts_of(path: Path, markers: set[str]) -> set[str]:
    """Return the parts that run a test with these markers in this file."""
    if not path.is_relative_to(TESTS) or not path.match("test_*.py"):
        return set()
    if path.is_relative_to(TESTS / "install") and markers & MARKERS:
        return {"install"}
    if not markers & MARKERS:
        return {"extended" if is_extended(path) else "quick"}
    if "e2e" not in markers:
        return {"slow"}
    if _needs_root(path):
        return {"kernel"}
    # CI looks for end-to-end tests only in their directory.
    quick = "slow" not in markers and path.is_relative_to(TESTS / "e2e")
    return {"quick-e2e" if quick else "slow-e2e"}


def parts_of_item(item) -> set[str]:
    return parts_of(item.path, {marker.name for marker in item.iter_markers()})
