"""Finds agent pods that keep crashing, and therefore cannot report that themselves."""

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

from clusters.runtime.problem import Problem
from replicator.cli.console.cluster_access import AGENTS, ALIASED_AGENTS, kubectl
from replicator.errors import UnreachableError
from replicator.formats import Json
from replicator.units import listed

_REPEATED_RESTARTS = 2
"""A leader that loses its Lease restarts once, which is no crash loop."""
_STABLE_AFTER = timedelta(minutes=10)
"""A run of this length resets the kubelet's back-off, but not the pod's restart count."""


def crashing_agents(context: str | None, namespace: str) -> Problem | None:
    """Report the pods in a crash loop. Return None if there are none, or they cannot be read."""
    try:
        pods = _pods(context, namespace, AGENTS) or _pods(context, namespace, ALIASED_AGENTS)
    except UnreachableError, ValueError, KeyError:
        return None
    now = datetime.now(UTC)
    names = sorted(pod["metadata"]["name"] for pod in pods if _is_crashing(pod, now))
    if not names:
        return None
    where = [*(["--context", context] if context else []), "--namespace", namespace]
    command = shlex.join(["kubectl", *where, "logs", names[0], "--previous"])
    return Problem(
        "agent_crashing",
        f"agent pods keep crashing: {listed(names)}",
        f"read the reason with `{command}`; if the log has none, use `kubectl describe pod`",
    )


@contextmanager
def explaining_crashes(context: str | None, namespace: str) -> Iterator[None]:
    """Name the crashing pods, if there are any, when the block cannot reach an agent."""
    try:
        yield
    except UnreachableError as error:
        if error.code == "kubectl" or not (crash := crashing_agents(context, namespace)):
            raise
        message = f"{crash.message}; {error.message}"
        raise UnreachableError(message, cure=crash.cure, code=crash.code) from error


def _pods(context: str | None, namespace: str, selector: str) -> list[Json]:
    options = "--namespace", namespace, "--selector", selector, "--request-timeout=10s"
    return list(json.loads(kubectl(context, "get", "pods", *options, "--output", "json"))["items"])


def _is_crashing(pod: Json, now: datetime) -> bool:
    status = pod.get("status", {})
    if status.get("phase") in {"Succeeded", "Failed"} or "deletionTimestamp" in pod["metadata"]:
        return False
    return any(
        _keeps_restarting(container, now) for container in status.get("containerStatuses", ())
    )


def _keeps_restarting(container: Json, now: datetime) -> bool:
    """Between its back-off periods, a crashing container is running or terminated.

    Its exit code says nothing, because an agent that fails its liveness probe stops cleanly.
    """
    state = container.get("state", {})
    if state.get("waiting", {}).get("reason") == "CrashLoopBackOff":
        return True
    ended = state.get("terminated") or container.get("lastState", {}).get("terminated")
    if not ended or container.get("ready") or container.get("restartCount", 0) < _REPEATED_RESTARTS:
        return False
    finished = _time(ended, "finishedAt") or _time(state.get("running", {}), "startedAt") or now
    started = _time(ended, "startedAt") or finished
    return now - finished < _STABLE_AFTER and finished - started < _STABLE_AFTER


def _time(state: Json, field: str) -> datetime | None:
    """The kubelet reports an unknown time as null or as the Unix epoch."""
    text = state.get(field)
    return datetime.fromisoformat(text) if text and not text.startswith("1970-") else None
