"""``drain --wait``: polls every cluster until it has written a drain."""

import time
from collections.abc import Collection
from typing import TYPE_CHECKING

from replicator.cli.all_agents import ask_each
from replicator.cli.console.output import connect, show_note
from replicator.cli.drain_confirmations import Confirmations
from replicator.errors import ReplicatorError
from replicator.units import listed

if TYPE_CHECKING:
    from replicator.cli.drain_confirmations import Answers
    from replicator.cli.results import WaitKeys
    from replicator.formats.decisions import TakenDecision
    from replicator.formats.impact import DrainProgress

_POLL_SECONDS = 0.2
_PROGRESS_SECONDS = 1.0


def wait_for(agent: str, drain: TakenDecision, seconds: float) -> WaitKeys:
    """Wait up to ``seconds`` for every reachable cluster, printing progress to standard error."""
    rows = sorted(connect(agent).items("clusters"), key=lambda row: not row["self"])
    confirmations = Confirmations(drain, [str(row["cluster"]) for row in rows])
    deadline = time.monotonic() + seconds
    print_at = 0.0
    shown = ""
    while True:
        answers = _poll(agent, drain, confirmations.to_ask(), confirmations.relay)
        for name in confirmations.note(answers):
            show_note(f"{name} has written the drain")
        now = time.monotonic()
        waiting = confirmations.waiting
        if not waiting or now >= deadline:
            return confirmations.result()
        line = "waiting for " + listed([f"{name} ({why})" for name, why in waiting.items() if why])
        if line != shown and now >= print_at:
            print_at = now + _PROGRESS_SECONDS
            shown = line
            show_note(line)
        time.sleep(_POLL_SECONDS)


def _poll(agent: str, drain: TakenDecision, clusters: Collection[str], relay: str) -> Answers:
    """Ask ``relay`` first. All queries pass through its agent, so they fail if that one does."""
    query = {
        "cluster": drain["cluster"],
        "service": drain["service"] or "",
        "order": drain["order"],
    }

    def ask(name: str) -> DrainProgress:
        return connect(agent, name).drain_progress(query)

    first = ask_each((name for name in clusters if name == relay), ask)
    if any(isinstance(answer, ReplicatorError) for answer in first.values()):
        return first
    return first | ask_each((name for name in clusters if name != relay), ask)
