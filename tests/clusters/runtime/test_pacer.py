"""The pacer bounds the work of one iteration of the event loop."""

import asyncio
from types import SimpleNamespace

import pytest

from clusters.runtime.pacer import Pacer


@pytest.mark.parametrize(("cost", "expected"), [(0, 9), (3, 2), (4, 1)])
def test_tasks_wait_only_once_the_iteration_has_used_its_time(cost, expected):
    steps = []
    clock = SimpleNamespace(monotonic=lambda: cost * sum(map(str.isalpha, steps)))
    pacer = Pacer(clock, seconds=3)

    async def work(name):
        for _ in range(3):
            await pacer.turn()
            steps.append(name)

    async def run():
        tasks = [asyncio.create_task(work(name)) for name in "abc"]
        while not all(task.done() for task in tasks):
            await asyncio.sleep(0)
            steps.append("|")

    asyncio.run(run())
    assert max(map(len, "".join(steps).split("|"))) == expected
    assert sum(map(str.isalpha, steps)) == 9
