"""The only reasons for which connections may fail while a live, permitted pod exists."""

from enum import StrEnum


class Excuse(StrEnum):
    """If several apply, the first in this order is counted."""

    LISTED_BY_KUBERNETES = "listed-by-kubernetes"
    """The pod is local and its Service has a selector."""
    UNPROBEABLE = "unprobeable"
    """Probes skip the port or a NetworkPolicy blocks them, and its node, zone or cluster lacks two
    witnesses.
    """
    UNPROVEN = "unproven"
    """The leader may never have seen the port accept a probe, so its failures do not count. A port
    is sure to be *proven* once all its pods have been reachable for 10 s, or one of them for 40 s.
    A new leader may lack a proof from the last 16 s, or one that could not be written to the
    checkpoint.
    """
    SHARED_NODE_PORT = "shared-node-port"
    """A live pod answers at the same node port as the dead one."""
    NO_CONTRAST = "no-contrast"
    """The service has a live pod in that cluster, but none that answers on the same port number, so
    a policy could explain the failure. For a local pod: too little else answers, so the leader may
    be the one that is cut off.
    """
    LOCAL_POLICY = "local-policy"
    """The service has several local pods, all are dead, some of them time out, and another pod
    answers on one of their nodes. A dead node or zone is still left.
    """
    OVERLOAD = "overload"
    """The pod times out while other pods of its service in that cluster are overloaded. A dead
    node, zone or cluster is still left.
    """
    CANNOT_PROBE = "cannot-probe"
    """A local error, such as a lack of file descriptors, prevents the probes, and no standby can
    send them instead.
    """
    NOT_READY = "not-ready"
    """The dead pod is terminating, or is listed only by ``publishNotReadyAddresses``."""
    UNPUBLISHED = "unpublished"
    """The pods changed, but their cluster could not publish the change, or the local agent could
    not receive it.
    """
    LEADER_CHANGE = "leader-change"
    """The local leader changed less than 6 s ago. The times then start again."""
    API_FAULT = "api-fault"
    """The local API server fails the agent's reads or this service's writes, or the agent is
    waiting to retry them. It waits up to 60 s, and 50 s longer if an object was rejected as
    invalid. The times start again after failed reads.
    """
    UNSEEN_ALTERNATIVE = "unseen-alternative"
    """The leader cannot know yet that the other pods work. Each of them blocks probes, loses more
    than 5% of its packets, or came back less than 5 s ago. That time is 15 s after a fault of the
    pod or its node, and 30 s on a slow path. A pod that probes cannot test must wait for its
    cluster's recovery delay.
    """
    SLOW_PATH = "slow-path"
    """The path to the cluster is slow, or was in the last 30 s. The times are then 30 s longer."""
    STANDBY = "standby"
    """A node or pod died while no client used it, when it is probed less often. Its time counts
    from its first use, or from 30 s after the fault if that is earlier.
    """
    WITHIN_BOUND = "within-bound"
    """The time of guarantee 1 has not passed, or the pods changed less than 3 s ago."""


class Shortfall(StrEnum):
    """The only reasons for which goodput may stay below a reference.

    The last three apply only to the reference that also avoids lossy pods and flapping clusters.
    """

    BLOCKED_PROBES = "blocked-probes"
    """Clients reach some of the service's pods, but no local agent does, or none did less than 30 s
    ago. A local policy for a whole service is no exception if the leader can recognize it.
    """
    STALE_ROUTE = "stale-route"
    """``api-fault`` or ``unpublished`` applies, or did less than 30 s ago."""
    EXCUSED_POD = "excused-pod"
    """A dead pod has an excuse. Goodput must still reach that without probes, and that of routing
    which avoids the other dead pods.
    """
    PAUSING_CLUSTER = "pausing-cluster"
    """A cluster keeps pausing for more than 3 s, and the rest is too small for its load. Goodput
    must still reach that of routing which leaves the cluster from 2 s into each pause until 1 s
    after it.
    """
    PARTIAL_LOSS = "partial-loss"
    """The loss affects only a zone, node, service or pod, its cluster has another fault too, or
    probes cannot test the service's port and two nodes there.
    """
    RETRY_WAIT = "retry-wait"
    """Another cluster was overloaded in the last 3 minutes, so a move is not tried again yet. A new
    leader starts that wait again.
    """
    SMALL_REST = "small-rest"
    """The healthy pods in other clusters are fewer than ``min-ready``, or below the limit of
    ``routing.capacity``, allowing 15 points for the error of the measured loss. A cluster that is
    recovering from a fault does not count.
    """


def first(excuses):
    return min(excuses, key=list(Excuse).index)
