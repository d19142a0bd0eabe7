"""When expiry notices are repeated."""

from structlog.testing import capture_logs

from clusters.errors import ClusterError
from clusters.runtime.clock import race
from clusters.runtime.problem import Problem
from replicator.agent.expiry_notices import ExpiryNotices
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time


@in_virtual_time
async def test_a_notice_is_repeated_hourly_and_a_failed_event_after_a_minute():
    clock, minutes = VirtualClock(), []
    start, problem = clock.monotonic(), Problem("certificate_ends", "it ends")

    async def record(_):
        minutes.append(round((clock.monotonic() - start) / 60))
        if len(minutes) == 1:
            raise ClusterError("forbidden")

    with capture_logs() as logs:
        await race(ExpiryNotices(lambda: [problem], clock, record).run(), clock.sleep(3700))
    assert minutes == [0, 1, 60]
    assert [one["event"] for one in logs].count(problem.code) == 2
