"""Selects the system under test and the faults that it supports."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from pathlib import Path
from typing import Protocol

from clusters.runtime.clock import Clock
from replicator.cli.console.output import read_file, shown_name, warn
from replicator.errors import InputError
from replicator.lab.chaos.cluster import Cluster
from replicator.lab.chaos.etcd import UNSUPPORTED, Etcd
from replicator.lab.chaos.faults import Victims
from replicator.lab.chaos.installation import Installation, unsupported
from replicator.lab.chaos.run import Victim
from replicator.lab.chaos.script import Kind, Script, Traffic, parse

DEFAULT = Path(__file__).with_name("default.yaml")
"""The default script for local runs."""
_MIN_CLUSTERS = 2


class Choice(StrEnum):
    """The system to start for a local run."""

    AGENTS = "agents"
    ETCD = "etcd"


class World(Victim, Protocol):
    """A system under test with setup and teardown."""

    async def start(self, now: datetime) -> None:
        """Create the processes or objects that the run needs."""
        ...

    async def stop(self) -> object:
        """Remove everything that was created, even after a failure."""
        ...

    def kill(self) -> None:
        """Speed up the teardown after a second interrupt."""
        ...

    def save_log(self, region: str, path: Path) -> None:
        """Save the log of a region's agent."""
        ...


type Make = Callable[[Path, Script, Clock], World]
"""Creates a system under test, with its files in a temporary directory."""


def started_here(file: str | None, choice: Choice) -> tuple[Script, Make]:
    """Return the script and the factory for a local run."""
    name = DEFAULT.name if file is None else shown_name(file)
    script = parse(read_file(file or str(DEFAULT)), name)
    if choice is Choice.AGENTS:
        return script, Victims
    # etcd stores endpoints but does not route traffic.
    faults = tuple(fault.model_copy(update={"traffic": Traffic.ANY}) for fault in script.faults)
    return _supported(script.model_copy(update={"faults": faults}), UNSUPPORTED), Etcd


def installed(file: str | None, contexts: Sequence[str], namespace: str) -> tuple[Script, Make]:
    """Return the script and the factory for a run against kubectl contexts."""
    if file is None:
        raise InputError(
            "--context requires a script", cure="see docs/guides/chaos.md for an example"
        )
    if len(contexts) < _MIN_CLUSTERS:
        message = "a chaos run needs at least two clusters"
        raise InputError(message, cure="add another --context")
    text = read_file(file)
    clusters = {
        cluster.name: cluster for cluster in (Cluster(context, namespace) for context in contexts)
    }
    if len(clusters) < len(contexts):
        raise InputError(
            "two contexts refer to the same cluster", cure="pass one --context per cluster"
        )
    script = parse(text, shown_name(file), [*clusters])
    left = _supported(script, unsupported(clusters.values()))
    return left, lambda folder, wanted, clock: Installation(folder, clusters, wanted, clock)


def _supported(script: Script, reasons: Mapping[Kind, str]) -> Script:
    """Remove unsupported faults from a script, with a warning for each."""
    for fault in script.faults:
        if fault.fault in reasons:
            warn(f"skipped: {fault}; {reasons[fault.fault]}")
    left = script.without(reasons)
    if not left.faults:
        raise InputError("all faults were skipped", cure="use a script with supported faults")
    return left
