"""Generates the API reference of ``crdt`` and its test kit from their source."""

import ast
import re
from functools import cache
from importlib import import_module
from itertools import pairwise

from deploy.reference.markdown import ROOT, prose

_HIDDEN = frozenset({"__hash__", "__post_init__", "__repr__", "__slots__"})
"""Special members that callers do not use directly."""
_INTERNAL_DECORATORS = frozenset({"@accepts_type_arguments"})


def _name(node: ast.stmt) -> str:
    """Return the name that a statement defines, or ``_`` unless it defines exactly one."""
    match node:
        case ast.ClassDef(name=name) | ast.FunctionDef(name=name):
            return name
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
    return "_"


def _outline(node: ast.stmt, lines: list[str], about: ast.stmt | None = None) -> list[str]:
    """Return a definition without bodies and private names; ``about`` may be its docstring."""
    shown = lines[node.lineno - 1 : node.end_lineno]
    if isinstance(node, ast.ClassDef | ast.FunctionDef):
        kept = (ast.expr if isinstance(node, ast.ClassDef) else ast.Name,)
        shown = [lines[x.lineno - 1] for x in node.decorator_list if isinstance(x, kept)]
        shown = [line for line in shown if line.strip() not in _INTERNAL_DECORATORS]
        shown += lines[node.lineno - 1 : node.body[0].lineno - 1]
    match about:
        case ast.Expr(value=ast.Constant()):
            shown += lines[about.lineno - 1 : about.end_lineno]
    if isinstance(node, ast.ClassDef):
        method = False
        for inner, after in pairwise([*node.body, ast.Pass()]):
            name = _name(inner)
            if name not in _HIDDEN and (name.endswith("__") or not name.startswith("_")):
                # The formatter checks this page too, and wants blank lines around methods.
                follows_method, method = method, isinstance(inner, ast.FunctionDef)
                shown += [""] * ((method or follows_method) and not shown[-1].endswith(":"))
                shown += _outline(inner, lines, inner.body[0] if method else after)
    shown[-1] += " ..." * shown[-1].endswith(":")
    return shown


@cache
def _parsed(module: str) -> tuple[list[ast.stmt], list[str]]:
    """Return a module's statements and its lines without comments."""
    path = ROOT / module.replace(".", "/")
    path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    text = path.read_text("utf-8")
    return ast.parse(text).body, re.sub("  # .*", "", text).splitlines()


def _definition(package: str, name: str) -> str:
    """Render the docstring and outline of an exported name."""
    imports = (node for node in _parsed(package)[0] if isinstance(node, ast.ImportFrom))
    origins = (str(x.module) for x in imports if name in {alias.name for alias in x.names})
    module = next(origins, package)
    body, lines = _parsed(module)
    node, after = next(pair for pair in pairwise([*body, ast.Pass()]) if _name(pair[0]) == name)
    about = node if isinstance(node, ast.ClassDef | ast.FunctionDef) else ast.Module([after], [])
    source = "\n".join(_outline(node, lines))
    return f"### {name}\n\n{prose(ast.get_docstring(about) or '')}\n\n```python\n{source}\n```\n"


def packages() -> str:
    """Render every exported name of the public packages."""
    parts = []
    for package in ("crdt.testing", "crdt.testing.meanings", "crdt"):
        front = import_module(package)
        parts.append(f"## {package}\n\n{prose(str(front.__doc__))}\n")
        parts += [_definition(package, name) for name in front.__all__]
    return "\n".join(parts)
