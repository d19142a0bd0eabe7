"""Runs real agents of any release in directory mode, over loopback, and reads their APIs."""

import asyncio
import http.client
import json
import os
import re
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import yaml

from replicator.lab.harness.child_process import ChildProcess, last_lines
from testbed.kube.ports import free_ports
from testbed.waiting import wait_for

ROOT = Path(__file__).parents[2]
FIXTURES = ROOT / "tests" / "data" / "releases"
CLUSTERS = ("east", "west", "north", "south")
ROUTES = (
    *("status", "peers", "clusters", "services", "endpoints", "routed", "decisions"),
    *("history", "snapshot", "config", "explain?namespace=shop&service=cart"),
    "changes?cluster=east&after=0",
)


def eventually(condition):
    """Wait for a condition that raises OSError until the agents listen."""

    def holds():
        with suppress(OSError):
            return condition()
        return False

    wait_for(holds, "the agents", seconds=90)


def key_paths(value, path=""):
    if isinstance(value, list):
        for item in value:
            yield from key_paths(item, f"{path}[]")
    elif isinstance(value, dict) and not path.endswith((".counters", ".committed_in")):
        for key, item in value.items():
            yield f"{path}.{key}"
            yield from key_paths(item, f"{path}.{key}")


def readiness(directory):
    """Map each address in the EndpointSlices below ``directory`` to its ready condition."""
    files = [path for path in directory.rglob("*") if path.suffix in {".yaml", ".json"}]
    documents = [one for path in files for one in yaml.safe_load_all(path.read_bytes())]
    endpoints = [one for document in documents for one in document.get("endpoints") or ()]
    return {one["addresses"][0]: one["conditions"]["ready"] for one in endpoints}


class Agents:
    """Four clusters that export shop/cart; all but west dial west."""

    def __init__(self, directory, tree=ROOT):
        self.directory, self.tree, self.running = directory, tree, {}
        self.ports = {name: free_ports(3) for name in CLUSTERS}
        for name in CLUSTERS:
            self.export(name, 2)
            self._configure(name)

    def export(self, name, count):
        network = CLUSTERS.index(name) + 1
        labels = {"kubernetes.io/service-name": "cart"}
        manifest = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "cart-1", "namespace": "shop", "labels": labels},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": [{"addresses": [f"10.{network}.0.{n + 1}"]} for n in range(count)],
        }
        source = self.directory / name / "source"
        source.mkdir(parents=True, exist_ok=True)
        (source / "cart.yaml").write_text(yaml.safe_dump(manifest))

    def _configure(self, name):
        peer = "east" if name == "west" else "west"
        addresses = (f"127.0.0.1:{port}" for port in self.ports[name])
        config = {
            "clusterset": "prod",
            "cluster": name,
            **dict(zip(("listen", "operator", "health"), addresses, strict=True)),
            "state": "state",
            "peers": [{"cluster": peer, "url": f"https://127.0.0.1:{self.ports[peer][0]}"}],
            "source": {"kind": "directory", "path": "source", "export": "all"},
            "target": {"mode": "directory", "path": "target"},
        }
        (self.directory / name / "agent.yaml").write_text(yaml.safe_dump(config))

    def _environment(self):
        path = os.pathsep.join(filter(None, (str(self.tree), os.environ.get("PYTHONPATH"))))
        return {**os.environ, "PYTHONPATH": path}

    def output(self, *arguments):
        command = [sys.executable, *arguments]
        return subprocess.check_output(
            command, cwd=self.directory, env=self._environment(), text=True
        )

    def start(self, *names):
        for name in names:
            command = [
                sys.executable,
                "-m",
                "replicator",
                "agent",
                "--config",
                f"{name}/agent.yaml",
            ]
            options = {"environment": self._environment(), "directory": self.directory}
            self.running[name] = ChildProcess(command, self.directory / f"{name}.log", **options)
        eventually(lambda: all(self._ready(name) for name in names))

    def _ready(self, name):
        process = self.running[name]
        assert process.returncode is None, f"{name} exited: {last_lines(process.log, 15)}"
        return self.get(name, "status")["agent"]["ready"]

    def stop(self, *names):
        for name in names or list(self.running):
            asyncio.run(self.running.pop(name).stop(grace=60))

    def address(self, name):
        return f"127.0.0.1:{self.ports[name][1]}"

    def request(self, name, path, method="GET", listener=1):
        port = self.ports[name][listener]
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            return response.status, b"" if path == "/v1/watch" else response.read()

    def get(self, name, route):
        return json.loads(self.request(name, f"/v1/{route}")[1])

    def written(self, name):
        return readiness(self.directory / name / "target")

    def surface(self, name):
        """The routes, JSON keys, metrics and metric labels of a running agent."""
        for route in ROUTES:
            if "error" not in (document := self.get(name, route)):
                yield from key_paths(document, f"json /v1/{route.partition('?')[0]} ")
        others = ("watch", "shadow", "release", "at/east/status")
        paths = [(path, 1) for path in ("/", "/openapi.json", *(f"/v1/{n}" for n in others))]
        for path, listener in (*paths, ("/healthz", 2), ("/readyz", 2)):
            if self.request(name, path, listener=listener)[0] != 404:
                yield f"route {path}"
        text = self.request(name, "/metrics", listener=2)[1].decode()
        yield from (f"metric {one}" for one in re.findall(r"# TYPE (replicator_.*)", text))
        for metric, labels in re.findall(r"(?m)^(replicator_\w+)\{(.*)\}", text):
            yield from (f"label {metric} {label}" for label in re.findall(r'(\w+)="', labels))
