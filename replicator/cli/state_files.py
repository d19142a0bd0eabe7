"""Opens the files of ``diff``, ``plan`` and the ``snapshot`` commands."""

import time
from collections.abc import Iterable, Iterator
from itertools import starmap

from replicator.cli.console.output import read_file, show_note, shown_name
from replicator.cli.files.merge import merge, merge_notes
from replicator.cli.files.state import State, read_state
from replicator.formats.documents import parse_file


def read_documents(*names: str) -> Iterator[tuple[object, str]]:
    """Yield each JSON or YAML document in the files, with its file's name for messages."""
    for name in names:
        source = shown_name(name)
        documents = parse_file(read_file(name), source)
        while documents:  # Keep none that the caller has finished with.
            yield documents.pop(0), source


def merge_documents(documents: Iterable[tuple[object, str]]) -> State:
    """Like :func:`merge_states`, for parsed documents."""
    return merge_states(list(starmap(read_state, documents)))


def merge_states(states: list[State]) -> State:
    """Return the state that an agent would hold, and print notes on the input that it omits."""
    result = merge(states, time.time_ns())
    for note in dict.fromkeys(merge_notes(states, result)):
        show_note(note)
    return result
