"""Keeps ``doctor`` and ``status`` working with agents and CLIs of release 1.5 and earlier.

Only this module parses the sentences in their messages.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from clusters.problem import Problem
from replicator.diagnosis.codes import Trait, rule_of
from replicator.diagnosis.steps import Step, Trace
from replicator.formats import Json
from replicator.routing.reasons import wording_of

if TYPE_CHECKING:
    from replicator.formats.errors import ErrorText
    from replicator.formats.routing import RouteSummary
    from replicator.formats.status import Status


_RELEASED_IN_PROBLEMS = {
    *("addresses_not_exported", "addresses_not_imported", "annotation_ignored", "file_ignored"),
    *("certificate_id_refused", "fallback_on_cilium", "fallback_undecided", "imports_waiting"),
    *("node_not_covered", "unmatched_setting", "xds_unknown_resource"),
}
_STEPS = {
    "drained": (Step.DRAINED, "run `replicator undrain {}`"),
    "withdrawn": (Step.NOT_HEARD, "restore the connection to {}"),
    "address_overlap": (
        Step.ADDRESSES,
        "set source.advertise to nodes in {}, or use distinct pod CIDRs",
    ),
    "address_rejected": (Step.ADDRESSES, "add the pod or node CIDRs of {} to `networks`"),
}
"""By the cause of a route without endpoints."""
_NAMES = {
    "view_unconfirmed": r"no update from (?P<clusters>\S+)",
    "companions_retained": r".* stay open until (?!every cluster)(?P<clusters>.+) has",
    "node_without_route": r"nodes? (?P<nodes>.+?) cannot reach clusters? (?P<clusters>.+), unlike",
}


def is_new_warning(problem: Problem) -> bool:
    """Whether a problem is a warning that release 1.5 does not know and would take for a fault.

    The status document must keep such a warning out of its ``problems`` list.
    """
    is_warning = Trait.WARNING in rule_of(problem.code).traits
    return is_warning and problem.code not in _RELEASED_IN_PROBLEMS


def unserved_of(route: RouteSummary) -> Trace:
    """Explain why a service has no endpoint, for an older agent that reports no cause."""
    causes = {str(name): str(reason) for name, reason in route["causes"].items()}
    states = (f"{name} {wording_of(reason).state}" for name, reason in causes.items())
    message = " and ".join(states) or "no cluster has one"
    for reason, (step, cure) in _STEPS.items():
        if clusters := tuple(name for name in causes if causes[name] == reason):
            named = clusters[:1] if step is Step.DRAINED else clusters
            return Trace(step, clusters, message, cure.format(", ".join(named)))
    cure = "check its pods, exports, ports and failover list; that agent is too old to say more"
    step = Step.NOT_READY if causes else Step.NO_PODS
    return Trace(step, tuple(causes), message, cure, bool(route["fault"]))


def problem_of(row: ErrorText | None, status: Status) -> Problem:
    """Parse an error or warning from an agent's status document.

    Older agents give some details, such as node names, only in the message text. Those details are
    extracted into fields.
    """
    problem = Problem.from_json(row or {})
    fields: Json = {}
    if "warnings" not in status:
        if names := re.match(_NAMES.get(problem.code, ""), problem.message):
            for field, text in names.groupdict().items():
                fields[field] = [name.partition(" ")[0] for name in text.split(", ")]
        if summary := re.match(r"(\d+) more of this kind", problem.message):
            fields["count"] = summary[1]
    if "tls" not in status and re.search(r"certificate (has )?expired|expired at", problem.message):
        fields["reason"] = "expired"
    return Problem.from_json({**fields, **(row or {})})
