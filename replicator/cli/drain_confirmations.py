"""Decides from the clusters' answers which of them ``drain --wait`` still waits for. No I/O."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from replicator.errors import ReplicatorError
from replicator.units import plural

if TYPE_CHECKING:
    from replicator.cli.results import WaitKeys
    from replicator.formats.decisions import TakenDecision
    from replicator.formats.impact import DrainProgress

    Answers = Mapping[str, DrainProgress | ReplicatorError]


class Confirmations:
    """The clusters that have written a drain, those that are awaited, and those that are skipped.

    A cluster that has responded once stays awaited, for example through a leader change. So do the
    remaining clusters, which are all but the relay and the drained one, until the drain has reached
    one of them.
    """

    def __init__(self, drain: TakenDecision, clusters: Sequence[str]) -> None:
        """The first of ``clusters`` is the relay, through whose agent all queries pass."""
        self.relay = next(iter(clusters), "")
        self.waiting = dict.fromkeys(clusters, "")
        """What each awaited cluster has yet to do; empty until it has been queried."""
        self._remaining = set(clusters) - {self.relay, drain["cluster"]}
        self._has_spread = not self._remaining or not self._remaining.isdisjoint(drain["told"])
        self._responded = set[str]()
        self._confirmed = list[str]()
        self._skipped = dict[str, str]()

    def to_ask(self) -> set[str]:
        """Return the awaited clusters, and the relay while its receipts matter."""
        return set(self.waiting) if self._has_spread else {*self.waiting, self.relay}

    def note(self, answers: Answers) -> list[str]:
        """Record one round of answers, and return the clusters that it confirms."""
        self._has_spread = self._has_spread or self._shows_spread(answers)
        known = len(self._confirmed)
        for name in [name for name in self.waiting if name in answers]:
            answer = answers[name]
            if isinstance(answer, ReplicatorError):
                self._note_error(name, answer)
            else:
                self._note_progress(name, answer)
        return self._confirmed[known:]

    def result(self) -> WaitKeys:
        """Return the outcome if the wait ends now."""
        missing = sorted((self._skipped | self.waiting).items())
        return {
            "confirmed": sorted(self._confirmed),
            "unconfirmed": [
                {"cluster": name, "reason": why or "it was not queried"} for name, why in missing
            ],
            "unfinished": sorted(self._responded.intersection(self.waiting)),
            "timed_out": bool(self.waiting),
            "reached_nobody": not self._has_spread,
        }

    def _shows_spread(self, answers: Answers) -> bool:
        """Whether a remaining cluster has the drain, by its own answer or that of the relay."""
        if any(_has_received(answers.get(name)) for name in self._remaining):
            return True
        own = answers[self.relay]
        if isinstance(own, ReplicatorError):
            return False
        return not self._remaining.isdisjoint(own["received_by"])

    def _note_error(self, name: str, error: ReplicatorError) -> None:
        if name == self.relay or (name in self._remaining and not self._has_spread):
            self.waiting[name] = error.message
        elif name not in self._responded:
            self._skip(name, error.message)

    def _note_progress(self, name: str, progress: DrainProgress) -> None:
        self._responded.add(name)
        if unfinished := _unfinished(progress):
            self.waiting[name] = unfinished
        elif shadowed := progress.get("shadowed"):
            self._skip(name, f"it is in shadow mode for {plural(shadowed, 'service')}")
        else:
            del self.waiting[name]
            self._confirmed.append(name)

    def _skip(self, name: str, why: str) -> None:
        del self.waiting[name]
        self._skipped[name] = why


def _has_received(progress: DrainProgress | ReplicatorError | None) -> bool:
    return isinstance(progress, dict) and progress.get("received") is True


def _unfinished(progress: DrainProgress) -> str:
    """Describe what a cluster has yet to do; empty if it is done."""
    error = progress.get("error")
    if progress.get("received") is not True:
        return str(error or "it has not received the drain")
    if progress.get("pending") == 0:
        return ""
    pending = plural(progress.get("pending"), "service")
    return f"{pending} not written yet" + (f"; {error}" if error else "")
