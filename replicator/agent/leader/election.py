"""Runs leader election against the cluster's Lease.

:mod:`clusters.lease.election` decides which request to send and when. Requests run concurrently, so
a slow write delays no read; one that misses its deadline is cancelled and counts as failed.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import structlog

from clusters.errors import ClusterError, ClusterUnavailableError, LeaseConflictError
from clusters.lease.election import Elector
from clusters.lease.steps import REFUSED, Answer, AskLeader, ReadLease, Step, WriteLease
from clusters.lease.store import LeaseStore
from clusters.runtime.clock import Clock, Deadline, cancel_all, wait_at_most
from clusters.runtime.problem import Problem

_MIN_WAIT_SECONDS = 0.001
_STALLED_SECONDS = 1.0
"""A timer of the election that is this late is logged. The stall can have begun 0.5 s earlier."""
_SLOW_SECONDS = 2.5
"""A Lease write that takes longer is reported."""
_ATTEMPT_SECONDS = 10.0
"""How long a standby reports the outcome of its last attempt to acquire the Lease."""
_SLOW_CURE = "check etcd and the admission webhooks; exempt the agent's namespace from the webhooks"
_UNREADABLE_CURE = "check the API server and the network from this pod to it"
_log = structlog.get_logger()

type Ask = Callable[[str], Awaitable[Answer | None]]
"""Asks the agent at an address whether it leads. The result is None if no agent responds."""


class Leadership:
    """One agent's participation in leader election."""

    def __init__(
        self,
        store: LeaseStore,
        elector: Elector,
        clock: Clock,
        ask: Ask,
        is_out_of_date: Callable[[], bool] = lambda: False,
    ) -> None:
        """``is_out_of_date()`` says whether this agent's certificate is outside its validity."""
        self._is_out_of_date = is_out_of_date
        self._last_answer = REFUSED
        self._store = store
        self.elector = elector
        self._clock = clock
        self._ask = ask
        self._wake = asyncio.Event()
        self._changed = asyncio.Event()
        self._errors: dict[type[Step], ClusterError] = {}
        """The error of the latest read and of the latest write, if they failed."""
        self._succeeded: dict[type[Step], float] = {}
        self._writes: list[WriteLease] = []
        self._write_seconds = self._write_ended = 0.0
        self._was_cut_off = False

    @property
    def me(self) -> str:
        """This agent's holder identity in the Lease."""
        return self.elector.me

    @property
    def holder(self) -> str:
        """Instance ID of the last observed Lease holder; empty if there is none."""
        return self.elector.holder

    @property
    def leads(self) -> bool:
        """Whether this agent acquired the Lease and has seen no other holder since."""
        return self.elector.number is not None

    @property
    def confirmed(self) -> bool:
        """Whether the Lease named this agent so recently that it may write to the cluster."""
        return self.elector.confirmed(self._clock.monotonic())

    @property
    def cut_off(self) -> bool:
        """Whether this agent leads but cannot read the Lease."""
        return self.elector.cut_off(self._clock.monotonic())

    def may_publish(self, epoch: int) -> bool:
        """Return whether this agent may send a head of ``epoch`` to its peers."""
        return self.elector.may_publish(epoch, self._clock.monotonic())

    def vouches(self, epoch: int) -> bool:
        """Return whether this agent may tell peers that its state in ``epoch`` is current."""
        return epoch <= (self.elector.number or 0) and not self.cut_off

    def answer(self) -> Answer:
        """Return the response to a standby's question."""
        return self.elector.answer(self._clock.monotonic())

    @property
    def is_holder_out_of_date(self) -> bool:
        """Whether the Lease's holder is known to have a certificate outside its validity."""
        if self.holder == self.me:
            return self._is_out_of_date()
        answer = self._last_answer
        return answer.instance == self.holder and answer.certificate_out_of_date

    async def until(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Wait for a condition on the election; return False if ``seconds`` pass first."""
        async with contextlib.AsyncExitStack() as stack:
            if seconds is not None:
                stack.enter_context(contextlib.suppress(TimeoutError))
                deadline = Deadline(self._clock, self._clock.monotonic() + seconds)
                await stack.enter_async_context(deadline)
            while not condition():
                await self._changed.wait()
        return bool(condition())

    async def follow(self, changed: Callable[[], None], reconnected: Callable[[], None]) -> None:
        """Report the election's progress until cancelled.

        ``changed`` is called whenever the permission to publish may have changed, and
        ``reconnected`` when the leader reads the Lease again after an outage.
        """
        while True:
            was_cut_off = self._was_cut_off
            await self._changed.wait()
            if was_cut_off and self.leads and not self._was_cut_off:
                reconnected()
            changed()

    async def won(self) -> int:
        """Wait to become leader and return the term number, which exceeds all earlier ones."""
        while (number := self.elector.number) is None:
            await self._changed.wait()
        return number

    def doubt(self) -> None:
        """Suspend writes to the cluster until the Lease has been read again."""
        self.elector.doubt(self._clock.monotonic())
        self._wake.set()

    def read_ahead(self) -> None:
        """See :meth:`Elector.read_ahead`."""
        if self.elector.read_ahead(self._clock.monotonic()):
            self._wake.set()

    async def verify(self, seconds: float) -> bool:
        """Read the Lease; return whether it names this agent within ``seconds``."""
        self.doubt()
        return await self.until(lambda: self.confirmed, seconds)

    def exceed(self, epoch: int) -> None:
        """Raise the Lease's term number above ``epoch``, to keep up with the local origin."""
        self.elector.exceed(epoch, self._clock.monotonic())
        if epoch >= (self.elector.number or 0):
            self._wake.set()

    async def release(self, seconds: float) -> None:
        """Leave the election and wait up to ``seconds`` for the Lease to be released."""
        self.elector.stop(self._clock.monotonic())
        self._wake.set()
        await self.until(lambda: self.elector.finished, seconds)

    def problems(self) -> list[Problem]:
        """Report a Lease that cannot be read, and failing or slow writes."""
        unreadable = self._errors.get(ReadLease)
        if self.cut_off:
            why = "no response" if unreadable is None else unreadable.message
            message = (
                f"the leader cannot read its Lease ({why}); it updates no EndpointSlices, and "
                "other clusters see this one go stale"
            )
            cure = (unreadable and unreadable.cure) or _UNREADABLE_CURE
            return [Problem("leader_cut_off", message, cure)]
        if error := unreadable or self._errors.get(WriteLease):
            return [error.as_problem()]
        now = self._clock.monotonic()
        seconds = max([self._write_seconds, *(now - write.began for write in self._writes)])
        if seconds < _SLOW_SECONDS:
            return []
        message = f"a Lease write takes {seconds:.0f} s, so failover writes are probably late too"
        return [Problem("lease_slow", message, _SLOW_CURE)]

    async def run(self) -> None:
        """Run the election until this agent is deposed, has released the Lease or is cancelled."""
        requests: set[asyncio.Task[None]] = set()
        try:
            while not self.elector.finished:
                self._wake.clear()
                self.elector.is_out_of_date = self._is_out_of_date()
                while (step := self.elector.step(self._clock.monotonic())) is not None:
                    requests.add(asyncio.create_task(self._execute(step)))
                self._announce()
                await self._sleep_until(self.elector.wake_at)
                for request in [pending for pending in requests if pending.done()]:
                    requests.remove(request)
                    request.result()
            self._announce()
        finally:
            await cancel_all(requests)

    async def _sleep_until(self, due: float) -> None:
        """Wait for that time or for new input, and log if the process did not run meanwhile."""
        wait = max(due - self._clock.monotonic(), _MIN_WAIT_SECONDS)
        await wait_at_most(self._clock, self._wake, wait)
        if (late := self._clock.monotonic() - due) >= _STALLED_SECONDS:
            _log.warning("agent_stalled", seconds=round(late, 2))

    def _announce(self) -> None:
        if self.cut_off and not self._was_cut_off:
            _log.warning("leader_cut_off")
        elif self._was_cut_off and self.leads and not self.cut_off:
            _log.info("leader_reconnected")
        self._was_cut_off = self.cut_off
        if not self.leads and self._clock.monotonic() - self._write_ended > _ATTEMPT_SECONDS:
            self._errors.pop(WriteLease, None)
            self._write_seconds = 0.0
        self._changed.set()
        self._changed = asyncio.Event()

    async def _execute(self, step: Step) -> None:
        try:
            if isinstance(step, AskLeader):
                await self._question(step)
            else:
                await self._request(step)
        finally:
            self._wake.set()

    async def _question(self, step: AskLeader) -> None:
        with contextlib.suppress(TimeoutError):
            async with Deadline(self._clock, step.until):
                answer = await self._ask(step.address)
            if answer is not None:
                self._last_answer = answer
                self.elector.answered(step, answer)

    async def _request(self, step: ReadLease | WriteLease) -> None:
        try:
            async with Deadline(self._clock, step.until):
                if isinstance(step, ReadLease):
                    record = await self._store.read()
                    self.elector.was_read(step, record, self._clock.monotonic())
                else:
                    await self._write(step)
        except TimeoutError:
            verb = "write"
            cure = _SLOW_CURE
            if isinstance(step, ReadLease):
                verb = "read"
                cure = _UNREADABLE_CURE
            message = f"a Lease {verb} got no response within {step.until - step.began:.0f} s"
            self._failed(step, ClusterUnavailableError(message, cure=cure, code="lease_slow"))
        except ClusterError as error:
            self._failed(step, error)
        else:
            # A leader whose renewals succeed stops reading, so no read would clear a read error.
            for kind in (ReadLease, type(step)):
                self._errors.pop(kind, None)
                self._succeeded[kind] = max(step.began, self._succeeded.get(kind, step.began))

    async def _write(self, step: WriteLease) -> None:
        self._writes.append(step)
        try:
            record = await self._store.write(step.claim, step.after)
        except LeaseConflictError:
            self.elector.conflicted(step, self._clock.monotonic())
        else:
            self.elector.wrote(step, record, self._clock.monotonic())
        finally:
            self._writes.remove(step)
            self._write_ended = self._clock.monotonic()
            self._write_seconds = self._write_ended - step.began

    def _failed(self, step: ReadLease | WriteLease, error: ClusterError) -> None:
        self.elector.failed(step, self._clock.monotonic())
        if step.began < self._succeeded.get(type(step), step.began):
            return
        previous = self._errors.get(type(step))
        self._errors[type(step)] = error
        if previous is None or previous.code != error.code:
            _log.warning("lease_failing", code=error.code, why=str(error))
