"""Find an agent pod by label and reach it through ``kubectl port-forward``.

kubectl handles authentication, so every kind of kubeconfig works.
"""

import atexit
import json
import os
import re
import subprocess
import tempfile
from base64 import b64decode
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from threading import Thread
from typing import NamedTuple

from replicator.cli.console.kubectl_process import ErrorOutput, kill_with_descendants
from replicator.errors import InputError, UnreachableError
from replicator.units import listed

NAMESPACE = "replicator-system"
"""The default namespace of the agents."""
AGENTS = "app.kubernetes.io/name=crdt-replicator"
"""Label selector for agent pods."""
LEADING = f"{AGENTS},replicator.dev/role!=standby"
"""Selects the leader, and any former leader that crashed before it could update its label."""
ALIASED_AGENTS = "replicator.dev/agent=true"
"""Selects the agents of a subchart whose alias has changed the name label."""
_ALIASED_LEADING = f"{ALIASED_AGENTS},replicator.dev/role!=standby"
_PODS = (
    'jsonpath={range .items[*]}{.status.conditions[?(@.type=="Ready")].status}'
    r" {.metadata.labels.replicator\.dev/role}"
    ' pod/{.metadata.name}{"\\n"}{end}'
)
"""A kubectl output format that prints each pod's readiness, role and name on one line."""
OPERATOR_SECRET = "replicator-operator"  # noqa: S105 - its name
"""The Secret with the operator's signing key. The agents' RBAC does not allow reading it."""
_PORT = 7480
_FORWARDING = re.compile(r"Forwarding from (\S+:\d+) ")
_RAW = "get", "--raw"
_URL_WITH_PATH = re.compile(r"(?P<origin>\w+://[^/]+)(?P<path>/.+)")
_SERVER_KEYS = "server", "tls-server-name", "proxy-url"
_CHECK_CONTEXTS = "check `kubectl config get-contexts`"
_KUBERC_DEFAULTS = "defaults", "overrides"
"""The field's names in v1beta1 and v1alpha1."""


class Server(NamedTuple):
    """Where the kubeconfig says that a context's API server is. Empty if it does not say."""

    url: str = ""
    tls_name: str = ""
    proxy: str = ""


def kubectl(context: str | None, *arguments: str, given: str | None = None) -> str:
    """Run kubectl and return its output. Raises :class:`UnreachableError` if it fails.

    A login prompt appears on standard error. In ``get --raw PATH``, the path is relative to the
    server's URL with every version of kubectl.
    """
    if arguments[:2] == _RAW:
        arguments = (*_RAW, *_below_server(server_of(context), arguments[2]), *arguments[3:])
    try:
        with ErrorOutput() as errors:
            done = subprocess.run(  # noqa: S603 - runs kubectl without a shell
                kubectl_command(context, arguments),
                input=given,
                stdout=subprocess.PIPE,
                stderr=errors.descriptor,
                text=True,
                check=False,
            )
    except OSError as error:
        cure = "install it, or reach an agent with --agent"
        raise InputError("kubectl cannot be run", cure=cure) from error
    if done.returncode:
        message = f"kubectl {arguments[0]} failed: {errors.last_line()}"
        raise UnreachableError(message, cure=_CHECK_CONTEXTS, code="kubectl")
    return done.stdout


def not_deleted(names: Sequence[str]) -> UnreachableError:
    """Return the error for objects that remain. kubectl succeeds if a deletion is cancelled."""
    message = f"kubectl delete succeeded, but left {listed(names)}"
    cure = "check whether kubectl is a wrapper that adds --interactive or --dry-run"
    return UnreachableError(message, cure=cure, code="kubectl")


def _below_server(server: Server, path: str) -> list[str]:
    """Return the arguments of ``get --raw`` that keep the path of the server's URL.

    kubectl before 1.34 drops that path, so a proxy such as Rancher's answers for another cluster.
    All versions agree once the path is moved from the server's URL to the request.
    """
    parts = _URL_WITH_PATH.fullmatch(server.url.rstrip("/"))
    if parts is None:
        return [path]
    # --server clears the kubeconfig's TLS server name.
    tls_name = [f"--tls-server-name={server.tls_name}"] if server.tls_name else []
    return [parts["path"] + path, f"--server={parts['origin']}", *tls_name]


def server_of(context: str | None) -> Server:
    """Look a context up in the kubeconfig. Raises :class:`UnreachableError` if kubectl fails."""
    return _servers(os.environ.get("KUBECONFIG")).get(context or None, Server())


@cache
def _servers(_files: str | None) -> dict[str | None, Server]:
    """Return each context's server, and the current one's under None. A pod has no contexts."""
    try:
        config = json.loads(kubectl(None, "config", "view", "--output=json") or "{}")
    except ValueError as error:
        message = "kubectl config view printed no JSON"
        raise UnreachableError(message, cure=_CHECK_CONTEXTS, code="kubectl") from error
    clusters = {entry["name"]: entry["cluster"] for entry in config.get("clusters") or ()}
    servers: dict[str | None, Server] = {}
    for entry in config.get("contexts") or ():
        cluster = clusters.get(entry["context"]["cluster"], {})
        servers[entry["name"]] = Server(*(cluster.get(key, "") for key in _SERVER_KEYS))
    servers[None] = servers.get(config.get("current-context"), Server())
    return servers


def kubectl_command(context: str | None, arguments: Sequence[str]) -> list[str]:
    """Return the command line that runs kubectl without the defaults of the user's kuberc."""
    where = [] if context is None else ["--context", context]
    return ["kubectl", *where, *arguments, *kuberc_options()]


def forward(context: str | None, namespace: str) -> str:
    """Forward a local port to the leader until this process exits, and return its address."""
    pods = _possible_leaders(context, namespace)
    if not pods:
        message = f"no leader agent pod found in namespace {namespace}"
        cure = (
            "set --namespace to the agents' namespace, not a service's, "
            f"or check `kubectl get pods --namespace {namespace}`"
        )
        raise UnreachableError(message, cure=cure, code="no_agent")
    for pod in pods[:-1]:
        with suppress(UnreachableError):
            return _forward_to(context, namespace, pod)
    return _forward_to(context, namespace, pods[-1])


def _possible_leaders(context: str | None, namespace: str) -> list[str]:
    """Return the pods that may lead, the most likely first.

    A former leader on a lost node stays Ready for about a minute, but its successor unlabels it.
    """
    where = "--namespace", namespace
    for leaders in (LEADING, _ALIASED_LEADING):
        listing = kubectl(context, "get", "pods", *where, "--selector", leaders, "--output", _PODS)
        if listing:
            break
    pods = [line.split() for line in listing.splitlines()]
    pods.sort(key=lambda fields: ("True" not in fields, "leader" not in fields))
    return [fields[-1] for fields in pods]


def _forward_to(context: str | None, namespace: str, pod: str) -> str:
    forwarding = "port-forward", "--namespace", namespace, pod, f":{_PORT}"
    with ErrorOutput() as errors:
        process = subprocess.Popen(  # noqa: S603 - runs kubectl without a shell
            kubectl_command(context, forwarding),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors.descriptor,
            text=True,
        )
        atexit.register(_end, process)
        assert process.stdout is not None  # noqa: S101 - a pipe
        for line in process.stdout:
            if forwarded := _FORWARDING.match(line):
                # kubectl logs every connection and blocks once the pipe is full.
                Thread(target=_discard, args=(process.stdout,), daemon=True).start()
                return forwarded[1]
    message = f"kubectl port-forward failed: {errors.last_line()}"
    raise UnreachableError(message, cure="check `kubectl auth can-i create pods/portforward`")


def _end(process: subprocess.Popen[str]) -> None:
    if process.poll() is None:
        kill_with_descendants(process.pid)


def _discard(lines: Iterable[str]) -> None:
    for _ in lines:
        pass


def operator(context: str | None, namespace: str) -> str | None:
    """Copy the operator's Secret to a temporary directory that is removed at exit.

    Returns the directory, or None if the Secret is missing or the user cannot read it.
    """
    names = "get", "secret", OPERATOR_SECRET, "--namespace", namespace, "--output", "json"
    try:
        data = json.loads(kubectl(context, *names))["data"]
    except UnreachableError, KeyError:
        return None
    folder = tempfile.TemporaryDirectory(prefix="replicator-")
    atexit.register(folder.cleanup)
    for name in sorted({"tls.crt", "tls.key", "ca.crt"} & data.keys()):
        path = Path(folder.name) / name
        path.touch(mode=0o600)
        path.write_bytes(b64decode(data[name]))
    return folder.name


def use_agent_of(context: str | None, namespace: str, *, decides: bool) -> None:
    """Make a cluster's agent the default for this process.

    With ``decides``, also use the cluster's operator Secret unless credentials are already set.
    """
    os.environ["REPLICATOR_AGENT"] = forward(context, namespace)
    if decides and not os.environ.get("REPLICATOR_OPERATOR"):
        os.environ["REPLICATOR_OPERATOR"] = operator(context, namespace) or ""


def kuberc_options() -> tuple[str, ...]:
    """Return the options with which kubectl ignores the user's defaults, if it would apply any.

    Such a default can make a deletion ask and succeed without an answer, or change the output
    format. ``KUBERC=off`` would also drop the allowlist of credential plugins, so kubectl gets a
    copy of the file without the defaults instead. That takes a flag, because 1.34 ignores a path in
    ``KUBERC``.
    """
    named = os.environ.get("KUBERC")
    if named == "off":
        return ()
    try:
        text = (Path(named) if named else Path.home() / ".kube" / "kuberc").read_bytes()
    except OSError, RuntimeError:  # The latter means that the user has no home directory.
        return ()
    import yaml  # noqa: PLC0415  Slow to import.

    try:
        # An empty document would be written as null, for which kubectl rejects the whole copy.
        documents = list(map(_without_defaults, filter(None, yaml.safe_load_all(text))))
    except ValueError, yaml.YAMLError:
        return ()  # kubectl cannot use the file either, and says so itself.
    return _options_for(yaml.safe_dump_all(documents))


def _without_defaults(document: object) -> object:
    if not isinstance(document, dict):
        return document
    return {field: setting for field, setting in document.items() if field not in _KUBERC_DEFAULTS}


@cache
def _options_for(preferences: str) -> tuple[str, ...]:
    """Store preferences until exit. Return no options if kubectl is too old to read them."""
    directory = tempfile.TemporaryDirectory(prefix="replicator-")
    atexit.register(directory.cleanup)
    path = Path(directory.name) / "kuberc"
    path.write_text(preferences, encoding="utf-8")
    options = "--kuberc", str(path)
    trial = "kubectl", *options, "version", "--client"
    with suppress(OSError, subprocess.CalledProcessError):
        subprocess.run(trial, stdin=subprocess.DEVNULL, capture_output=True, check=True)  # noqa: S603 - runs kubectl without a shell
        return options
    return ()
