"""``replicator encode`` and ``plan``: convert between Kubernetes objects and elements offline."""

from __future__ import annotations

import time
from enum import StrEnum
from itertools import islice
from typing import Annotated

import typer

from clusters.clock import SystemClock
from clusters.errors import ManifestError
from clusters.folder.manifests import Located, parse_documents, parse_manifests
from clusters.folder.validation import validation_errors
from clusters.multicluster.conditions import instant
from crdt import Stamp, StampError
from crdt.stamp import parse_nanotime
from replicator.console.output import DocumentFormat, emit, read_file, shown_name, warn
from replicator.errors import InputError
from replicator.formats import Json
from replicator.formats.plan_input import (
    PlanInput,
)
from replicator.offline.encode import Encoder, StreamEncoder, encode_objects
from replicator.offline.plan import plan_multicluster, plan_objects

_WARNINGS_PER_FILE = 20


def _first_stamp(at: str | None) -> int:
    if at is None:
        return time.time_ns()
    try:
        return parse_nanotime(at)
    except StampError as error:
        message = f"--at: {error}"
        raise InputError(message, cure="pass Unix time in nanoseconds", code=error.code) from error


def _objects(files: list[str], warnings: list[str]) -> list[Located]:
    """Read the objects in ``files``, and add their validation errors to ``warnings``."""
    found: list[Located] = []
    for name in files:
        data = read_file(name)
        try:
            objects = parse_manifests(data, shown_name(name))
        except ManifestError as error:
            raise InputError(error.message, cure=error.cure) from error
        # Finding a line parses the file again, so the number of warnings is limited.
        warnings += islice(validation_errors(objects, data), _WARNINGS_PER_FILE)
        found += objects
    return found


def _document(files: list[str], encoder: Encoder, *, events: bool) -> Json:
    if not events:
        warnings: list[str] = []
        document = encode_objects(encoder, _objects(files, warnings))
        for warning in warnings:
            warn(f"warning: {warning}")
        return document
    stream = StreamEncoder(encoder)
    for name in files:
        stream.feed(read_file(name), shown_name(name))
    return stream.document()


def encode(
    files: Annotated[
        list[str],
        typer.Argument(metavar="FILE", help="YAML, JSON, Lists or JSON lines; - is stdin."),
    ],
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="ID", help="The cluster that owns the objects.")
    ],
    at: Annotated[
        str | None,
        typer.Option(
            "--at",
            metavar="NANOTIME",
            help="Timestamp of the first element; each further one adds 1 ns.",
        ),
    ] = None,
    *,
    events: Annotated[
        bool, typer.Option("--events", help="Read a watch stream with one event per line.")
    ] = False,
    system: Annotated[
        bool, typer.Option("--system", help="Include kube-system and default/kubernetes.")
    ] = False,
    output: Annotated[
        DocumentFormat, typer.Option("--output", "-o", help="Output format.")
    ] = DocumentFormat.JSON,
) -> None:
    """Convert Kubernetes objects to replicated set elements, without an agent."""
    encoder = Encoder(cluster, _first_stamp(at), system=system)
    emit(_document(files, encoder, events=events), output.value)


class PlanMode(StrEnum):
    """The target modes that ``plan`` supports."""

    ENDPOINTSLICES = "endpointslices"
    """EndpointSlices only; the output is the same as for ``directory``."""
    DIRECTORY = "directory"
    MCS = "mcs"


def _read_inputs(files: list[str]) -> PlanInput:
    inputs = PlanInput()
    for name in files:
        source = shown_name(name)
        try:
            documents = parse_documents(read_file(name), source)
        except ManifestError as error:
            cure = "pass the output of `encode` or `snapshot export`"
            raise InputError(error.message, cure=cure) from error
        if not documents:
            message = f"{source}: the file is empty"
            raise InputError(message, cure="pass the output of `encode` or `snapshot export`")
        for document, _ in documents:
            inputs.read(document, source)
    return inputs


def _check(cluster: str) -> None:
    try:
        Stamp(0, cluster)
    except StampError as error:
        message = f"--cluster: {error}"
        raise InputError(message, cure="pass a valid cluster name") from error


def plan(
    files: Annotated[
        list[str],
        typer.Argument(metavar="FILE", help="Output of encode or snapshot export; - is stdin."),
    ],
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="ID", help="The cluster to plan for.")
    ],
    existing: Annotated[
        str | None,
        typer.Option(
            "--existing",
            metavar="FILE",
            help="Print only the changes needed to update these existing objects.",
        ),
    ] = None,
    mode: Annotated[
        PlanMode, typer.Option("--mode", help="Target mode to plan for.")
    ] = PlanMode.ENDPOINTSLICES,
    output: Annotated[
        DocumentFormat, typer.Option("--output", "-o", help="Output format.")
    ] = DocumentFormat.JSON,
) -> None:
    """Preview the Kubernetes objects that an agent would write in a cluster."""
    _check(cluster)
    inputs = _read_inputs(files)
    warnings: list[str] = []
    objects = [] if existing is None else _objects([existing], warnings)
    if mode is PlanMode.MCS:
        now = instant(SystemClock().wall_ns())
        planned = plan_multicluster(
            cluster, inputs.items, inputs.exports, objects, now=now, knows=inputs.knows
        )
    else:
        planned = plan_objects(cluster, inputs.items, objects, knows=inputs.knows)
    for warning in (*warnings, *planned.warnings):
        warn(f"warning: {warning}")
    emit(planned.listing() if existing is None else planned.writes(), output.value)


def register(app: typer.Typer) -> None:
    app.command("encode")(encode)
    app.command("plan")(plan)
