"""``replicator snapshot``: export, inspect, verify and merge snapshot files."""

import os
import tempfile
from copy import copy
from datetime import datetime
from pathlib import Path

import click

from clusters.runtime.json_values import mapping
from replicator.cli.console import tables as c
from replicator.cli.console.caveats import silent_clusters
from replicator.cli.console.garbage import collection_paused
from replicator.cli.console.options import (
    agent_option,
    files_argument,
    format_option,
    output_option,
    paths,
)
from replicator.cli.console.output import (
    PEOPLE,
    STDIN,
    DocumentFormat,
    Format,
    connect,
    read_file,
    render,
    say,
    show_document,
    show_note,
    show_rows,
    shown_name,
)
from replicator.cli.diff import diff
from replicator.cli.files.merge import combine, document_of, origin_row
from replicator.cli.files.state import read_state
from replicator.cli.files.verify import Verdict, verify
from replicator.cli.state_files import merge_documents, read_documents
from replicator.errors import InputError, PkiError
from replicator.formats.items import item_of
from replicator.formats.plan_input import checked_document
from replicator.formats.snapshot import Snapshot, parse
from replicator.gossip.protocol.signatures import TrustStore
from replicator.gossip.transport.pem import parse_certificates
from replicator.units import plural

file_argument = click.argument("file", shell_complete=paths, help="A snapshot; - is stdin.")
document_option = output_option(DocumentFormat.JSON)

_ORIGINS = (
    c.field("CLUSTER", "cluster"),
    c.field("EPOCH", "epoch", right=True),
    c.field("STAMP", "stamp"),
    c.field("ENTRIES", "count", right=True),
    c.Column("ROOT", lambda row: c.text(str(row.get("root") or "")[:12])),
    c.field("FLOOR", "floor", wide=True, right=True),
)
_VERDICTS = (
    c.Column("CLUSTER", lambda row: row["cluster"] or "(the file)"),
    c.Column("GOOD", lambda row: c.text(row["good"])),
    c.field("ENTRIES", "entries", right=True),
    c.field("SIGNATURE", "signature"),
    c.Column("PROBLEMS", lambda row: c.text(len(row["problems"])), right=True),
)


def _write(text: str, name: str) -> None:
    """Create or replace a file atomically. Pipes and devices are written directly."""
    try:
        target = Path(name).resolve()
        if Path(name).exists() and not target.is_file():
            Path(name).write_text(text, encoding="utf-8")
            return
        handle, temporary = tempfile.mkstemp(dir=target.parent, prefix=f".{target.name}.")
        try:
            with os.fdopen(handle, "w", encoding="utf-8") as file:
                file.write(text)
            Path(temporary).replace(target)
        except BaseException:
            Path(temporary).unlink(missing_ok=True)
            raise
    except (OSError, ValueError) as error:
        message = f"cannot write {name}: {getattr(error, 'strerror', None) or error}"
        raise InputError(message, cure="choose a file in a writable directory") from error


@click.command()
@agent_option
@click.option(
    "--file",
    "-f",
    shell_complete=paths,
    default=STDIN,
    metavar="FILE",
    help="File to create or replace; - is stdout.",
)
@document_option
@collection_paused()
def export(agent: str, file: str, output: DocumentFormat) -> None:
    """Export the agent's committed state, with each cluster's signature."""
    client = connect(agent)
    document = client.snapshot()
    for note in silent_clusters(client):
        show_note(note)
    if file == STDIN:
        show_document(document, output)
    else:
        _write(render(document, output.value), file)


def _parsed(document: object, source: str) -> Snapshot:
    try:
        return parse(document)
    except InputError as error:
        raise InputError(f"{source}: {error.message}", cure=error.cure, code=error.code) from error


def _signed_snapshot(file: str) -> Snapshot:
    (document, source), *others = read_documents(file)
    if others:
        message = f"{source} has {len(others) + 1} documents"
        cure = "verify each separately, or combine them with `replicator snapshot merge`"
        raise InputError(message, cure=cure, code="bad_snapshot")
    fields = mapping(document)
    if "format" not in fields and fields.keys() & {"items", "entries", "apiVersion"}:
        checked_document(document, source)
        message = f"{source}: not a snapshot: it has unsigned elements, which cannot be verified"
        cure = "read it with `replicator snapshot show`, or verify a file from `snapshot export`"
        raise InputError(message, cure=cure, code="bad_snapshot")
    return _parsed(document, source)


def _title(document: object, source: str) -> str:
    if "format" not in mapping(document):
        return f"ELEMENTS  in {source}, not a signed snapshot"
    snapshot = _parsed(document, source)
    origin = f"of {snapshot.cluster}" if snapshot.cluster else "merged"
    return f"SNAPSHOT  {origin} in {snapshot.clusterset}, {snapshot.taken_at}"


@click.command()
@file_argument
@format_option
@collection_paused()
def show(file: str, output: Format) -> None:
    """Show a snapshot, or the output of encode or merge, without verifying it."""
    documents = list(read_documents(file))
    document, source = documents[0]
    if len(documents) > 1:
        document = document_of(merge_documents(documents))
    title = _title(document, source)
    state = combine([read_state(document, source)])
    if output not in PEOPLE:
        show_document(document, output)
        return
    entries = plural(sum(1 for _ in state.entries()), "entry", "entries")
    items = [item_of(*item) for item in state.items()]
    say(title)
    say(f"CONTENTS  {entries}, {plural(len(items), 'visible endpoint')}; not verified")
    say("")
    origins = [origin_row(copy) | {"count": len(copy.entries)} for copy in state.copies.values()]
    show_rows(_ORIGINS, origins, output)
    if output is Format.WIDE:
        say("")
        show_rows(c.ENDPOINTS, list(c.endpoint_rows(items)), output)


def _trust(bundle: str, snapshot: Snapshot) -> TrustStore:
    """Return a trust store that validates certificates as of the snapshot's ``taken_at``."""
    try:
        roots = parse_certificates(read_file(bundle), shown_name(bundle))
    except PkiError as error:
        message = f"{shown_name(bundle)} is not a bundle of PEM certificates"
        raise InputError(message, cure="pass the clusterset's ca.crt") from error
    try:
        taken_at = int(datetime.fromisoformat(snapshot.taken_at).timestamp())
    except (ValueError, OverflowError) as error:
        message = f"taken_at is not a valid timestamp: {snapshot.taken_at[:40]!r}"
        raise InputError(message, cure="pass the output of `replicator snapshot export`") from error
    return TrustStore(roots, snapshot.trust_domain, lambda: taken_at * 1_000_000_000)


def _show_verdicts(verdicts: list[Verdict], output: Format) -> None:
    rows = [verdict.to_json() for verdict in verdicts]
    if output in PEOPLE:
        show_rows(_VERDICTS, rows, output)
        say("The list of clusters is not signed; check that none is missing.")
    else:
        show_document({"items": rows}, output)
    for verdict in verdicts:
        for problem in verdict.problems:
            show_note(f"{verdict.cluster or 'the file'}: {problem.message} ({problem.code})")


@click.command()
@file_argument
@click.option(
    "--trust-bundle",
    shell_complete=paths,
    required=True,
    metavar="FILE",
    help="PEM bundle of trusted CAs (ca.crt).",
)
@format_option
@collection_paused()
def check(file: str, trust_bundle: str, output: Format) -> None:
    """Verify a snapshot's entries, hashes and signatures.

    Exits 1 on any mismatch, and for a signer that the bundle does not trust.
    The list of clusters is not signed, so check that the output names all of yours.
    """
    snapshot = _signed_snapshot(file)
    verdicts = verify(snapshot, _trust(trust_bundle, snapshot))
    _show_verdicts(verdicts, output)
    if not all(verdict.good for verdict in verdicts):
        raise click.exceptions.Exit(1)


@click.command()
@files_argument("Snapshots, element sets or output of encode")
@document_option
@collection_paused()
def merge(files: tuple[str, ...], output: DocumentFormat) -> None:
    """Merge files into the state that an agent would hold.

    Each cluster's newest state replaces its older ones, and a forgotten cluster is left out. Plain
    element sets merge by LWW-Element-Set rules. The order of the files and any duplicates do not
    affect the result. Signatures are kept for `snapshot verify`, but are not checked.
    """
    show_document(document_of(merge_documents(read_documents(*files))), output)


snapshot = click.Group(
    "snapshot",
    # The copy gets examples of its own.
    {"export": export, "show": show, "verify": check, "merge": merge, "diff": copy(diff)},
    help="Export, inspect, verify or merge state snapshots.",
)
