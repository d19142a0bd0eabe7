"""Serves routed endpoints to Prometheus (``http_sd_configs``) and Envoy (REST EDS).

Both clients replace their endpoints after a 200 and keep them after an error. The listener is
read-only and has its own address, because its clients run on other machines.

Source: Prometheus manual, HTTP SD; Envoy API v3, EDS.
"""

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from typing import Any

import orjson
from aiohttp import web

from replicator.address import Address
from replicator.dataplane.eds import (
    EDS,
    Target,
    default_port,
    departures,
    port_names,
    rest_assignment,
    routed_hosts,
)
from replicator.errors import UnreachableError
from replicator.formats import Json
from replicator.reports.api.listeners import Site
from replicator.reports.api.rows import BARE, Rows
from replicator.reports.api.server import json_errors
from replicator.reports.api.views import AgentViews, Selection

_PATHS = "/prometheus, or POST to /v3/discovery:endpoints"
_GRACE_SECONDS = 1.0
_WRITE_SECONDS = 10.0
_BODY_LIMIT = 1 << 20
_LABEL = "__meta_replicator_"
_REMEMBERED = 200_000
"""Hosts of recent responses that are kept to find out which ones an Envoy must drop."""


def _host(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def prometheus(items: Iterable[Mapping[str, Any]]) -> Iterator[Json]:
    """Yield one target per TCP port of each endpoint, with its attributes as meta labels."""
    return (
        {
            "targets": [f"{_host(item['address'])}:{port['port']}"],
            "labels": {
                f"{_LABEL}cluster": item["cluster"],
                f"{_LABEL}port_name": port["name"],
                f"{_LABEL}ready": str(item["ready"]).lower(),
                **{
                    f"{_LABEL}{name}": str(item[name] or "")
                    for name in ("namespace", "service", "zone", "node", "pod")
                },
            },
        }
        for item in items
        for port in item["ports"] or ()
        if port["port"] is not None and port["protocol"] == "TCP"
    )


def _parse_resource(resource: str) -> tuple[Selection, str]:
    """Split ``NAMESPACE/SERVICE[/PORT]`` into the service and the port name, which may be empty."""
    namespace, service, port, *_ = *resource.split("/", 2), "", ""
    return Selection(namespace, service), port


def _targets(assignment: Json, *, healthy: bool) -> frozenset[Target]:
    rows = (row for locality in assignment["endpoints"] for row in locality["lb_endpoints"])
    wanted = (row for row in rows if not healthy or row["health_status"] == "HEALTHY")
    sockets = (row["endpoint"]["address"]["socket_address"] for row in wanted)
    return frozenset((socket["address"], socket["port_value"]) for socket in sockets)


def _add_departures(assignment: Json, held: frozenset[Target]) -> None:
    if gone := held - _targets(assignment, healthy=False):
        levels = [locality["priority"] for locality in assignment["endpoints"]]
        assignment["endpoints"].append(departures(gone, levels))


class _Versions:
    """The healthy hosts of recent responses, by version and resource."""

    def __init__(self) -> None:
        self._hosts: dict[str, dict[str, frozenset[Target]]] = {}
        self._size = 0

    def get(self, version: str) -> Mapping[str, frozenset[Target]]:
        return self._hosts.get(version, {})

    def put(self, version: str, hosts: dict[str, frozenset[Target]]) -> None:
        self._drop(version)
        self._hosts[version] = hosts
        self._size += self._weight(hosts)
        while self._size > _REMEMBERED:
            self._drop(next(iter(self._hosts)))

    def _drop(self, version: str) -> None:
        self._size -= self._weight(self._hosts.pop(version, {}))

    @staticmethod
    def _weight(hosts: Mapping[str, frozenset[Target]]) -> int:
        return sum(len(targets) + len(name) for name, targets in hosts.items())


class DiscoveryServer(Site):
    """Serves Prometheus HTTP SD and Envoy REST EDS on one address."""

    def __init__(self, views: AgentViews, address: Address, cluster: str) -> None:
        """``cluster`` is the name of the local cluster."""
        self._views = views
        self._cluster = cluster
        self._versions = _Versions()
        self._rows = Rows(_WRITE_SECONDS, BARE, self.progressed)
        app = web.Application(middlewares=[json_errors(_PATHS)], client_max_size=_BODY_LIMIT)
        app.router.add_get("/prometheus", self._prometheus)
        app.router.add_post("/v3/discovery:endpoints", self._envoy)
        super().__init__(app, address, grace=_GRACE_SECONDS)

    async def _prometheus(self, request: web.Request) -> web.StreamResponse:
        chosen = Selection(request.query.get("namespace"), request.query.get("service"))
        return await self._rows.send(request, prometheus(self._views.state.routed(chosen)))

    async def _envoy(self, request: web.Request) -> web.Response:
        try:
            asked: Any = orjson.loads(await request.read())
            names = dict.fromkeys(str(name) for name in asked["resource_names"])
        except ValueError, KeyError, TypeError:
            return web.Response(status=400, text="send a DiscoveryRequest with resource_names\n")
        services: dict[Selection, list[str]] = {}
        for name in names:
            services.setdefault(_parse_resource(name)[0], []).append(name)
        assignments: dict[str, orjson.Fragment] = {}
        node = asked.get("node")
        is_envoy = isinstance(node, dict) and node.get("user_agent_name") == "envoy"
        held = self._versions.get(str(asked.get("version_info")))
        healthy: dict[str, frozenset[Target]] = {}
        for chosen, resources in services.items():
            rendered = self._assignments(chosen, resources)
            for name in resources:
                async with self._rows.turn():
                    try:
                        rendering = next(rendered)
                    except UnreachableError as error:
                        if error.code != "internal" or len(services) == 1:
                            raise
                        break  # Envoy keeps the endpoints of a resource that is left out.
                    if is_envoy:
                        healthy[name] = _targets(rendering, healthy=True)
                        _add_departures(rendering, held.get(name, frozenset()))
                    assignments[name] = orjson.Fragment(orjson.dumps(rendering))
                self.progressed(request)
        encoded = orjson.dumps([assignments[name] for name in names if name in assignments])
        version = blake2b(encoded, digest_size=8).hexdigest()
        if healthy:
            self._versions.put(version, healthy)
        if asked.get("version_info") == version:
            return web.Response(status=304)
        answer = {
            "version_info": version,
            "type_url": EDS,
            "resources": orjson.Fragment(encoded),
        }
        return web.Response(body=orjson.dumps(answer), content_type="application/json")

    def _assignments(self, chosen: Selection, resources: Iterable[str]) -> Iterator[Json]:
        """Render the resources of one service, reading its route only once."""
        items = list(self._views.state.routed(chosen))
        hosts = routed_hosts(items)
        default = default_port(items, self._cluster)
        ports = {"", *port_names(hosts)}
        for resource in resources:
            matching = hosts if _parse_resource(resource)[1] in ports else ()
            yield rest_assignment(resource, matching, default)
