"""Removes what a failing schedule does not need in order to fail."""

from dataclasses import replace

from testbed.world.schedule import Schedule

_OPTIONS = (
    "clients",
    "families",
    "node_ports",
    "fallback",
    "reuse_addresses",
    "standby",
    "node_agents",
)


def minimize(schedule, fails):
    """Return a smaller schedule for which ``fails(schedule)`` is still true."""

    def attempt(**changes):
        nonlocal schedule
        candidate = replace(schedule, **changes)
        if (
            candidate != schedule
            and (candidate.services or candidate.members or candidate.writers)
            and fails(candidate)
        ):
            schedule = candidate

    def remove_steps(size):
        for end in range(len(schedule.steps), 0, -size):
            attempt(steps=schedule.steps[: max(0, end - size)] + schedule.steps[end:])

    remove_steps(4)
    for option in _OPTIONS:
        attempt(**{option: getattr(Schedule({}), option)})
    for service in list(schedule.services):
        attempt(
            services={name: pods for name, pods in schedule.services.items() if name != service},
            steps=tuple(step for step in schedule.steps if not _mentions(step, service)),
        )
    remove_steps(1)
    return schedule


def _mentions(step, service):
    return any(word.rpartition("=")[2] == service for word in step.arguments)
