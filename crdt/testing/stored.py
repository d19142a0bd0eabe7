"""Rejects a stored or hand-written schedule that does not fit the type.

A replay would otherwise blame the type for the exception, or skip the event and pass.
"""

import inspect

from crdt.testing.lifetimes import unwrapped
from crdt.testing.schedule import Do, Event, Restart, Schedule, Split, is_possible
from crdt.testing.shorten import participants
from crdt.testing.subject import Crdt, unknown_operation


def check_schedule[S](crdt: Crdt[S], schedule: Schedule) -> None:
    """Raise ValueError for the first event of ``schedule`` that ``crdt`` cannot run."""
    for event in schedule.events:
        if isinstance(event, Do) and event.operation not in crdt.operations:
            raise unknown_operation(crdt, event.operation)
        if problem := _problem(crdt, event, len(schedule.names)):
            raise ValueError(f"{crdt.name}: the schedule's {event} {problem}")


def _problem[S](crdt: Crdt[S], event: Event, replicas: int) -> str | None:
    if not isinstance(event, Split) and any(replica >= replicas for replica in participants(event)):
        return f"names a missing replica; use 0 to {replicas - 1}, or raise `replicas`"
    if not is_possible(crdt, event):
        if isinstance(event, Restart):
            return "restarts the server, whose state the kit treats as durable; restart a client"
        return "connects two clients; send the message through the server, which is replica 0"
    if isinstance(event, Do) and not _fits(crdt, event):
        wanted = len(crdt.operations[event.operation].arguments)
        return f"has the wrong number of arguments; the operation takes {wanted}"
    return None


def _fits[S](crdt: Crdt[S], event: Do) -> bool:
    """Return whether the operation accepts the arguments, which defaults may make optional."""
    operation = crdt.operations[event.operation]
    if len(event.arguments) == len(operation.arguments):
        return True
    try:
        signature = inspect.signature(unwrapped(operation.run), follow_wrapped=False)
    except TypeError, ValueError:  # many built-in functions have no signature
        return True
    try:
        signature.bind("state", "at", *event.arguments)
    except TypeError:
        return False
    return True
