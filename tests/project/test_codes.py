"""The declared codes are exactly those that the product reports.

mypy checks every code in ``clusters`` and ``replicator`` against the declaration. It cannot see an
unused code, a code of ``crdt`` or a dictionary that bypasses ``Problem``, so these tests do.
"""

import ast
import subprocess
import sys
from pathlib import Path
from typing import get_args

import pytest

from clusters.errors import ClusterError
from clusters.runtime import codes
from clusters.runtime.problem import Problem
from deploy.reference.error_codes import sections

pytestmark = pytest.mark.extended

ROOT = Path(__file__).parents[2]
DECLARED = get_args(codes.Code)


@pytest.fixture(scope="module")
def nodes():
    paths = (p for top in ("crdt", "clusters", "replicator") for p in (ROOT / top).rglob("*.py"))
    trees = ((path, ast.parse(path.read_text("utf-8"))) for path in sorted(paths))
    return [(path, node) for path, tree in trees for node in ast.walk(tree)]


def name(node):
    return getattr(node, "id", None) or getattr(node, "attr", None)


def is_code(annotation):
    return "Code" in map(name, ast.walk(annotation))


def literals(node):
    """Yield the strings that an expression can evaluate to, or that lead the rows of a table."""
    match node:
        case ast.Constant(str(text)):
            yield text
        case ast.IfExp(_, body, otherwise):
            yield from (*literals(body), *literals(otherwise))
        case ast.BoolOp(values=values) | ast.Dict(values=values):
            yield from (text for value in values for text in literals(value))
        case ast.Tuple([first, *_]):
            yield from literals(first)


def code_positions(nodes):
    """Return the position of the code among the arguments of each function or class."""
    found = {"ForeignCode": 0}
    for _, node in nodes:
        match node:
            case ast.ClassDef(bases=[ast.Name("Problem" | "Finding")]):
                found[node.name] = 0
                continue
            case ast.ClassDef(decorator_list=[_, *_]):
                parameters = [one for one in node.body if isinstance(one, ast.AnnAssign)]
            case ast.FunctionDef() if node.name != "__init__":
                parameters = [one for one in node.args.args if one.arg != "self"]
            case _:
                continue
        types = [name(one.annotation) for one in parameters]
        if "Code" in types:
            found[node.name] = types.index("Code")
    return found


@pytest.fixture(scope="module")
def reported(nodes):
    positions, found = code_positions(nodes), set()
    for _, node in nodes:
        match node:
            case ast.keyword("code", value) | ast.Assign(
                [ast.Name("code") | ast.Tuple([ast.Name("code"), *_])], value
            ):
                found.update(literals(value))
            case ast.AnnAssign(_, kind, value) if is_code(kind):
                found.update(literals(value))
            case ast.FunctionDef(returns=kind) if kind and is_code(kind):
                for one in ast.walk(node):
                    found.update(literals(one.value) if isinstance(one, ast.Return) else ())
            case ast.Call(function, arguments) if name(function) in positions:
                for value in arguments[positions[name(function)] :][:1]:
                    found.update(literals(value))
    return found


@pytest.mark.extended
def test_each_reported_code_is_declared(reported):
    assert reported.difference(DECLARED) == set(), "add it to clusters/runtime/codes.py"


@pytest.mark.extended
def test_each_declared_code_is_reported(reported):
    assert set(DECLARED) - reported == set(), "remove it from clusters/runtime/codes.py"


def test_no_dictionary_spells_out_a_code(nodes):
    found = [
        f"{path}:{node.lineno}"
        for path, node in nodes
        if isinstance(node, ast.Dict)
        for key, value in zip(node.keys, node.values, strict=True)
        if "code" in literals(key) and isinstance(value, ast.Constant | ast.JoinedStr | ast.IfExp)
    ]
    assert found == [], "report a Problem instead"


def test_the_reference_lists_each_declared_code_once():
    found = sections(Path(codes.__file__).read_text("utf-8"))
    listed = [code for rows in found.values() for names, _ in rows for code in names]
    assert listed == list(DECLARED)


def test_a_code_without_a_meaning_is_rejected():
    with pytest.raises(ValueError, match="has no meaning"):
        sections('Code = Literal[\n    # ## Routing\n    "lost",\n]')


def test_an_undeclared_code_is_reported_unchanged_at_run_time():
    problem = ClusterError("it broke", cure="mend it", code="of_release_9").as_problem()
    assert problem == Problem("of_release_9", "it broke", "mend it")
    assert problem.to_json() == {"code": "of_release_9", "message": "it broke", "cure": "mend it"}


def test_reporting_a_problem_does_not_load_the_declaration():
    script = "import sys, replicator.errors; sys.exit('clusters.runtime.codes' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=False).returncode == 0
