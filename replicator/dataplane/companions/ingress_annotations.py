"""The annotations that tell an ingress controller how to connect to a Service's pods. No I/O.

A health companion needs those of its Service, or every check of a TLS or gRPC backend fails.
"""

from collections.abc import Mapping

import orjson

from clusters.companion_marks import ANNOTATION_COPIED
from clusters.runtime.json_values import mapping

BACKEND_PROTOCOL = frozenset(
    {
        "alb.ingress.kubernetes.io/backend-protocol",
        "alb.ingress.kubernetes.io/backend-protocol-version",
        "cloud.google.com/app-protocols",
        "haproxy.org/server-proto",
        "haproxy.org/server-ssl",
        "konghq.com/protocol",
        "projectcontour.io/upstream-protocol.h2",
        "projectcontour.io/upstream-protocol.h2c",
        "projectcontour.io/upstream-protocol.tls",
        "service.alpha.kubernetes.io/app-protocols",
        "traefik.ingress.kubernetes.io/service.serversscheme",
        "traefik.ingress.kubernetes.io/service.serverstransport",
    }
)


def with_copies(existing: Mapping[str, str], source: Mapping[str, str]) -> dict[str, str]:
    """Return a companion's ``existing`` annotations with current copies from ``source``.

    A value that differs from the recorded copy was set by a user, and stays.
    """
    try:
        recorded = mapping(orjson.loads(existing.get(ANNOTATION_COPIED, "{}")))
    except orjson.JSONDecodeError:
        recorded = {}
    own = {
        name: value
        for name, value in existing.items()
        if name != ANNOTATION_COPIED and recorded.get(name) != value
    }
    copies = {name: source[name] for name in sorted(BACKEND_PROTOCOL & source.keys() - own.keys())}
    record = {ANNOTATION_COPIED: orjson.dumps(copies).decode()} if copies else {}
    return own | copies | record
