"""Recognizes the error with which an older agent rejects a newer query."""

from __future__ import annotations

from replicator.errors import ReplicatorError


def why_unanswered(error: ReplicatorError) -> str:
    """Explain why an agent did not respond to a query that version 1.0 lacks."""
    return "its agent is too old; upgrade it" if is_too_old(error) else error.message


def is_too_old(error: ReplicatorError) -> bool:
    """Whether an agent rejected a query because it does not implement it."""
    return error.code in {"not_abroad", "not_found"}
