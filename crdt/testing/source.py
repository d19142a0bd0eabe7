"""Writes a schedule as a Python expression, for the line of a report that replays it.

The ``repr`` of an argument is kept if it is an expression. That of an enum, an infinite float or a
plain object is not, and neither is that of anything that contains one.
"""

import ast
import cmath
import inspect
import pickle
import re
from collections import ChainMap, Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy
from dataclasses import fields, is_dataclass, replace
from enum import Enum
from itertools import groupby
from keyword import iskeyword
from types import BuiltinFunctionType, FunctionType, MethodDescriptorType, ModuleType
from typing import Any

from crdt.testing.copies import fingerprint
from crdt.testing.failures import Caught
from crdt.testing.recording import FOLDED
from crdt.testing.schedule import Do, Event, Schedule

_NAMED = (type, FunctionType, BuiltinFunctionType, MethodDescriptorType)
_REQUIRED = inspect.Parameter.empty
_NOT_FINITE = frozenset({"nan", "inf", "nanj", "infj"})
"""The words in the ``repr`` of a number that Python reads as undefined names."""
_LOADS = "__import__('pickle').loads"
_LONGEST_CALL = 20_000
_LONGEST_CONTAINER = 200_000
"""Shared parts are written at each use, so an expression can grow exponentially with its depth."""


def source(schedule: Schedule) -> str:
    """Return an expression for ``schedule`` in which a long repetition is a product."""
    parts: list[str] = []
    for text, run in groupby(map(_event, schedule.events)):
        times = len(list(run))
        parts += [f"*[{text}] * {times}"] if times >= FOLDED else [text] * times
    comma = "," if len(parts) == 1 or any(part.startswith("*") for part in parts) else ""
    return repr(replace(schedule, events=())).replace("()", f"({', '.join(parts)}{comma})")


def _event(event: Event) -> str:
    if not isinstance(event, Do):
        return repr(event)
    return (
        f"Do(replica={event.replica}, operation={event.operation!r}, "
        f"arguments={expression(event.arguments)}, ticks={event.ticks})"
    )


def expression(value: object) -> str:
    """Return an expression that recreates ``value`` where its classes are imported.

    A value that has none, such as a lambda, keeps its ``repr``.
    """
    for write in (_nested, _unpickling):
        with Caught():
            return write(value)
    return repr(value)


def _nested(value: object) -> str:
    """Write ``value`` part by part; raise RecursionError if it has a cycle or grows too long."""
    for write in (_scalar, _container, _own_repr, _constructor_call, _unpickling):
        with Caught() as caught:  # the value's own methods may raise anything
            if (text := write(value)) is not None:
                return text
        if isinstance(caught.error, RecursionError):
            raise caught.error
    return repr(value)


def _name(named: Any) -> str:  # noqa: ANN401 - a class or a function
    """Return the name of a class or a function in the scope that defines it."""
    return str(named.__qualname__).rpartition("<locals>.")[2]


def _scalar(value: Any) -> str | None:  # noqa: ANN401 - any argument
    if isinstance(value, Enum):
        return _member(value)
    if type(value) is float and not cmath.isfinite(value):
        return f"float('{value}')"
    if type(value) is complex:  # its `repr` also loses the sign of a zero
        return f"complex({_nested(value.real)}, {_nested(value.imag)})"
    if type(value) is memoryview:
        return f"memoryview({value.tobytes()!r})"
    bound = not isinstance(getattr(value, "__self__", None), ModuleType | type | None)
    if isinstance(value, _NAMED) and not bound:
        return "type(None)" if value is type(None) else _name(value)
    return None


def _member(member: Enum) -> str:
    kind = type(member)
    name = member.name
    if name not in kind.__members__:  # a combination of flags
        return f"{_name(kind)}({_nested(member.value)})"
    if name.isidentifier() and not iskeyword(name):
        return f"{_name(kind)}.{name}"
    return f"{_name(kind)}[{name!r}]"


def _listed(values: Iterable[object]) -> str:
    return ", ".join(map(_nested, values))


def _mapping(items: Mapping[object, object]) -> str:
    return (
        "{" + ", ".join(f"{_nested(key)}: {_nested(member)}" for key, member in items.items()) + "}"
    )


def _container(value: Any) -> str | None:  # noqa: ANN401 - any argument
    writers: dict[type, Callable[[], str]] = {
        tuple: lambda: f"({_listed(value)}{',' * (len(value) == 1)})",
        list: lambda: f"[{_listed(value)}]",
        dict: lambda: _mapping(value),
        set: lambda: f"{{{_listed(value)}}}" if value else "set()",
        frozenset: lambda: f"frozenset({{{_listed(value)}}})" if value else "frozenset()",
        deque: lambda: f"deque([{_listed(value)}], maxlen={value.maxlen})",
        OrderedDict: lambda: f"OrderedDict({_mapping(value)})",
        Counter: lambda: f"Counter({_mapping(value)})",
        ChainMap: lambda: f"ChainMap({_listed(value.maps)})",
        defaultdict: lambda: f"defaultdict({_nested(value.default_factory)}, {_mapping(value)})",
    }
    if type(value).__name__ == "PrettyIter":  # from `st.iterables`; a run has exhausted it
        return f"iter({_nested(value._values)})"  # noqa: SLF001 - it has no public form
    write = writers.get(type(value))
    return _bounded(write(), _LONGEST_CONTAINER) if write else None


def _bounded(text: str, limit: int) -> str:
    if len(text) > limit:
        raise RecursionError
    return text


def _own_repr(value: object) -> str | None:
    if is_dataclass(value):  # its `repr` may omit fields, or have some that `__init__` lacks
        return None
    text = repr(value)
    names = {node.id for node in ast.walk(ast.parse(text, mode="eval")) if type(node) is ast.Name}
    return None if names & _NOT_FINITE else text


def _constructor_call(value: object) -> str | None:
    """Pass the attributes of ``value`` to its class, if that gives the same data again."""
    kind = type(value)
    hidden: dict[str, object] = {}
    if isinstance(value, list | set | frozenset | dict | tuple) and not hasattr(value, "_fields"):
        contents = dict(value) if isinstance(value, dict) else list(value)
        given: dict[str, object] = {}
        positional: list[object] = [contents]
    else:
        positional = []
        hidden = _hidden_defaults(value)
        given = {
            name: getattr(value, name if hasattr(value, name) else f"_{name}")
            for name, parameter in inspect.signature(kind).parameters.items()
            if parameter.kind not in {parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD}
        }
    given = {
        name: argument
        for name, argument in given.items()
        if argument is not hidden.get(name, _REQUIRED)
    }
    # Written first, because `deepcopy` would not finish with tuples that are too long to write.
    texts = {
        name: (_hidden if name in hidden else _nested)(argument) for name, argument in given.items()
    }
    again = kind(*deepcopy(positional), **deepcopy(given))  # a constructor may change its arguments
    if fingerprint(again) != fingerprint(value) and again != value:
        return None
    keywords = (f"{name}={text}" for name, text in texts.items() if text is not None)
    arguments = ", ".join((*map(_nested, positional), *keywords))
    return _bounded(f"{_name(kind)}({arguments})", _LONGEST_CALL)


def _hidden_defaults(value: object) -> dict[str, object]:
    """Return the defaults of the parameters that the ``repr`` of a dataclass omits."""
    if not is_dataclass(value):
        return {}
    shown = set(re.findall(r"\b(\w+)=", repr(value)))
    shown -= {attribute.name for attribute in fields(value) if not attribute.repr}
    return {
        name: parameter.default
        for name, parameter in inspect.signature(type(value)).parameters.items()
        if parameter.default is not _REQUIRED and name not in shown
    }


def _hidden(value: object) -> str | None:
    """Write an optional hidden field, if possible without names that the user must import."""
    text = _nested(value)
    with Caught():
        ast.literal_eval(text)
        return text
    if _LOADS in text and not text.startswith(_LOADS):
        raise RecursionError  # Pickles of pickles stay short, and would hide exponential work.
    with Caught():
        return _unpickling(value)
    with Caught():
        ast.parse(text, mode="eval")
        return text
    return None


def _unpickling(value: object) -> str:
    return f"{_LOADS}({pickle.dumps(value)!r})"
