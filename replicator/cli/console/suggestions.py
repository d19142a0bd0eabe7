"""Errors and warnings about a name that is not found, with the name that was likely meant."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any

from replicator.errors import CheckFailedError, InputError, ReplicatorError, did_you_mean
from replicator.reports.api.client import AgentClient
from replicator.reports.api.views import Selection

if TYPE_CHECKING:
    from replicator.formats.endpoints import ServiceRow
    from replicator.formats.explain import Explanation

_LIST = "see replicator services"


def service_name(row: Mapping[str, Any]) -> str:
    """Return ``NAMESPACE/SERVICE`` of a row."""
    return f"{row['namespace']}/{row['service']}"


def _similar(service: str, rows: Iterable[ServiceRow]) -> str:
    """Suggest a service with a similar name. A shared namespace alone is no similarity."""
    name = service.partition("/")[2][:100]
    near = [row for row in rows if get_close_matches(name, [row["service"]])]
    namesakes = (f"did you mean {service_name(row)}?" for row in near if row["service"] == name)
    return did_you_mean(service, map(service_name, near)) or next(namesakes, "")


def unknown_names(client: AgentClient, chosen: Selection) -> list[str]:
    """Return a warning, with a suggestion, for each selected name that the agent does not know."""
    warnings = []
    with suppress(ReplicatorError):  # The command's own request reports an unreachable agent.
        if chosen.cluster:
            clusters = [row["cluster"] for row in client.items("clusters")]
            if chosen.cluster not in clusters:
                cure = did_you_mean(chosen.cluster, clusters) or "see replicator clusters"
                warnings.append(f"warning: unknown cluster {chosen.cluster}; {cure}")
        if chosen.namespace:
            warnings += _unknown_service(client.items("services"), chosen.namespace, chosen.service)
    return warnings


def _unknown_service(rows: list[ServiceRow], namespace: str, name: str | None) -> Iterator[str]:
    service = f"{namespace}/{name}"
    namespaces = sorted({row["namespace"] for row in rows})
    if name and service not in map(service_name, rows):
        yield f"warning: unknown service {service}; {_similar(service, rows) or _LIST}"
    elif namespace not in namespaces:
        cure = did_you_mean(namespace, namespaces) or _LIST
        yield f"warning: no service is known in the namespace {namespace}; {cure}"


def no_endpoint(
    client: AgentClient, subject: str, service: str, explanation: Explanation | None = None
) -> CheckFailedError:
    """Build the error for a subject without endpoints. Only an unknown service gets a suggestion.

    Pass the service's ``explanation`` if it has been printed already.
    """
    cure = "see the notes in the output"
    if explanation is None:
        cure = f"see replicator explain {service}"
        namespace, _, name = service.partition("/")
        explanation = client.explain(namespace, name, None)
    if not explanation.get("service_exists"):
        rows = client.items("services")
        known = any(service_name(row) == service for row in rows)
        cure = _LIST if known else _similar(service, rows) or _LIST
    return CheckFailedError(f"no endpoints found for {subject}", cure=cure)


@contextmanager
def suggesting_services(client: AgentClient, service: str | None) -> Iterator[None]:
    """Add a similar name, or the clusters that have ``service``, to an unknown_service error."""
    try:
        yield
    except InputError as error:
        if error.code != "unknown_service" or not service:
            raise
        rows = client.items("services")
        owners = [
            offer["cluster"]
            for row in rows
            if service_name(row) == service
            for offer in row["clusters"]
        ]
        cure = f"name a cluster that has it: {', '.join(owners)}" if owners else ""
        cure = cure or _similar(service, rows) or error.cure
        raise InputError(error.message, cure=cure, code=error.code) from error
