"""Rules for the package's source that ruff cannot check."""

import ast
import graphlib
from pathlib import Path

import pytest

import holdfast

MODULES = {path.stem: ast.parse(path.read_bytes()) for path in Path(holdfast.__file__).parent.glob("**/*.py")}


def imported_names(statement):
    """The absolute names in an import statement."""
    if isinstance(statement, ast.Import):
        return [alias.name for alias in statement.names]
    parts = ["holdfast" if statement.level else None, statement.module]
    module = ".".join(filter(None, parts))
    return [f"{module}.{alias.name}" for alias in statement.names]


def dependencies(tree, modules):
    """Also those under `TYPE_CHECKING` and inside functions."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            for name in imported_names(node):
                package, module, *_ = f"{name}.".split(".")
                if package == "holdfast":
                    yield module if module in modules else "__init__"


def check_imports(modules):
    graph = {name: set(dependencies(tree, modules)) for name, tree in modules.items()}
    graphlib.TopologicalSorter(graph).prepare()


def test_imports_have_no_cycle():
    check_imports(MODULES)


@pytest.mark.parametrize(
    "source",
    [
        "from ._transport import Transport",
        "from . import _transport",
        "from . import Holdfast",
        "import holdfast",
        "import holdfast._transport",
        "if TYPE_CHECKING:\n    from ._transport import Transport",
        "def late():\n    from holdfast._transport import Transport",
    ],
)
def test_cycle_is_found(source):
    with pytest.raises(graphlib.CycleError):
        check_imports(MODULES | {"_cluster": ast.parse(source)})


def combined_steps(tree):
    """The lines that assign several values, or assign within a larger expression. `if x := f():` is one step."""
    conditions = {node.test for node in ast.walk(tree) if isinstance(node, ast.If | ast.While)}
    conditions |= {test.operand for test in conditions if isinstance(test, ast.UnaryOp)}
    for node in ast.walk(tree):
        match node:
            case ast.Assign(targets=[ast.Tuple()], value=ast.Tuple()):
                yield node.lineno
            case ast.NamedExpr() if node not in conditions:
                yield node.lineno


def test_statements_take_one_step():
    assert [f"{name}.py:{line}" for name, tree in MODULES.items() for line in combined_steps(tree)] == []


@pytest.mark.parametrize("source", ["a, b = f(), g()", "f(a := g())", "if a and (b := f()): pass"])
def test_combined_steps_are_found(source):
    assert list(combined_steps(ast.parse(source))) == [1]
