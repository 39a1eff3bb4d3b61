"""Packages import only lower ones, each library belongs to one package, and the map is true."""

import ast
import re
from collections.abc import Iterable
from functools import cache
from graphlib import CycleError, TopologicalSorter

import pytest

from tests.project.sources import ROOT, imports, modules

# From top to bottom. A module belongs to the longest name that covers it. It may import the modules
# of that name, and those of lower rows.
LAYERS = [
    "cli pytest_plugin",
    "testing",
    "machine",
    "node inspection.ui",
    "inspection",
    "inspection.kubernetes node.front_ends",
    "node.startup",
    "recovery",
    "recovery.offline",
    "recovery.repairs",
    "recovery.comparison",
    "recovery.directory",
    "serving",
    "serving.http",
    "serving.gateway",
    "serving.transport",
    "serving.api",
    "notifications",
    "backup",
    "backup.ballots",
    "backup.sending",
    "backup.work",
    "backup.restore",
    "backup.layout",
    "backup.destination",
    "cluster",
    "cluster.operator cluster.integrity",
    "cluster.joining cluster.leases cluster.tie_breaker",
    "cluster.membership",
    "cluster.reads",
    "cluster.proposals cluster.upkeep",
    "advice",
    "store",
    "store.exchange store.salvage",
    "store.apply store.watch",
    "store.mvcc",
    "store.backend",
    "store.bbolt",
    "auth pki",
    "admin",
    "metrics",
    "limits",
    "logs",
    "config",
    "base",
    "pb __version__",
]
LEVELS = {f"kvshim.{name}": level for level, row in enumerate(LAYERS) for name in row.split()}
GROUPS = [
    "cli",
    "machine",
    "node",
    "inspection",
    "recovery",
    "serving",
    "notifications",
    "backup",
    "cluster",
    "advice",
    "store",
]
# Libraries that only one package may import, so that they can be replaced.
ONLY_IN = {
    "apprise": ("kvshim.notifications",),
    "apsw": ("kvshim.store.backend", "raft"),
    "bcrypt": ("kvshim.auth",),
    "grpc": ("kvshim.serving.transport",),
    "h11": ("kvshim.serving.http",),
    "hpack": ("kvshim.serving.transport",),
    "prometheus_client": ("kvshim.metrics",),
    "pytest": ("kvshim.pytest_plugin",),
    "structlog": (),
    "yaml": ("kvshim.config", "kvshim.inspection.kubernetes"),
    "cryptography": (
        "kvshim.pki",
        "kvshim.serving.transport",
        "kvshim.auth",
        "kvshim.inspection.kubernetes",
    ),
    "jwt": ("kvshim.auth",),
    "lz4": ("kvshim.store.exchange",),
    "obstore": ("kvshim.backup",),
    "psycopg": ("pglog",),
    "pyrage": ("kvshim.backup",),
    "click": ("kvshim.cli",),
    "rich": ("kvshim.cli",),
}


PAGE = ROOT / "docs" / "ARCHITECTURE.md"


def is_in(module: str, package: str) -> bool:
    return module == package or module.startswith(package + ".")


@cache
def layer_of(module: str) -> str:
    return max((name for name in LEVELS if is_in(module, name)), key=len, default="")


@cache
def all_imports() -> list[tuple[str, str]]:
    """Each module with each name that it imports."""
    return [(name, imported) for name, path in modules() for imported in imports(path)]


@cache
def mapped_folders() -> list[str]:
    """The folders of the page's maps, in their order, as dotted names."""
    found, path = [], []
    blocks = "".join(PAGE.read_text().split("```")[1::2])
    for indent, name in re.findall(r"(?m)^( *)([a-z0-9_]+)/\s", blocks):
        path[len(indent) // 2 :] = [name]
        found.append(".".join(path))
    return found


@cache
def named_by(group: str) -> list[str]:
    docstring = ast.get_docstring(ast.parse((ROOT / "kvshim" / group / "__init__.py").read_text()))
    return re.findall(r"`(\w+)`", docstring.partition("may import")[2])


def imports_upwards(name: str, imported: str) -> bool:
    own, other = layer_of(name), layer_of(imported)
    return bool(own and other) and own != other and LEVELS[other] <= LEVELS[own]


def log_knows_its_user(name: str, imported: str) -> bool:
    users = {"raft": ("pglog", "kvshim"), "pglog": ("kvshim",)}
    return imported.partition(".")[0] in users.get(name.partition(".")[0], ())


def is_in_no_layer(name: str, imported: str) -> bool:
    return any(each.startswith("kvshim.") and not layer_of(each) for each in (name, imported))


def uses_anothers_library(name: str, imported: str) -> bool:
    owners = ONLY_IN.get(imported.partition(".")[0], (name,))
    return not any(is_in(name, owner) for owner in owners)


def contradicts_its_group(name: str, imported: str) -> bool:
    if not layer_of(name) or LEVELS.get(layer_of(imported), len(LAYERS)) >= LEVELS["kvshim.auth"]:
        return False
    own, other = name.split(".")[1], imported.split(".")[1]
    return own in GROUPS and other not in (own, *named_by(own))


def contradicts_the_map(name: str, imported: str) -> bool:
    order = mapped_folders()
    for depth in (1, 2, 3):
        own, other = (".".join(each.split(".")[:depth]) for each in (name, imported))
        if own != other:
            return own in order and other in order and order.index(other) < order.index(own)
    return False


PLANTED = {
    imports_upwards: [
        ("kvshim.store.mvcc.a", "kvshim.store.apply.b"),
        ("kvshim.store.apply.a", "kvshim.store.watch.b"),
        ("kvshim.node.startup.a", "kvshim.node.run"),
        ("kvshim.base.a", "kvshim.config.b"),
        ("kvshim.store.backend.a", "kvshim.advice.machine"),
        ("kvshim.config.a", "kvshim.advice.detection"),
        ("kvshim.advice.a", "kvshim.cluster.operator.b"),
        ("kvshim.recovery.offline.a", "kvshim.node.startup.b"),
        ("kvshim.recovery.directory.a", "kvshim.recovery.repairs.b"),
    ],
    log_knows_its_user: [("raft.a", "pglog.b"), ("raft.a", "kvshim.b"), ("pglog.a", "kvshim.b")],
    is_in_no_layer: [("kvshim.loose", "os"), ("kvshim.cli.a", "kvshim.loose")],
    uses_anothers_library: [("kvshim.store.mvcc.a", "apsw.Connection")],
    contradicts_its_group: [("kvshim.node.run", "kvshim.inspection.b")],
    contradicts_the_map: [("kvshim.cli.data.a", "kvshim.cli.inspecting.b")],
}


@pytest.mark.parametrize("rule", PLANTED)
def test_each_rule_for_imports_finds_only_the_planted_offenders(rule):
    assert [pair for pair in all_imports() + PLANTED[rule] if rule(*pair)] == PLANTED[rule]


def cycle_in(pairs: Iterable[tuple[str, str]]) -> list[str]:
    graph: dict[str, set[str]] = {name: set() for name, _ in modules()}
    for name, imported in pairs:
        graph[name].add(imported if imported in graph else imported.rpartition(".")[0])
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def test_no_modules_import_each_other_in_a_cycle():
    """Imports inside functions and under `TYPE_CHECKING` count."""
    assert cycle_in(all_imports()) == []
    assert cycle_in([*all_imports(), ("kvshim.base.errors", "kvshim.base.files.name")])


def test_each_layer_exists():
    assert LEVELS.keys() - dict(modules()).keys() == {"kvshim.pb", "kvshim.__version__"}


def test_the_map_equals_the_folders():
    tops = ("kvshim", "pglog", "raft", "protos", "conformance", "bench")
    real = {
        ".".join(path.relative_to(ROOT).parts)
        for parent in (*tops, *(f"kvshim/{group}" for group in GROUPS))
        for path in [ROOT / parent, *(ROOT / parent).glob("*/")]
        if path.is_dir() and path.name != "__pycache__"
    }
    assert sorted(mapped_folders()) == sorted(real)


def test_the_modules_that_the_architecture_and_design_pages_name_exist():
    text = "".join(path.read_text() for path in (PAGE, *PAGE.parent.glob("design/*.md")))
    page = "".join(text.split("```")[::2]) + "`apply.planted`"
    named = re.findall(r"`([a-z_]+(?:\.[a-z_0-9]+)+)(?:\.[A-Z]\w*)?`", page)
    known = "".join(f".{name} " for name, _ in modules(("kvshim", "pglog", "raft", "bench")))
    missing = {name for name in named if f".{name} " not in known}
    files = (".db", ".json", ".keep", ".py", ".slice", ".toml", ".yaml")
    assert {name for name in missing if not name.endswith(files)} == {"apply.planted"}
