"""Authorize a peer's session request before the WebSocket upgrade. No I/O.

The peer's identity comes only from its certificate, and the headers must match it. The checks are
ordered so that a client without an identity learns nothing about this agent.
"""

import json
import math
from collections.abc import Mapping
from typing import Any

from clusters.runtime.problem import ForeignCode, Problem
from replicator.errors import ProtocolError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import (
    CLUSTER_HEADER,
    CLUSTERSET_HEADER,
    Admit,
    PeerRefusedError,
    Refusal,
)

_TEXT_LIMIT = 1000
DRAINING = Refusal(
    503,
    "draining",
    "this agent is shutting down",
    "reconnect once the agent or its replacement is running",
    retry_after=1.0,
)
STANDING_BY = Refusal(
    503,
    "standing_by",
    "this agent is a standby; another agent is the cluster's leader",
    "retry now; the same address may route to the leader",
)
OVERLOADED = Refusal(
    503,
    "shedding",
    "this agent is overloaded and is rejecting connections from new clusters",
    "retry later; if this persists, check the agent's load_score and give it more CPU",
    retry_after=10.0,
)


def malformed(message: str) -> Refusal:
    """Build the 400 response for an invalid session request."""
    return Refusal(400, "malformed", message, "connect with an agent of a compatible version")


def own_headers(clusterset: str, cluster: str) -> dict[str, str]:
    """Return the request headers that identify the dialling agent."""
    return {CLUSTERSET_HEADER: clusterset, CLUSTER_HEADER: cluster}


def refused(error: ProtocolError) -> Refusal:
    """Build the 403 response for a peer that is revoked or has no cluster identity."""
    return Refusal(403, error.code, error.message, error.cure)


def judge(
    peer: PeerIdentity,
    headers: Mapping[str, str],
    own: PeerIdentity,
    local_clusterset: str,
    admit: Admit,
) -> Refusal | None:
    """Return the reason to reject the peer's session request, or None to accept it.

    ``own`` is the local identity and ``local_clusterset`` is the local clusterset name.
    """
    clusterset = headers.get(CLUSTERSET_HEADER)
    cluster = headers.get(CLUSTER_HEADER)
    if clusterset is None or cluster is None:
        return malformed(f"the headers {CLUSTERSET_HEADER} and {CLUSTER_HEADER} are required")
    if clusterset != local_clusterset:
        message = f"this agent belongs to clusterset {local_clusterset}, not {clusterset[:63]}"
        cure = "correct the peer's URL, which points to another clusterset"
        return Refusal(409, "clusterset_mismatch", message, cure)
    if peer.trust_domain != own.trust_domain:
        message = f"the certificate's trust domain is {peer.trust_domain}, not {own.trust_domain}"
        cure = f"issue a certificate from the CA of {own.trust_domain}, or correct `trust_domain`"
        return Refusal(403, "no_cluster_identity", message, cure)
    if cluster != peer.cluster:
        message = (
            f"the certificate identifies {peer.cluster}, but the request claims {cluster[:63]}"
        )
        cure = "set `cluster` in the configuration to the name in the certificate"
        return Refusal(403, "identity_mismatch", message, cure)
    return admit(peer)


def admit_standby(own: PeerIdentity, peer: PeerIdentity) -> Refusal | None:
    """Return the reason to reject a standby's link, which only this cluster's agents may open."""
    if peer == own:
        return None
    message = f"the certificate identifies {peer.cluster}, so it is no standby of {own.cluster}"
    cure = "give all agents of a cluster that cluster's certificate"
    return Refusal(403, "identity_mismatch", message, cure)


def body_of(refusal: Refusal) -> bytes:
    """Return the JSON body of an error response."""
    error = Problem(refusal.code, refusal.message, refusal.cure).to_json()
    return json.dumps({"error": error}, sort_keys=True).encode() + b"\n"


def headers_of(refusal: Refusal) -> dict[str, str]:
    """Return the headers of an error response."""
    headers = {"Connection": "close"}
    if refusal.retry_after is not None:
        headers["Retry-After"] = str(max(1, math.ceil(refusal.retry_after)))
    return headers


def error_from(status: int, headers: Mapping[str, str], body: bytes, peer: str) -> PeerRefusedError:
    """Convert an HTTP error response from ``peer`` into an exception.

    The server may not be an agent. If the body is not in the agent's error format, only the status
    is reported.
    """
    try:
        error: Any = json.loads(body)["error"]
        code, message, cure = (str(error[name]) for name in ("code", "message", "cure"))
    except ValueError, KeyError, TypeError, RecursionError:
        code = "refused"
        message = f"HTTP status {status}"
        cure = "check the peer's URL; the server there does not respond like an agent"
    message = f"{peer} refused the connection: {message[:_TEXT_LIMIT]}"
    wait = headers.get("Retry-After", "")
    retry_after = float(wait) if wait.isascii() and wait.isdigit() else None
    return PeerRefusedError(
        status, ForeignCode(code[:64]), message, cure=cure[:_TEXT_LIMIT], retry_after=retry_after
    )
