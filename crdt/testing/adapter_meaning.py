"""Fits the operations and the JSON views of an adapter to the built-in meaning that it names."""

from contextlib import suppress
from itertools import product
from typing import Any

from crdt.testing import meanings
from crdt.testing.adapter_process import AdapterProcess
from crdt.testing.subject import At, Did, Meaning

_SETS = frozenset({"add_wins", "everything_added", "last_stated"})
_MAPS = frozenset({"last_put", "multi_value_map"})
_SHAPES: dict[str | None, tuple[tuple[type, ...], str]] = {
    **dict.fromkeys((*_SETS, "multi_value"), ((list,), "an array")),
    **dict.fromkeys(_MAPS, ((dict,), "an object")),
    "sequence": ((list, str), "an array or a string"),
    "total": ((int, float), "a number"),
}
_SAMPLES: dict[str, object] = {"index": 0, "letter": "a", "key": "k", "flag": True}


def named_meaning(process: AdapterProcess, name: str, operations: dict[str, Any]) -> Meaning:
    """Return a built-in meaning, or raise ``BrokenAdapter`` if it cannot read the operations."""
    if name not in meanings.__all__:
        process.fail(f'must choose "meaning" from {", ".join(meanings.__all__)}')
    meaning: Meaning = getattr(meanings, name)
    for operation, kinds in operations.items():
        choices = [[_SAMPLES[kind]] if isinstance(kind, str) else kind for kind in kinds or ()]
        for arguments in product(*choices):
            call = f"{operation}({', '.join(map(repr, arguments))})"
            done = [Did(at, At("a", at), operation, arguments, frozenset(), []) for at in (0, 1)]
            try:
                expected: Any = meaning(done)
            except IndexError, TypeError:
                specified = str(meaning.__doc__).partition("\n")[0].replace("``", "")
                process.fail(f"has the call {call}, which does not fit {name}: {specified}")
            if name in _MAPS and not all(isinstance(key, str) for key in expected):
                process.fail(f"has the call {call}, but a key in a JSON view must be a string")
    return meaning


def _as_set(view: object) -> object:
    with suppress(TypeError):  # no meaning expects nested elements, so the law reports them
        return frozenset(view) if isinstance(view, list) else view
    return view


def read_view(process: AdapterProcess, name: str | None, view: Any) -> object:  # noqa: ANN401 - JSON
    """Return ``view`` in the form that the meaning ``name`` returns, or raise ``BrokenAdapter``."""
    if name not in _SHAPES:
        return view
    kinds, words = _SHAPES[name]
    if view is None and name != "total":  # as Go encodes an empty slice or map
        view = kinds[0]()
    if type(view) not in kinds:
        process.fail(f'has the meaning {name}, so it must give each "view" as {words}')
    if name == "multi_value_map":
        return {key: _as_set(values) for key, values in view.items()}
    # Concurrent writers may give a register the same value, but a set must not repeat an element.
    is_set = name in _SETS and len(set(map(repr, view))) == len(view)
    return _as_set(view) if is_set or name == "multi_value" else view
