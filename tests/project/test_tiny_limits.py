"""The table of tiny limits has every constant that splits work, and reaches all its uses."""

import ast
import re
from functools import cache
from pkgutil import resolve_name

import pytest

from tests.project.sources import modules
from tests.support.tiny_limits import DEFAULTS, STATEMENTS, TINY

SPLITS_WORK = re.compile(r"(\b|_)(AT_ONCE|BATCH|CHUNK|PAGE_KEYS|PART|PIECE|ROWS|SLICE|STEP)(\b|_)")
COUNTS = re.compile(r"AT_ONCE|BYTES|CHARACTERS|ENTRIES|KEYS|PAGES|ROWS")

LEFT_AS_THEY_ARE = {
    "S3 takes no smaller part, and obstore has the loop": (
        "kvshim.backup.destination.object_store.PART_BYTES",
        "kvshim.backup.destination.object_store.PARTS_AT_ONCE",
    ),
    "it only sets how often a loop reports or pauses": (
        "kvshim.inspection.activity._PROGRESS_ROWS",
        "kvshim.inspection.usage._PROGRESS_ROWS",
        "kvshim.serving.transport.tls.listener.ACCEPTS_AT_ONCE",
    ),
    "it is so small that the usual tests cross it": (
        "raft.aio.tls_session.PIECE_BYTES",
        "raft.transport.snapshots_out.SLOW_START_CHUNK_BYTES",
    ),
    "CI's import from a real kine crosses it": (
        "kvshim.node.importing.endpoint._SECOND_PAGE_KEYS",
        "kvshim.serving.transport.client.grpcio_client.PAGE_KEYS",
    ),
    "it splits nothing": (
        "kvshim.inspection.ui.questions.USAGE_ROWS",
        "kvshim.node.found_damage.ROWS_REMEMBERED",
        "kvshim.store.mvcc.batch_session.ROWS_BYTES",
    ),
}


@cache
def trees() -> dict[str, ast.Module]:
    return {name: ast.parse(path.read_text()) for name, path in modules()}


def assigned(statement: ast.stmt) -> str:
    match statement:
        case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
            return name
    return ""


def names_in(*nodes: ast.AST | None) -> list[str]:
    found = (each for node in nodes if node is not None for each in ast.walk(node))
    return [each.id for each in found if isinstance(each, ast.Name)]


def test_each_constant_that_splits_work_is_tiny_or_has_a_reason():
    not_tiny = {
        f"{module}.{name}"
        for module, tree in trees().items()
        for name in map(assigned, tree.body)
        if SPLITS_WORK.search(name) and COUNTS.search(name) and name not in TINY.get(module, ())
        if isinstance(resolve_name(f"{module}:{name}"), int)
    }
    assert not_tiny == {name for names in LEFT_AS_THEY_ARE.values() for name in names}


def test_each_imported_copy_has_the_same_tiny_value():
    missing = [
        f"{module}.{alias.asname or alias.name}"
        for module, tree in trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if (value := TINY.get(node.module, {}).get(alias.name)) is not None
        if TINY.get(module, {}).get(alias.asname or alias.name) != value
    ]
    assert missing == []


def test_each_constant_that_is_derived_from_a_tiny_one_is_tiny():
    derived = [
        f"{module}.{assigned(statement)}"
        for module, constants in TINY.items()
        for statement in trees()[module].body
        if assigned(statement) and assigned(statement) not in constants
        if constants.keys() & names_in(statement.value)
    ]
    assert set(derived) <= STATEMENTS.keys()


def test_each_default_argument_that_is_a_tiny_constant_is_listed():
    found = {
        (module, node.name): tuple(names)
        for module, constants in TINY.items()
        for node in ast.walk(trees()[module])
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        if constants.keys() & (names := names_in(*node.args.defaults, *node.args.kw_defaults))
    }
    listed = {
        (function.partition(":")[0], resolve_name(function).__name__): names
        for function, names in DEFAULTS.items()
    }
    assert found == listed


@pytest.mark.tiny_limits
def test_marked_test_runs_with_the_usual_and_with_the_tiny_values(request):
    is_tiny = request.node.name.endswith("[tiny]")
    for module, constants in TINY.items():
        for name, tiny in constants.items():
            value = resolve_name(f"{module}:{name}")
            assert value == tiny if is_tiny else value > tiny, f"{module}.{name}"
