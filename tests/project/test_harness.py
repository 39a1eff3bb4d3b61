"""Tests, conformance and bench wait and start datastores by `tests/support`, not by copies."""

import ast
from collections.abc import Iterator

import pytest

from tests.support.datastore import REPOSITORY

pytestmark = [pytest.mark.long, pytest.mark.ci]

FOLDERS = ("tests", "conformance", "bench")
OWNERS = ("tests/support/waiting.py", "tests/support/datastore.py")


def copies(source: str) -> Iterator[str]:
    """Names of classes `Datastore`, and of functions that sleep until an argument is true."""
    if "sleep(" not in source and "class Datastore" not in source:
        return
    for node in ast.walk(ast.parse(source)):
        if (isinstance(node, ast.ClassDef) and node.name == "Datastore") or (
            isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and polls(node)
        ):
            yield node.name


def polls(function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    callables = {f"{argument.arg}()" for argument in function.args.args}
    return any(
        ast.unparse(node) in callables
        for loop in ast.walk(function)
        if isinstance(loop, ast.While) and "sleep(" in ast.unparse(loop)
        for branch in ast.walk(loop)
        if isinstance(branch, ast.While | ast.If)
        for node in ast.walk(branch.test)
    )


def test_no_file_has_its_own_polling_helper_or_datastore():
    paths = (path for folder in FOLDERS for path in (REPOSITORY / folder).rglob("*.py"))
    offenders = [
        f"{name}: {copy}"
        for path in paths
        if (name := path.relative_to(REPOSITORY).as_posix()) not in OWNERS
        for copy in copies(path.read_text())
    ]
    assert offenders == [], "use wait_until and Datastore of tests/support"


def test_the_check_finds_the_originals():
    found = [copy for name in OWNERS for copy in copies((REPOSITORY / name).read_text())]
    assert found == ["wait_until", "within", "Datastore"]
