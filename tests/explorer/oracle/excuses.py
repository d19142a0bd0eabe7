"""The only reasons for which connections may fail while a live, permitted pod exists."""

from enum import StrEnum


class Excuse(StrEnum):
    """The manual lists each one. If several apply, the first in this order is counted."""

    LISTED_BY_KUBERNETES = "listed-by-kubernetes"
    UNPROBEABLE = "unprobeable"
    UNPROVEN = "unproven"
    SHARED_NODE_PORT = "shared-node-port"
    NO_CONTRAST = "no-contrast"
    LOCAL_POLICY = "local-policy"
    OVERLOAD = "overload"
    CANNOT_PROBE = "cannot-probe"
    NOT_READY = "not-ready"
    UNPUBLISHED = "unpublished"
    LEADER_CHANGE = "leader-change"
    API_FAULT = "api-fault"
    UNSEEN_ALTERNATIVE = "unseen-alternative"
    SLOW_PATH = "slow-path"
    STANDBY = "standby"
    WITHIN_BOUND = "within-bound"


class Shortfall(StrEnum):
    """The only reasons for which goodput may stay below a reference. The manual lists each one."""

    BLOCKED_PROBES = "blocked-probes"
    STALE_ROUTE = "stale-route"
    EXCUSED_POD = "excused-pod"
    PAUSING_CLUSTER = "pausing-cluster"
    PARTIAL_LOSS = "partial-loss"
    RETRY_WAIT = "retry-wait"
    SMALL_REST = "small-rest"


def first(excuses):
    return min(excuses, key=list(Excuse).index)
