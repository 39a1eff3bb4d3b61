"""How components are wired, and which modules may rename files or measure free space."""

import ast
import re
from collections.abc import Callable, Iterator
from functools import cache

import pytest

from tests.project.sources import modules

CALLABLES_MAX = 2
CLOCKS = {"now", "clock", "wall_clock", "sleep"}

# Each class exists before the component that answers it, which needs it through the context.
SET_LATER = {"MemberRegistry.connections", "Proposer.connected_since", "Reader.log_has_moved"}

# Many classes have a `replace`, so only that of a name like these counts as a path's.
PATH_NAME = re.compile(r"(path|file|draft|part|partial|te?mp|temporary|source|target)$")

# A `Pki`, and the entries of directories and archives.
NOT_A_PATH = re.compile(r".*pki|Pki\.of\([^()]*\)|self|entry|info")

Rule = Callable[[ast.AST], Iterator[str]]


@cache
def nodes() -> dict[str, list[ast.AST]]:
    """By module of kvshim, the nodes that the rules look at."""
    kinds = (ast.ClassDef, ast.Call, ast.ImportFrom, ast.Assign, ast.AnnAssign)
    return {
        name: [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, kinds)]
        for name, path in modules()
        if name.startswith("kvshim")
    }


@cache
def callable_types() -> set[str]:
    """`Callable`, and its aliases."""
    names = {"Callable"}
    for node in (node for found in nodes().values() for node in found):
        match node:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
                if isinstance(value, ast.Subscript) and ast.unparse(value.value) == "Callable":
                    names.add(name)
    return names


def is_callable(annotation: ast.expr | None) -> bool:
    return bool(annotation) and re.split(r"\W", ast.unparse(annotation))[0] in callable_types()


def constructors(node: ast.AST) -> list[ast.FunctionDef]:
    body = node.body if isinstance(node, ast.ClassDef) else []
    return [each for each in body if isinstance(each, ast.FunctionDef) and each.name == "__init__"]


def many_callables(node: ast.AST) -> Iterator[str]:
    """The fields of a dataclass count too, unless it is a set of hooks."""
    if not isinstance(node, ast.ClassDef) or node.name.endswith("Hooks"):
        return
    typed = [(ast.unparse(n.target), n.annotation) for n in node.body if type(n) is ast.AnnAssign]
    for init in constructors(node):
        typed += [(each.arg, each.annotation) for each in (*init.args.args, *init.args.kwonlyargs)]
    names = sorted({name for name, annotation in typed if is_callable(annotation)} - CLOCKS)
    if len(names) > CALLABLES_MAX:
        yield f"{node.name} takes {', '.join(names)}"


def settable_hooks(node: ast.AST) -> Iterator[str]:
    for init in constructors(node):
        for each in ast.walk(init):
            match each:
                case ast.AnnAssign(ast.Attribute(attr=name), annotation) if name[0] != "_":
                    if is_callable(annotation) and f"{node.name}.{name}" not in SET_LATER:
                        yield f"{node.name}.{name}"


def uses(node: ast.AST, functions: set[str]) -> Iterator[str]:
    match node:
        case ast.Call(ast.Attribute(ast.Name(module), name)) if f"{module}.{name}" in functions:
            yield f"{module}.{name}"
        case ast.ImportFrom(module, names):
            yield from functions & {f"{module}.{alias.name}" for alias in names}


def renames(node: ast.AST) -> Iterator[str]:
    yield from uses(node, {"os.rename", "os.renames", "os.replace", "shutil.move"})
    match node:
        case ast.Call(ast.Attribute(owner, "rename" | "replace" as method), [_], []):
            if method == "rename" or PATH_NAME.search(ast.unparse(owner)):
                yield ast.unparse(node)


def space_checks(node: ast.AST) -> Iterator[str]:
    return uses(node, {"os.statvfs", "os.fstatvfs", "shutil.disk_usage"})


def shields(node: ast.AST) -> Iterator[str]:
    return uses(node, {"asyncio.shield"})


def lenient_file_tests(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.Call(ast.Attribute(owner, "exists" | "is_dir" | "is_file"), [], []):
            if not NOT_A_PATH.fullmatch(ast.unparse(owner)):
                yield ast.unparse(node)


def edited_advice(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.Call(ast.Name("replace"), _, keywords) if "advice" in [k.arg for k in keywords]:
            yield ast.unparse(node)
        case ast.Call(ast.Attribute(ast.Attribute(attr="advice"), "replace")):
            yield ast.unparse(node)


def assert_none(rule: Rule, advice: str, *, except_in: str = "") -> None:
    offenders = [
        f"{name}:{node.lineno}: {what}"
        for name, found in nodes().items()
        if name != except_in
        for node in found
        for what in rule(node)
    ]
    assert not offenders, "\n".join([advice, *offenders])


def test_constructors_take_at_most_two_callables_besides_a_clock():
    assert_none(many_callables, "take the context, one Protocol, or a dataclass of hooks:")


def test_advice_is_changed_only_as_steps():
    assert_none(edited_advice, "use Cause.with_advice:", except_in="kvshim.admin.status")


def test_hooks_are_not_public_attributes():
    assert_none(settable_hooks, "make it an argument of the constructor:")


def test_files_are_renamed_by_one_module():
    assert_none(renames, "use kvshim.base.files:", except_in="kvshim.base.files")


def test_work_that_outlives_its_waiter_logs_no_traceback():
    assert_none(shields, "use raft.aio.futures.shielded:")


def test_unreachable_file_does_not_look_missing():
    assert_none(lenient_file_tests, "use raft.paths:")


def test_free_space_is_measured_by_one_module():
    home = "kvshim.store.backend.disk_reserve"
    assert_none(space_checks, f"use {home}.disk_usage:", except_in=home)


@pytest.mark.parametrize(
    ("rule", "source"),
    [
        (many_callables, "class A:\n def __init__(s, a: Callable, b: Callable, *, c: Callable): 0"),
        (many_callables, "class A:\n a: Callable\n b: Callable[[], int]\n c: Callable | None"),
        (settable_hooks, "class A:\n def __init__(self): self.on_end: Callable = print"),
        (renames, "os.replace(a, b)"),
        (renames, "from os import rename"),
        (renames, "old.rename(new)"),
        (renames, "self._draft.replace(new)"),
        (lenient_file_tests, "pki.ca_file.exists()"),
        (edited_advice, "replace(cause, advice=a)"),
        (edited_advice, "cause.advice.replace(a, b)"),
        (shields, "asyncio.shield(a)"),
        (space_checks, "shutil.disk_usage(a)"),
    ],
)
def test_each_rule_finds_an_offender(rule: Rule, source: str):
    assert [what for node in ast.walk(ast.parse(source)) for what in rule(node)]
