"""Uses the standby replica's probes to tell a fault of the leader's node from one of the pods.

This module does no I/O and reads no clock. The standby *repeats* failed probes. A node *wins* if it
connects where the other does not. Where the standby has won last, both nodes send the next probes
as a *pair*. The standby's result counts unless the leader has won more pairs, as it does if the
standby's own node loses packets.

That choice is made before a probe is sent, so loss that both nodes see is measured at its true
share however often the choice changes. One win therefore suffices for it. Blaming the leader's node
takes many wins, and only in pairs, because a repeat also wins when a brief outage has just ended.

While the two nodes disagree, as under packet loss, a pod gets up to twice as many probes. At most
64 repeats per cluster are in flight, and eight for pods that are already set aside. ``doctor``
reports ``leader_node_impaired`` until 15 s after the last probe that succeeded only from the
standby's node.
"""

from dataclasses import dataclass
from math import inf

from replicator.failover.probing.groups import Probe, Target
from replicator.failover.probing.result import Result
from replicator.failover.probing.series import BREAK_FAILURES

_MEMORY_SECONDS = 15.0
"""How long a win is remembered: longer than the time between probes of a pod in use."""
_PAIRS_PER_WIN = 4
_MOST_PAIRS = 16
"""One lost packet costs few pairs, but they continue while the leader loses one probe in five."""
_MOST_LEAD = 4
"""A leader that goes blind loses its lead within this many pairs."""
_BLAME_RUN = 15
"""With equal loss the standby wins at most one pair in four, so such a run has odds of 1e-9."""
_BLAME_SCORE = 32.0
_DEFEAT_COST = 4.0
_DRAW_COST = 0.1
"""The test for partial loss. A win scores 1; with equal loss, this score has odds of 1e-9 too."""
_FREE_REPEATS = 8
MOST_REPEATS = 64
"""Repeats in flight. Beyond the first number, they are only for pods that may get a verdict."""
_TARGET_REST_SECONDS = 2.5
_HOST_REST_SECONDS = 1.0
"""Dead pods must leave room for others, but each pod and node gets two tries before its verdict."""
_SILENCE_SECONDS = 1.0
"""A standby that declines probes is taken to be gone once it has sent no result for this long."""

type _Key = tuple[str, str]


@dataclass(slots=True)
class _Tally:
    """Scores the probes that succeeded from only one of the leader and the standby replica.

    There is one score for each pod port, node, zone and cluster that both have probed.
    """

    kept_at: float = -inf
    leader_won: bool = False
    pairs_left: int = 0
    run: int = 0
    score: float = 0.0
    convincing: bool = False
    # Probes of one tick may share their fate, so each tick scores at most one win and one draw.
    win_tick: float = -inf
    draw_tick: float = -inf

    def prefer_standby(self, now: float) -> None:
        self.kept_at = now
        self.leader_won = False
        self.pairs_left = min(self.pairs_left + _PAIRS_PER_WIN, _MOST_PAIRS)

    def prefer_leader(self, now: float) -> None:
        self.kept_at = now
        self.leader_won = True
        self.pairs_left = 0
        self._deduct(_DEFEAT_COST)

    def score_win(self, tick: float) -> None:
        if tick > self.win_tick:
            self.win_tick = tick
            self.run = self.run + 1
            self.score = min(self.score + 1, _BLAME_SCORE)
            self.convincing |= self.run >= _BLAME_RUN or self.score >= _BLAME_SCORE

    def score_draw(self, tick: float) -> None:
        self.pairs_left = max(self.pairs_left - 1, 0)
        self._deduct(_DRAW_COST if tick > self.draw_tick else 0.0)
        self.draw_tick = max(self.draw_tick, tick)

    def _deduct(self, cost: float) -> None:
        self.run = 0
        self.score = max(self.score - cost, 0.0)
        self.convincing &= self.score > 0


class SecondOpinion:
    """Uses the standby replica's probes to tell a fault of the leader's node from dead pods.

    It decides which probes the standby sends too, and whose result counts.
    """

    def __init__(self) -> None:
        self._tallies: dict[_Key, _Tally] = {}
        self._resting_until: dict[_Key, float] = {}
        self._repeats = 0
        self._answered_at = self._won_at = self._blamed_at = -inf
        self._standby_gone = False
        self._lead = 0
        """The recent pairs that the leader has won, less those that the standby has."""

    @property
    def trusts_standby(self) -> bool:
        """Whether the standby replica's result counts, not the leader's, when both send a probe."""
        return self._lead <= 0

    def blames_leader(self, now: float) -> bool:
        """Whether the leader's probes keep failing at pods that the standby replica reaches."""
        return now - self._blamed_at < _MEMORY_SECONDS

    def expire(self, now: float) -> None:
        """Forget old comparisons of the leader's and standby's probes. Call it every second."""
        self._resting_until = {key: end for key, end in self._resting_until.items() if end > now}
        self._tallies = {
            key: tally
            for key, tally in self._tallies.items()
            if now - min(tally.kept_at, self._won_at) < _MEMORY_SECONDS
        }

    def wants_pair(self, probe: Probe) -> bool:
        """Whether the leader and the standby replica should both send this probe.

        They should where the standby recently connected and the leader did not. The most specific
        recent difference decides: at this pod port, else on its node, in its zone or in its
        cluster.
        """
        if self._standby_gone or not self._tallies:
            return False
        tallies = [self._tallies[key] for key in _keys(probe.target) if key in self._tallies]
        for tally in tallies:
            if tally.leader_won:
                # No pair renews this win, and forgetting it would cost another failed probe.
                tally.kept_at = probe.started
        deciding = (tally for tally in tallies if tally.leader_won or tally.pairs_left)
        return next((not tally.leader_won for tally in deciding), False)

    def without_standby(self, own: Result, now: float) -> Result:
        """Return the result to record for a probe that the standby replica declined to send too.

        That is the leader's result, ``own``. But if the leader's node is known to be at fault, a
        failure becomes ``LOCAL_ERROR``, so that it does not count as packet loss.
        """
        outvoted = self.blames_leader(now) and now - self._won_at < _SILENCE_SECONDS
        return Result.LOCAL_ERROR if outvoted and own is not Result.ACCEPTED else own

    def end_pair(self, probe: Probe, own: Result, second: Result, now: float) -> None:
        """Compare the leader's (``own``) and the standby replica's results of the same probe.

        The comparison decides whose results count later, and whether the leader's node is at fault.
        """
        self._note_results(probe.target, own, second, now)
        if Result.LOCAL_ERROR in {own, second}:
            return
        won = (own is Result.ACCEPTED) - (second is Result.ACCEPTED)
        self._lead = max(-_MOST_LEAD, min(self._lead + won, _MOST_LEAD))
        for tally in self._tallies_of(probe.target):
            if not won:
                tally.score_draw(probe.started)
            elif won > 0:
                tally.prefer_leader(now)
            else:
                tally.score_win(probe.started)
                if tally.convincing:
                    self._blamed_at = now

    def begin_repeat(self, target: Target, now: float) -> bool:
        """Decide whether the standby replica retries a probe that failed from the leader.

        If so, the caller must pass the results to :meth:`end_repeat`.
        """
        address, host, *_ = _keys(target)
        if self._repeats >= MOST_REPEATS or now < self._resting_until.get(address, -inf):
            return False
        if self._repeats >= _FREE_REPEATS:
            if (
                not target.ever_accepted
                or target.is_set_aside()
                or now < self._resting_until.get(host, -inf)
            ):
                return False
            self._resting_until[host] = now + _HOST_REST_SECONDS
        self._resting_until[address] = now + _TARGET_REST_SECONDS
        self._repeats += 1
        return True

    def end_repeat(self, target: Target, own: Result, second: Result, now: float) -> None:
        """Record the results of the leader's failed probe and of the standby's retry."""
        self._repeats -= 1
        self._note_results(target, own, second, now)

    def _note_results(self, target: Target, own: Result, second: Result, now: float) -> None:
        if second is Result.LOCAL_ERROR:
            self._standby_gone = now - self._answered_at > _SILENCE_SECONDS
            return
        self._standby_gone = False
        self._answered_at = now
        # If the leader cannot even try, the standby's failures are needed too.
        if own is Result.LOCAL_ERROR:
            self._lead = min(self._lead, 0)
        only_standby_connected = second is Result.ACCEPTED and own is not second
        if own is Result.LOCAL_ERROR or only_standby_connected:
            self._won_at = now
            self._resting_until.pop(_keys(target)[0], None)
            for tally in self._tallies_of(target):
                tally.prefer_standby(now)

    def _tallies_of(self, target: Target) -> list[_Tally]:
        return [self._tallies.setdefault(key, _Tally()) for key in _keys(target)]


def needs_any_success(target: Target) -> bool:
    """Whether a probe of this pod port counts as successful if either replica connects.

    Normally only one result counts, the leader's or the standby's. Either success counts on a port
    that has never accepted a probe, and after several failures, where it disproves an outage. After
    fewer failures it would only hide packet loss and overload.
    """
    return not target.ever_accepted or any(
        group.seen.failures >= BREAK_FAILURES for group in target.groups
    )


def _keys(target: Target) -> tuple[_Key, ...]:
    """Return the keys under which to score a pod's port and its node, zone and cluster."""
    return (
        ("target", f"{target.address} {target.kind.port}"),
        ("node", target.host),
        ("zone", target.zone or ""),
        ("cluster", ""),
    )
