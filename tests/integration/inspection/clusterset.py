"""Three whole agents in virtual time, behind a blocking interface for the state machine."""

import asyncio
import http.client
import io
import json
import shutil
import socket
import tempfile
from contextlib import ExitStack, closing, nullcontext, redirect_stderr, redirect_stdout, suppress
from itertools import combinations, count
from pathlib import Path
from unittest.mock import patch

from structlog.testing import capture_logs

from clusters.runtime.file_watch import Moves
from replicator.address import parse_address
from replicator.cli.main import root, run_app
from replicator.gossip.origins.decisions import Decision, Subject, outdoing
from replicator.reports.api.discovery import DiscoveryServer
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import VirtualLoop
from tests.integration.inspection.model import CLUSTERS, SERVICES
from tests.replicator.cli.command import CommandResult

_READING_SECONDS = 2
"""An agent has read a changed source file after this time."""


def _slice(service, pods):
    labels = {"kubernetes.io/service-name": service}
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": service, "namespace": "shop", "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": [
            {"addresses": [pod.address], "conditions": {"ready": ready}}
            for pod, ready in pods.items()
            if pod.service == service
        ],
    }


class _Notifications:
    """Replaces inotify, whose thread would deliver a change at an arbitrary virtual time."""

    def __init__(self):
        self.changed = asyncio.Event()

    async def wait(self, seconds, _shortest_poll):
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds if seconds < 1 else None):  # No periodic scans.
                await self.changed.wait()
        self.changed.clear()
        return Moves(frozenset(), more=True)


async def _in_loop(function, *arguments):
    return function(*arguments)


class Clusterset:
    def __init__(self):
        self._stack, self._files = ExitStack(), count()
        self._stack.enter_context(capture_logs())
        self._watches = {name: _Notifications() for name in CLUSTERS}
        self._stack.enter_context(patch("clusters.folder.source.watching", self._watching))
        self.folder = Path(self._stack.enter_context(tempfile.TemporaryDirectory()))
        loop = self._stack.enter_context(asyncio.Runner(loop_factory=VirtualLoop)).get_loop()
        self._wait = loop.run_until_complete
        self._agents = self._call(AgentHarness, self.folder, CLUSTERS)
        self._agents.clocks = dict.fromkeys(CLUSTERS, self._agents.clock)
        self._agents.settings = {"probes": {"enabled": False}, "target": {"mode": "none"}}
        self._stack.callback(lambda: self._wait(self._agents.__aexit__()))

    def close(self):
        self._stack.close()

    def _watching(self, source, **_):
        return nullcontext(self._watches[source.parent.name])

    def _call(self, function, *arguments):
        return self._wait(_in_loop(function, *arguments))

    def _replica(self, name):
        return self._agents[name].agent.replica

    @property
    def now(self):
        return self._call(self._agents.clock.wall_ns)

    # Actions

    def sleep(self, seconds):
        self._wait(asyncio.sleep(seconds))

    def source(self, name):
        return self.folder / name / "source" / "slices.json"

    def write_source(self, name, pods):
        slices = [one for service in SERVICES if (one := _slice(service, pods))["endpoints"]]
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": slices})
        self.save(text).replace(self.source(name))
        self._watches[name].changed.set()

    def start(self, name):
        self._wait(self._agents.start(name))

    def stop(self, name, *, kill, lose_disk):
        self._wait(self._agents.kill(name) if kill else self._agents.stop(name))
        if lose_disk:
            shutil.rmtree(self.folder / name / "state")

    def set_links(self, name, *, up):
        network = self._agents.network
        for other in sorted(set(CLUSTERS) - {name}):
            network.firewall(name, other, up=not up)
            network.firewall(other, name, up=not up)
            if not up:
                self._call(network.sever, name, other)

    def decide(self, name, kind, cluster, setting):
        replica = self._replica(name)
        epoch = self._replica(cluster).own.epoch if setting == "forgotten" else 0
        wanted = Decision(kind, Subject(cluster), setting, 1, "kim", self.now, epoch)
        signed = outdoing(wanted, replica.decisions.table.get(wanted.topic))
        self._wait(self._agents[name].views.operations.decide(signed.signed(self._agents.operator)))

    def settle(self, connected, members):
        """Wait until the ``connected`` agents have replicated, without asking any judged code."""
        self.sleep(_READING_SECONDS)
        for _ in range(300):
            if self._call(self._has_settled, connected, members):
                return
            self.sleep(0.5)
        raise AssertionError(f"{connected} did not converge")

    def _has_settled(self, connected, members):
        return all(map(self._agents.is_synced, members)) and all(
            self._agents[one].agent.links.connected(other)
            and self._versions(one) == self._versions(other)
            for one, other in combinations(connected, 2)
        )

    def _versions(self, name):
        replica = self._replica(name)
        origins = (replica.own, *replica.remotes.values())
        return {one.origin: one.elements.version for one in origins}

    # Observations. Time stands still during each.

    def save(self, text):
        path = self.folder / f"{next(self._files)}.out"
        path.write_text(text)
        return path

    def run(self, *words, at=None):
        """Run ``replicator WORDS``, against the agent of ``at`` if that is given."""
        arguments = [*map(str, words), *(("--agent", self._agents.address(at)) if at else ())]
        out, err, now = io.StringIO(), io.StringIO(), self.now
        with redirect_stdout(out), redirect_stderr(err), patch("time.time_ns", lambda: now):
            command = root, arguments, "replicator"
            status = self._wait(asyncio.to_thread(run_app, *command))
        return CommandResult(status, out.getvalue(), err.getvalue())

    def document(self, *words, at=None):
        done = self.run(*words, "-o", "json", at=at)
        assert done.out, f"{words} failed: {done.err}"
        return done.document

    def get(self, name, path, read=json.load, headers=()):
        """Request a route, and return what ``read`` makes of the response."""
        return self._request(self._agents.address(name), path, read, headers)

    def discover(self, name, path, body=None):
        """Request a route of the discovery listener."""
        address = f"unix:{self.folder}/discovery.sock"
        server = self._call(DiscoveryServer, self._agents[name].views, parse_address(address), name)
        self._wait(server.start())
        try:
            return self._request(address, path, json.load, (), body and json.dumps(body))
        finally:
            self._wait(server.stop())

    def _request(self, address, path, read, headers, body=None):
        def request():
            with closing(http.client.HTTPConnection("localhost")) as connection:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(30)
                connection.sock.connect(address.removeprefix("unix:"))
                connection.request("POST" if body else "GET", path, body, dict(headers))
                with connection.getresponse() as response:
                    assert response.status == 200, response.read()
                    return read(response)

        return self._wait(asyncio.to_thread(request))

    def metrics(self, name):
        return self._call(self._agents[name].views.metrics).decode()
