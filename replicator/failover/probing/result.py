"""The outcome of a probe."""

from enum import StrEnum


class Result(StrEnum):
    """The outcome of one probe, which is a TCP connect to a pod's port."""

    ACCEPTED = "accepted"
    TIMEOUT = "timeout"
    REFUSED = "refused"
    NO_ROUTE = "no_route"
    LOCAL_ERROR = "local_error"
    """The agent could not try, which says nothing about the path."""
