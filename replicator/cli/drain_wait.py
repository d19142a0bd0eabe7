"""``drain --wait``: polls every cluster until it has written a drain."""

from __future__ import annotations

import time
from collections.abc import Collection

from replicator.cli.all_agents import ask_each
from replicator.cli.impact import is_too_old, why_unanswered
from replicator.console.output import connect, show_note
from replicator.errors import ReplicatorError
from replicator.formats import Json
from replicator.units import listed, plural

_POLL_SECONDS = 0.2
_PROGRESS_SECONDS = 1.0


def wait_for(agent: str, drain: Json, seconds: float) -> Json:
    """Wait for every reachable cluster, printing progress to standard error.

    A cluster that has responded once is awaited until the timeout, for example through a leader
    change. So are all others while the drain has reached no cluster but the agent's own and the
    drained one. Returns the ``confirmed`` and ``unconfirmed`` clusters, and whether the drain
    ``reached_nobody`` or ``timed_out``.
    """
    query = {
        "cluster": drain["cluster"],
        "service": drain["service"] or "",
        "order": drain["order"],
    }
    rows = sorted(connect(agent).items("clusters"), key=lambda row: not row["self"])
    waiting = {str(row["cluster"]): "" for row in rows}
    relay = next(iter(waiting), "")
    remaining = waiting.keys() - {relay, drain["cluster"]}
    has_spread = not remaining or not remaining.isdisjoint(drain["told"])
    responded = set[str]()
    confirmed, skipped = list[str](), dict[str, str]()
    deadline, print_at, shown = time.monotonic() + seconds, 0.0, ""
    while True:
        answers = _poll(agent, query, waiting.keys() | (() if has_spread else {relay}), relay)
        has_spread = has_spread or _has_spread(answers, relay, remaining, drain["untold"])
        for name, progress in [(name, answers[name]) for name in waiting if name in answers]:
            if isinstance(progress, ReplicatorError):
                is_needed = name == relay or (name in remaining and not has_spread)
                if is_needed and not is_too_old(progress):
                    waiting[name] = progress.message
                elif name not in responded or is_too_old(progress):
                    del waiting[name]
                    skipped[name] = why_unanswered(progress)
                continue
            responded.add(name)
            waiting[name] = _remaining(progress)
            if not waiting[name] and progress.get("shadowed"):
                del waiting[name]
                shadowed = plural(progress["shadowed"], "service")
                skipped[name] = f"it is in shadow mode for {shadowed}"
            elif not waiting[name]:
                del waiting[name]
                confirmed.append(name)
                show_note(f"{name} has written the drain")
        now = time.monotonic()
        if not waiting or now >= deadline:
            break
        line = "waiting for " + listed([f"{name} ({why})" for name, why in waiting.items() if why])
        if line != shown and now >= print_at:
            print_at, shown = now + _PROGRESS_SECONDS, line
            show_note(line)
        time.sleep(_POLL_SECONDS)
    missing = sorted((n, why or "it was not queried") for n, why in (skipped | waiting).items())
    return {
        "confirmed": sorted(confirmed),
        "unconfirmed": [{"cluster": name, "reason": reason} for name, reason in missing],
        "timed_out": bool(waiting),
        "reached_nobody": not has_spread,
    }


def _has_spread(
    answers: dict[str, Json | ReplicatorError], relay: str, remaining: set[str], peers: list[str]
) -> bool:
    """Whether a ``remaining`` cluster has the drain, by its own answer or that of ``relay``."""
    if any(_has_received(answers.get(name)) for name in remaining):
        return True
    own = answers[relay]
    if isinstance(own, ReplicatorError):
        return False
    if "received_by" in own:
        return not remaining.isdisjoint(own["received_by"])
    # Agents up to 1.10 report only on their configured peers, so the others cannot be required.
    return remaining.isdisjoint(peers)


def _has_received(progress: Json | ReplicatorError | None) -> bool:
    return isinstance(progress, dict) and progress.get("received") is True


def _poll(
    agent: str, query: Json, clusters: Collection[str], relay: str
) -> dict[str, Json | ReplicatorError]:
    """Ask ``relay`` first. All queries pass through its agent, so they fail if that one does."""

    def ask(name: str) -> Json:
        return connect(agent, name).drain_progress(query)

    first = ask_each((name for name in clusters if name == relay), ask)
    if any(isinstance(one, ReplicatorError) and not is_too_old(one) for one in first.values()):
        return first
    return first | ask_each((name for name in clusters if name != relay), ask)


def _remaining(progress: Json) -> str:
    """Describe what a cluster has yet to do; empty if it is done."""
    error = progress.get("error")
    if progress.get("received") is not True:
        return str(error or "it has not received the drain")
    if progress.get("pending") == 0:
        return ""
    pending = plural(progress.get("pending"), "service")
    return f"{pending} not written yet" + (f"; {error}" if error else "")
