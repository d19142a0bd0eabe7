"""Generates the API reference of ``crdt`` and its test kit from their source."""

import ast
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from itertools import pairwise

from deploy.reference.markdown import ROOT, prose

_MEANINGS = "crdt.testing.meanings"
"""Its functions share one signature, which the page's introduction gives."""
_HIDDEN = frozenset({"__hash__", "__post_init__", "__repr__", "__slots__"})
"""Special members that callers do not use directly."""
_OPERATORS = {
    "__contains__": "`in`",
    "__copy__": "`copy.copy`",
    "__eq__": "`==`",
    "__iter__": "iteration",
    "__len__": "`len`",
    "__lt__": "ordering",
}
"""Special methods with their standard meanings, which are only named."""
_EVERYDAY = frozenset({"LWWElementSet", "Report", "Stamp", "StampClock"})
"""The classes whose members the guides use. Those of other classes are only named."""
_EXPLAINED = frozenset({"At", "Crdt", "Delivery", "Delta", "Did", "LWWElementSet", "check_laws"})
"""These names and the meanings get their whole docstring, and the others only its summary."""
_WIDTH = 88
Definition = tuple[ast.stmt, str]
"""A statement and its docstring, as Markdown."""


def _definitions(body: list[ast.stmt]) -> dict[str, Definition]:
    """Return the public definitions of a module or class, by name."""
    found: dict[str, Definition] = {}
    for node, after in pairwise([*body, ast.Pass()]):
        match node:
            case ast.ClassDef(name=name) | ast.FunctionDef(name=name):
                about = ast.get_docstring(node)
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                about = ast.get_docstring(ast.Module([after], []))
            case _:
                continue
        if name not in _HIDDEN and (name.endswith("__") or not name.startswith("_")):
            found[name] = node, prose(about or "")
    return found


def _parameter(name: str, default: ast.expr | None) -> str:
    """Render a parameter or a field. Of a ``field(...)``, only the default concerns a caller."""
    if isinstance(default, ast.Call) and ast.unparse(default.func) == "field":
        options = {keyword.arg: keyword.value for keyword in default.keywords}
        factory = options.get("default_factory")
        default = ast.Call(factory, [], []) if factory else options.get("default")
    return f"{name}={ast.unparse(default)}" if default else name


def _parameters(function: ast.FunctionDef) -> Iterator[str]:
    """Yield the parameters that a caller passes."""
    given = function.args
    positional = [*given.posonlyargs, *given.args]
    defaults = dict(zip(reversed(positional), reversed(given.defaults), strict=False))
    for one in positional:
        if one.arg not in {"self", "cls"}:
            yield _parameter(one.arg, defaults.get(one))
    if given.vararg:
        yield f"*{given.vararg.arg}"
    elif given.kwonlyargs:
        yield "*"
    for one, default in zip(given.kwonlyargs, given.kw_defaults, strict=True):
        yield _parameter(one.arg, default)
    if given.kwarg:
        yield f"**{given.kwarg.arg}"


def _call(name: str, parameters: list[str]) -> str:
    """Render a signature, with a line for each parameter if it is long."""
    line = f"{name}({', '.join(parameters)})"
    if len(line) <= _WIDTH:
        return f"`{line}`"
    lines = "".join(f"    {parameter},\n" for parameter in parameters)
    return f"```text\n{name}(\n{lines})\n```"


def _decorators(node: ast.ClassDef | ast.FunctionDef) -> str:
    return " ".join(map(ast.unparse, node.decorator_list))


def _summary(about: str) -> str:
    return about.partition("\n\n")[0]


def _member(owner: str, node: ast.stmt, about: str) -> str:
    """Render a method, property or attribute as a list item, with its docstring's summary."""
    if not isinstance(node, ast.FunctionDef):
        term = ast.unparse(node)
    elif "property" in _decorators(node):
        term = node.name
    else:
        prefix = f"{owner}." if "classmethod" in _decorators(node) else ""
        term = f"{prefix}{node.name}({', '.join(_parameters(node))})"
    return f"- `{term}`: {_summary(about)}".removesuffix(": ")


def _constructor(node: ast.ClassDef) -> Iterator[str]:
    """Yield the signature of ``__init__``, or the fields of a record."""
    members = _definitions(node.body)
    init, _ = members.get("__init__", (None, ""))
    fields = [
        _parameter(name, inner.value)
        for name, (inner, _) in members.items()
        if isinstance(inner, ast.AnnAssign)
    ]
    if isinstance(init, ast.FunctionDef):
        yield _call(node.name, [*_parameters(init)])
    elif fields:
        yield _call(node.name, ["*", *fields] if "kw_only=True" in _decorators(node) else fields)


def _class(node: ast.ClassDef) -> Iterator[str]:
    """Yield the paragraphs on a class's constructor, members and bases."""
    items = []
    members = []
    operators = []
    for name, (inner, about) in _definitions(node.body).items():
        if name == "__init__" or (isinstance(inner, ast.AnnAssign) and not about):
            continue
        if name in _OPERATORS:
            operators.append(_OPERATORS[name])
        elif node.name in _EVERYDAY or isinstance(inner, ast.Assign):
            items.append(_member(node.name, inner, about))
        else:
            members.append(f"`{name}`")
    yield from _constructor(node)
    yield "\n".join(items)
    bases = [f"`{x}`" for x in map(ast.unparse, node.bases) if x != "NamedTuple"]
    notes = {"It extends": bases, "It has": members, "It supports": operators}
    yield " ".join(f"{lead} {', '.join(names)}." for lead, names in notes.items() if names)


@cache
def _parsed(module: str) -> list[ast.stmt]:
    path = ROOT / module.replace(".", "/")
    path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    return ast.parse(path.read_text("utf-8")).body


def _export(package: str, name: str) -> Iterator[str]:
    """Yield the paragraphs on an exported name."""
    imports = (node for node in _parsed(package) if isinstance(node, ast.ImportFrom))
    origins = (str(x.module) for x in imports if name in {alias.name for alias in x.names})
    node, about = _definitions(_parsed(next(origins, package)))[name]
    is_explained = name in _EXPLAINED or package == _MEANINGS
    yield from (f"### {name}", about if is_explained else _summary(about))
    if isinstance(node, ast.ClassDef):
        yield from _class(node)
    elif not isinstance(node, ast.FunctionDef):
        yield f"`{ast.unparse(node)}`"
    elif package != _MEANINGS:
        yield _call(name, [*_parameters(node)])


def packages() -> str:
    """Render every exported name of the public packages."""
    parts = []
    for package in ("crdt.testing", _MEANINGS, "crdt"):
        front = import_module(package)
        parts += [f"## {package}", prose(str(front.__doc__))]
        for name in front.__all__:
            parts += _export(package, name)
    return "\n\n".join(filter(None, parts)) + "\n"
