"""Creates signed operator decisions and submits them to replicas."""

from typing import Any

from replicator.gossip.origins.decisions import (
    FORGOTTEN,
    MEMBER,
    Decision,
    Setting,
    Subject,
    described,
    outdoing,
)
from testbed.signers import operator
from tests.support.replica_mesh import Node


def decision(
    kind: str, subject: Subject, setting: Setting, order: int = 1, by: str = "kim", **more: Any
) -> Decision:
    """Return a decision that :class:`~testbed.signers.FakeVerifier` accepts."""
    return Decision(kind, subject, setting, order, by, more.pop("at", 1), **more).signed(
        operator(by)
    )


def shown(decision: Decision, *, holds: bool = True) -> dict[str, Any]:
    """Return a decision as the HTTP API reports it."""
    document = described(decision)
    return document | {
        "holds": holds,
        "in_force": holds and decision.has_effect,
        "ends": document["until"],
    }


def submit_decision(
    node: Node, kind: str, subject: Subject, setting: Setting, by: str = "kim", **more: Any
) -> Decision:
    """Sign a decision that supersedes the current one, and submit it as the CLI does."""
    replica, origin = node.replica, subject.cluster
    if kind == MEMBER and setting == FORGOTTEN:
        remote = replica.remotes.get(origin)
        own = replica.own.epoch if origin == replica.own.origin else 0
        more.setdefault("epoch", own if remote is None else remote.version.epoch)
    at = more.pop("at", node.wall_ns)
    wanted = Decision(kind, subject, setting, 1, by, at, **more)
    made = outdoing(wanted, replica.decisions.table.get(wanted.topic)).signed(operator(by))
    replica.decisions.accept(made, node.wall_ns)
    node.perform(replica.learn([made], node.mesh.now, node.wall_ns))
    return made
