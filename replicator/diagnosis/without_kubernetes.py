"""Adapts advice to agents with a source directory, whose machines have no Kubernetes.

Messages are written for Kubernetes, by code that does not know the source. Agents of earlier
releases and checkpoints supply some of them too, so they are adapted just before they are shown.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar, cast

from replicator.diagnosis.finding import Finding
from replicator.diagnosis.probe_findings import NODE_PORT_HINT

if TYPE_CHECKING:
    from replicator.formats.status import Status

T = TypeVar("T")

PHRASES = {
    f"; {NODE_PORT_HINT}": "",
    f" ({NODE_PORT_HINT})": "",
    " or set source.advertise to nodes there, which headless Services cannot use": "",
    "; if the pod networks are not connected, set source.advertise to nodes in the remote "
    "cluster": "",
    "routes, firewalls and NetworkPolicies": "routes and firewalls",
    "firewalls and NetworkPolicies": "firewalls",
    ", and NetworkPolicies": ", and firewalls",
    "let NetworkPolicies admit": "let firewalls admit",
    "the pods' ingress rules": "the firewalls",
    "kube-proxy always uses": "the target files cannot turn off",
    "kube-proxy falls back": "a reader of the files can fall back",
    "check the agent pods in": "check the agent in",
    "; delete the leader's pod to let the standby take over": "",
    "Kubernetes still lists": "the source directory still lists",
    "wait until Kubernetes marks its pods unready; to avoid this wait": (
        "mark its endpoints as not ready in the source; to automate that"
    ),
    "another controller manages its endpoints": "the source directory lists its endpoints",
}
_PHRASE = re.compile("|".join(map(re.escape, PHRASES)))


def has_source_directory(status: Status) -> bool:
    """Whether the agent of a status document reads a directory."""
    source = status.get("source")
    return bool(source and source.get("kind") == "directory")


def reworded(value: T) -> T:
    """Return a text, a finding or a JSON document without the advice that needs Kubernetes."""
    result: object = value
    if isinstance(value, str):
        result = _PHRASE.sub(lambda found: PHRASES[found[0]], value)
    elif isinstance(value, Finding):
        texts = value.message, value.cure, value.key
        message, cure, key = map(reworded, texts)
        result = replace(value, message=message, cure=cure, key=key)
    elif isinstance(value, dict):
        result = {name: reworded(item) for name, item in value.items()}
    elif isinstance(value, list):
        result = [reworded(item) for item in value]
    return cast("T", result)
