"""The compiled modules keep mypyc's rules, listed in docs/design/process.md.

A coroutine compiled by mypyc has no exception state of its own. What it awaits while it handles an
exception lets other coroutines run with that exception as theirs, and an `await` in `finally` then
raises theirs.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

from scripts.wheel import compiled_modules

ROOT = Path(__file__).resolve().parents[2]
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
WORDS_OF_C = {"_thread", "_const", "_inline", "_signed", "_volatile", "_asm", "_restrict"}
"""mypyc puts an underscore before the names of attributes."""
AWAITS = (ast.Await, ast.AsyncFor, ast.AsyncWith, ast.Yield, ast.YieldFrom)


def own_classes() -> set[str]:
    trees = (ast.parse(path.read_text()) for path in compiled_modules(ROOT))
    return {
        node.name for tree in trees for node in ast.walk(tree) if isinstance(node, ast.ClassDef)
    }


def of_two_types(function: ast.AST, classes: set[str]) -> Iterator[int]:
    """Lines where an exception's name is reused for another class, one of them compiled."""
    types: dict[str, str] = {}
    for node in ast.walk(function):
        if isinstance(node, ast.ExceptHandler) and node.name and node.type is not None:
            of = ast.unparse(node.type)
            first = types.setdefault(node.name, of)
            if of != first and {of, first} & classes:
                yield node.lineno


def waiting(parts: list[ast.stmt]) -> Iterator[int]:
    for part in parts:
        yield from (node.lineno for node in ast.walk(part) if isinstance(node, AWAITS))


def too_deep(function: ast.AST) -> Iterator[int]:
    """Coroutines nested in a function inside `function`."""
    for inner in ast.walk(function):
        if inner is not function and isinstance(inner, FUNCTIONS):
            found = (node for node in ast.walk(inner) if node is not inner)
            yield from (node.lineno for node in found if isinstance(node, ast.AsyncFunctionDef))


def is_constant(node: ast.AST) -> bool:
    """Whether a statement sets a constant that mypyc looks up by its name each time."""
    if isinstance(node, ast.Assign):
        names = ast.unparse(node.targets[0]).strip("()").split(", ")  # of one name or several
        return any(name.isidentifier() and len(name) > 2 and name.isupper() for name in names)
    return (
        isinstance(node, ast.AnnAssign)
        and ast.unparse(node.target).isupper()
        and "Final" not in ast.unparse(node.annotation)
    )


def is_unreadable(node: ast.AST) -> bool:
    """Whether a statement sets a tuple of floats that compiled code takes for missing."""
    return (
        isinstance(node, ast.AnnAssign)
        and ast.unparse(node.annotation) == "Final"
        and isinstance(node.value, ast.Tuple)
        and any(
            isinstance(part, ast.Constant) and type(part.value) is float for part in node.value.elts
        )
    )


def against_the_rules(path: Path, classes: set[str]) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text())):
        lines: list[int] = []
        if isinstance(node, ast.AsyncWith) or (
            isinstance(node, ast.Attribute) and node.attr in WORDS_OF_C
        ):
            lines = [node.lineno]
        elif isinstance(node, ast.Try):
            lines = [*waiting(node.finalbody)]
            for handler in node.handlers:
                lines += waiting(handler.body)
        elif isinstance(node, ast.ClassDef) and any(
            ast.unparse(base).endswith(("Error", "Exception")) for base in node.bases
        ):
            fixed = [part for part in node.body if isinstance(part, ast.Assign)]
            lines = [part.lineno for part in fixed]
        elif isinstance(node, FUNCTIONS):
            lines = [*of_two_types(node, classes), *too_deep(node)]
        yield from (f"{path}:{line}" for line in lines)


def test_the_log_and_its_storage_are_compiled():
    """A pattern such as `raft/*.py` silently loses a module that moves into a package."""
    modules = {
        path
        for path in (ROOT / "raft").rglob("*.py")
        if path.parent.name not in ("pb", "transport") and path.name != "__init__.py"
    }
    assert ROOT / "raft/storage/log_storage.py" in modules
    interpreted = (
        *("aio/connecting", "aio/loop", "aio/python_version", "snapshots"),
        *("hung_work", "mounts", "paths", "reread", "system_cas", "text_files"),
    )
    assert modules - set(compiled_modules(ROOT)) == {
        ROOT / f"raft/{name}.py" for name in interpreted
    }


def test_constants_of_compiled_modules_are_final():
    offenders = [
        f"{path}:{node.lineno}"
        for path in compiled_modules(ROOT)
        for node in ast.parse(path.read_text()).body
        if is_constant(node) or is_unreadable(node)
    ]
    assert not offenders, "\n".join(offenders)


def test_compiled_modules_keep_the_rules_for_mypyc():
    """No await while an exception is handled, no class attribute that overrides an exception's, no
    name for exceptions of two types, no coroutine in a function of a function, no attribute whose
    name is a word of C.
    """
    classes = own_classes()
    offenders = [
        line for path in compiled_modules(ROOT) for line in against_the_rules(path, classes)
    ]
    assert not offenders, "\n".join(offenders)


def test_mypyc_rules_detect_violations(tmp_path):
    """Each of these failed in a compiled kvshim."""
    for text in (
        "async def f(a):\n    try:\n        await a\n    finally:\n        await a.close()",
        "async def f(a):\n    try:\n        await a\n    except OSError:\n        await a.close()",
        "async def f(a):\n    async with a:\n        pass",
        "def f():\n def g():\n  async def h():\n   pass\n  return h\n return g",
        "def f(self):\n self._thread = 1",
        "class Refused(RequestError):\n    code = 5",
        "def f():\n try:\n  pass\n except A as e:\n  raise\n except B as e:\n  raise",
    ):
        sample = tmp_path / "sample.py"
        sample.write_text(text)
        assert list(against_the_rules(sample, {"B"}))
