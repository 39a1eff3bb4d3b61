"""Private names of Python and of libraries are used only where a newer Python avoids them."""

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest

pytestmark = pytest.mark.ci

ROOT = Path(__file__).parents[2]

DOCUMENTED = {"_asdict", "_exit", "_fields", "_make", "_name_", "_replace", "_value_"}
"""Of named tuples, enums and `os`."""

GUARDED = {
    "raft/aio": {
        *("_add_callback", "_add_reader", "_add_writer", "_remove_reader", "_remove_writer"),
        *("_run", "_run_once", "_sslobj"),
    },
    "kvshim/pki": {"_ssl", "_test_decode_cert"},
    "kvshim/serving/transport/tls": {"_msg_callback"},
}
"""Used only if `raft.aio.python_version.TESTED_PYTHON`. Otherwise a public alternative runs, except
for `_msg_callback`: status then lacks a warning."""

OURS = {
    "kvshim/backup/destination": {"_S3"},
    "kvshim/cli": {"_files"},
    "kvshim/cli/inspecting": {"_revision", "_time"},
    "kvshim/metrics": {"_bucket", "_count", "_seconds", "_sum"},
    "kvshim/store/mvcc": {"_session"},
}
"""Texts that only look private, and attributes that a sibling module defines."""


def private_uses(source: str) -> set[str]:
    """The private names that a module uses without defining them, or shares with a foreign base."""
    used, defined, own, inherited, origins = set(), set(), set(), set(), {}
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import():
                used.update(part for each in node.names for part in each.name.split("."))
                origins |= {each.asname or each.name: each.name for each in node.names}
            case ast.ImportFrom(module=str(module)):
                used.update(module.split("."), (each.name for each in node.names))
                origins |= {
                    each.asname or each.name: f"{module}.{each.name}" for each in node.names
                }
            case ast.Attribute(value=ast.Name(id="self")):
                (defined if isinstance(node.ctx, ast.Store) else own).add(node.attr)
            case ast.Attribute(attr=name) | ast.Constant(value=str(name)):
                used.add(name)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                defined.add(node.name)
            case ast.Name(ctx=ast.Store()):
                defined.add(node.id)
            case ast.ClassDef():
                inherited.update(*(foreign_names(base, origins) for base in node.bases))
    names = (used - defined) | ((defined | own) & inherited)
    return {name for name in names if re.fullmatch(r"_[a-zA-Z]\w*", name)} - DOCUMENTED


def foreign_names(base: ast.expr, origins: dict[str, str]) -> set[str]:
    """The attributes of a base class that is not ours, with those that its constructors name."""
    first, *rest = ast.unparse(base).partition("[")[0].split(".")
    if first not in origins or origins[first].startswith(("kvshim", "pglog", "raft")):
        return set()
    module, _, name = ".".join([origins[first], *rest]).rpartition(".")
    found = getattr(import_module(module), name)
    codes = (getattr(each.__init__, "__code__", None) for each in getattr(found, "__mro__", ()))
    return {*dir(found), *(each for code in codes if code for each in code.co_names)}


@pytest.mark.long
def test_every_private_interface_in_use_is_listed_as_guarded():
    offenders = []
    for package in ("kvshim", "pglog", "raft"):
        for path in (ROOT / package).rglob("*.py"):
            folder = path.parent.relative_to(ROOT)
            if "pb" not in folder.parts:
                names = private_uses(path.read_text()) - GUARDED.get(str(folder), set())
                names -= OURS.get(str(folder), set())
                offenders += [f"{folder / path.name}: {name}" for name in names]
    assert not offenders, "\n".join(offenders)


@pytest.mark.parametrize(
    ("source", "names"),
    [
        ("loop._ready.clear()", {"_ready"}),
        ("getattr(pool, '_threads')", {"_threads"}),
        ("import _ssl", {"_ssl"}),
        ("from asyncio.tasks import _wait", {"_wait"}),
        ("import queue\nclass Q(queue.Queue):\n def _put(self): ...", {"_put"}),
        ("from threading import Event\nclass E(Event):\n def f(self): self._flag", {"_flag"}),
        ("class A:\n def f(self, other): self._x = other._x._replace()", set()),
    ],
)
def test_planted_private_use_is_found(source, names):
    assert private_uses(source) == names
