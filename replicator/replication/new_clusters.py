"""Tells the name of a cluster that has yet to join from a mistyped one."""

from __future__ import annotations

from collections.abc import Collection

from replicator.errors import NotFoundError, did_you_mean

_WITHOUT_NUMBERS = str.maketrans("", "", "0123456789")


def looks_mistyped(name: str, known: Collection[str]) -> bool:
    """Whether a name is one slip away from a known one. Another number is not a slip."""
    stem = name.translate(_WITHOUT_NUMBERS)
    unrelated = (other for other in known if other.translate(_WITHOUT_NUMBERS) != stem)
    return any(_is_one_edit_apart(name, other) for other in unrelated)


def _is_one_edit_apart(one: str, other: str) -> bool:
    """Whether one character is added, missing, replaced or swapped with the next."""
    while one and one[:1] == other[:1]:
        one, other = one[1:], other[1:]
    swapped = one[1:2] + one[:1] + one[2:]
    return other in {one[1:], swapped} or other[1:] in {one, one[1:]}


def unknown_cluster(name: str, known: Collection[str]) -> NotFoundError:
    """Build the error for a decision about an unknown cluster, with the way to announce one."""
    step = f"run `replicator admit {name}`"
    if looks_mistyped(name, known):
        step = "add it to this agent's peers (config.peers in the chart) and restart the agent"
    suggestion = did_you_mean(name, sorted(known))
    start = f"{suggestion} If" if suggestion else "see replicator clusters; if"
    cure = f"{start} {name} has yet to join, first {step}"
    return NotFoundError(f"no cluster {name} is known", cure=cure)
