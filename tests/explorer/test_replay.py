"""A failure can be saved, shortened and replayed."""

import re

from testbed.world.schedule import Schedule
from tests.explorer.generator import draw
from tests.explorer.minimizer import minimize
from tests.explorer.runner import play


def test_a_schedule_survives_its_text_form():
    for seed in range(20):
        assert Schedule.parse(str(draw(seed))) == draw(seed)


def test_two_plays_of_a_schedule_have_the_same_trace():
    def trace():
        lines = []
        play(draw(6), trace=lines.append)
        return [re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", "", line) for line in lines]

    first = trace()
    assert any(" uses " in line for line in first)
    assert trace() == first


def test_the_minimizer_keeps_only_what_a_failure_needs():
    schedule = Schedule.parse("""
        services: {web: /a/a, pay: /a/a}
        fallback: true
        steps: [1 cut west 5, 2 drop west pod=web 5, 3 scale west pay ab, 4 silence east 5]
    """)
    needed = schedule.steps[1::2]
    minimized = minimize(schedule, lambda candidate: set(needed) <= set(candidate.steps))
    assert minimized == Schedule({"web": "/a/a"}, needed)
