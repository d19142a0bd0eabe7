"""Access to one cluster's agents and API server through ``kubectl``.

Frequent requests share one ``kubectl proxy`` on a socket that only the current user can open.
"""

import asyncio
import contextlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import aiohttp

from replicator.address import parse_address
from replicator.cli.console.cluster_access import (
    AGENTS,
    LEADING,
    forward,
    kubectl,
    kubectl_command,
    not_deleted,
)
from replicator.cli.console.kubectl_process import ErrorOutput, kill_with_descendants
from replicator.errors import InputError, ReplicatorError, UnreachableError
from replicator.reports.api.client import AgentClient

_STATUS_SECONDS = 3.0
_API_SECONDS = 2.0
"""Timeouts of requests to the agent and to the API server."""
_CLAIMS = "jsonpath={.items[*].spec.volumes[*].persistentVolumeClaim.claimName}"
_DELETION_TIMES = (
    "--no-headers",
    "--output=custom-columns=NAME:.metadata.name,DELETED:.metadata.deletionTimestamp",
)


class Cluster:
    """One cluster of an installation. Always call :meth:`close` after :meth:`open`."""

    def __init__(self, context: str, namespace: str) -> None:
        """Read the cluster's name from its agent, or raise :class:`UnreachableError`."""
        self._context = context
        self._namespace = namespace
        self._agent = self._reach()
        self._made: str | None = None
        self._search: asyncio.Task[AgentClient] | None = None
        self._proxy: asyncio.subprocess.Process | None = None
        self._exits = contextlib.ExitStack()
        self._session: aiohttp.ClientSession | None = None
        self.name = str(self._agent.status()["agent"]["cluster"])
        self.keeps_state = bool(self.of_agents("get", AGENTS, "--output", _CLAIMS))
        """Whether agent state is on a persistent volume."""

    def of_agents(self, verb: str, selector: str, *options: str) -> str:
        """Run a kubectl verb on agent pods and return its output."""
        what = (verb,) if verb == "logs" else (verb, "pods")
        where = "--namespace", self._namespace, "--selector", selector
        return kubectl(self._context, *what, *where, *options)

    def _reach(self) -> AgentClient:
        address = parse_address(forward(self._context, self._namespace))
        return AgentClient(address, patience=_STATUS_SECONDS)

    async def status(self) -> dict[str, Any] | None:
        """Return the leader's status, or None while searching for a responsive leader."""
        if self._search is not None:
            if not self._search.done():
                return None
            with contextlib.suppress(ReplicatorError):
                self._agent = self._search.result()
            self._search = None
        with contextlib.suppress(ReplicatorError):
            agent_status = await asyncio.to_thread(self._agent.status)
            if agent_status["agent"].get("role") != "standby":
                return dict(agent_status)
        self._search = asyncio.create_task(asyncio.to_thread(self._reach))
        return None

    async def kill(self, *, all_of_them: bool) -> None:
        """Force-delete the leader's pod, or all agent pods, or raise :class:`UnreachableError`."""
        await asyncio.to_thread(self._delete_pods, AGENTS if all_of_them else LEADING)

    def _delete_pods(self, selector: str) -> None:
        now = "--grace-period=0", "--force", "--wait=false"
        deleted = self.of_agents("delete", selector, *now, "--output=name").split()
        if not deleted:
            message = f"kubectl deleted no pod with the labels {selector} in {self.name}"
            cure = f"check `kubectl get pods --namespace {self._namespace} --show-labels`"
            raise UnreachableError(message, cure=cure, code="kubectl")
        self._require_deleted(*deleted, "--namespace", self._namespace)

    def _require_deleted(self, *objects: str) -> None:
        """Fail if an object remains that is not being deleted, given arguments of ``get``."""
        table = kubectl(self._context, "get", *objects, "--ignore-not-found", *_DELETION_TIMES)
        rows = map(str.split, table.splitlines())
        if remaining := [row[0] for row in rows if row[1:] == ["<none>"]]:
            raise not_deleted(remaining)

    def make(self, namespace: str, items: Sequence[Mapping[str, Any]]) -> None:
        """Create a namespace with these objects. Raise :class:`InputError` if it exists."""
        try:
            kubectl(self._context, "create", "namespace", namespace)
        except UnreachableError as error:
            if "AlreadyExists" not in error.message:
                raise
            message = f"namespace {namespace} already exists in {self.name} from another chaos run"
            cure = (
                f"if it ended, run kubectl --context {self._context} delete namespace {namespace}"
            )
            raise InputError(message, cure=cure) from error
        self._made = namespace
        everything = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        kubectl(self._context, "create", "--filename", "-", given=everything)

    def remove(self) -> None:
        """Delete the namespace if this object created it, waiting up to a minute."""
        if self._made is not None:
            kubectl(self._context, "delete", "namespace", self._made, "--timeout=60s")
            self._require_deleted("namespace", self._made)
            self._made = None

    async def open(self, socket: Path) -> None:
        """Start ``kubectl proxy`` on ``socket``."""
        arguments = "proxy", f"--unix-socket={socket}", "--append-server-path"
        # The proxy logs in at its first request, and again when the token expires.
        errors = self._exits.enter_context(ErrorOutput())
        self._proxy = await asyncio.create_subprocess_exec(
            *kubectl_command(self._context, arguments),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=errors.descriptor,
        )
        assert self._proxy.stdout is not None  # noqa: S101 - a pipe
        if not await self._proxy.stdout.readline():
            message = f"kubectl proxy failed for context {self._context}"
            raise UnreachableError(message, cure="run it in a terminal to see why")
        timeout = aiohttp.ClientTimeout(_API_SECONDS)
        connector = aiohttp.UnixConnector(str(socket))
        self._session = aiohttp.ClientSession(connector=connector, timeout=timeout)

    async def close(self) -> None:
        if self._search is not None:
            self._search.cancel()
            await asyncio.wait([self._search])
        if self._session is not None:
            await self._session.close()
        self._exits.close()
        if self._proxy is not None:
            if self._proxy.returncode is None:
                kill_with_descendants(self._proxy.pid)
            await self._proxy.wait()

    async def ask(
        self, method: str, path: str, body: Mapping[str, Any] | None = None
    ) -> dict[str, Any] | None:
        """Send an API request. Return None on a timeout or an error response."""
        assert self._session is not None  # noqa: S101 - open
        try:
            async with self._session.request(method, f"http://localhost{path}", json=body) as said:
                answer: dict[str, Any] = await said.json()
                return answer if said.ok else None
        except aiohttp.ClientError, TimeoutError, ValueError:
            return None
