"""Packages import only lower ones, and each library belongs to one package."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parents[2]

# From top to bottom. A package imports lower packages, and its own modules.
LAYERS = [
    {"kvshim.cli", "kvshim.pytest_plugin"},
    {"kvshim.testing"},
    {"kvshim.node", "kvshim.inspection.ui"},
    {"kvshim.inspection"},
    {"kvshim.node.front_ends"},
    {"kvshim.node.startup"},
    {"kvshim.serving.http"},
    {"kvshim.serving.gateway"},
    {"kvshim.serving.transport"},
    {"kvshim.serving.api"},
    {"kvshim.notifications"},
    {"kvshim.backup"},
    {"kvshim.cluster.operator", "kvshim.cluster.integrity"},
    {"kvshim.cluster.joining", "kvshim.cluster.leases"},
    {"kvshim.cluster.membership"},
    {"kvshim.cluster.reads"},
    {"kvshim.cluster.proposals", "kvshim.cluster.upkeep"},
    {"kvshim.store.exchange"},
    {"kvshim.store.apply", "kvshim.store.watch"},
    {"kvshim.store.mvcc"},
    {"kvshim.store.backend"},
    {"kvshim.pki", "kvshim.auth", "kvshim.store.bbolt", "kvshim.inspection.kubernetes"},
]
# Every package may import these.
SHARED = {
    "kvshim.base.types",
    "kvshim.base.errors",
    "kvshim.base.files",
    "kvshim.base.child_process",
    "kvshim.base.json_values",
    "kvshim.admin",
    "kvshim.base.lazy",
    "kvshim.limits",
    "kvshim.base.periodic",
    "kvshim.base.requests",
    "kvshim.base.component",
    "kvshim.base.rpc",
    "kvshim.base.text",
    "kvshim.pb",
    "kvshim.config",
    "kvshim.logs",
    "kvshim.logs.console",
    "kvshim.logs.output",
    "kvshim.logs.rotation",
    "kvshim.metrics",
    "kvshim.base.version",
    "kvshim",
}
# Libraries that only one package may import, so that they can be replaced.
ONLY_IN = {
    "apprise": ("kvshim.notifications",),
    "apsw": ("kvshim.store.backend", "raft"),
    "bcrypt": ("kvshim.auth",),
    "grpc": ("kvshim.serving.transport",),
    "h11": ("kvshim.serving.http",),
    "hpack": ("kvshim.serving.transport",),
    "prometheus_client": (),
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
    "obstore": ("kvshim.backup",),
    "psycopg": ("pglog",),
    "pyrage": ("kvshim.backup",),
    "click": ("kvshim.cli",),
    "rich": ("kvshim.cli",),
}


def modules() -> list[tuple[str, Path]]:
    found = []
    for package in ("kvshim", "pglog", "raft"):
        for path in sorted((ROOT / package).rglob("*.py")):
            if "pb" in path.relative_to(ROOT).parts:
                continue
            parts = path.relative_to(ROOT).with_suffix("").parts
            name = ".".join(parts[:-1] if parts[-1] == "__init__" else parts)
            found.append((name, path))
    return found


def imports(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: relative import"
            assert node.module is not None
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def is_in(module: str, package: str) -> bool:
    return module == package or module.startswith(package + ".")


def level_of(module: str) -> int | None:
    for level, packages in enumerate(LAYERS):
        if any(is_in(module, package) for package in packages):
            return level
    return None


@cache
def all_imports() -> list[tuple[str, str]]:
    """Each module with each name that it imports."""
    return [(name, imported) for name, path in modules() for imported in imports(path)]


def objection(name: str, imported: str) -> str:
    """Why the module must not import this; empty if it may."""
    if is_in(imported, "pglog") and is_in(name, "raft"):
        return "raft must not know pglog"
    if not is_in(imported, "kvshim"):
        return ""
    if not is_in(name, "kvshim"):
        return "a log must not know kvshim"
    level, target = level_of(name), level_of(imported)
    if target is None:
        return "" if any(is_in(imported, package) for package in SHARED) else "it is in no package"
    if level is None:
        return "a shared module imports only shared ones"
    same_package = name.split(".")[:2] == imported.split(".")[:2]
    return "" if same_package or target > level else "it is not in a lower package"


def test_packages_import_only_lower_packages():
    offenders = [
        f"{name} imports {imported}: {why}"
        for name, imported in all_imports()
        if (why := objection(name, imported))
    ]
    assert not offenders, "\n".join(offenders)


def test_no_modules_import_each_other_in_a_cycle():
    """Imports inside functions and under `TYPE_CHECKING` count."""
    graph: dict[str, set[str]] = {name: set() for name, _ in modules()}
    for name, imported in all_imports():
        graph[name].add(imported if imported in graph else imported.rpartition(".")[0])
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        raise AssertionError(" imports ".join(reversed(error.args[1]))) from None


def test_libraries_are_imported_by_their_own_packages_only():
    offenders = [
        f"{name} must not use {imported}"
        for name, imported in all_imports()
        if (packages := ONLY_IN.get(imported.split(".")[0])) is not None
        and not any(is_in(name, package) for package in packages)
    ]
    assert not offenders, "\n".join(offenders)


def test_every_module_belongs_to_a_package():
    homeless = [
        name
        for name, _ in modules()
        if name.startswith("kvshim")
        and level_of(name) is None
        and not any(is_in(name, package) for package in SHARED)
    ]
    assert homeless == []


def page_parts() -> list[str]:
    """The page's prose and its code blocks, alternating."""
    return (ROOT / "docs" / "ARCHITECTURE.md").read_text().split("```")


def mapped_folders() -> list[str]:
    return re.findall(r"^\s*([a-z0-9_/]+/)\s", "".join(page_parts()[1::2]), re.MULTILINE)


def test_architecture_page_map_is_in_import_order():
    folders = [folder.rstrip("/").replace("/", ".") for folder in mapped_folders()]
    order = [each for each in folders if each.startswith("kvshim.") or each in ("pglog", "raft")]

    def position(module: str) -> int | None:
        return next((at for at, package in enumerate(order) if is_in(module, package)), None)

    pairs = {(position(name), position(imported)) for name, imported in all_imports()}
    upwards = [
        f"{order[importer]} imports {order[imported]}, which is above it"
        for importer, imported in pairs
        if importer is not None and imported is not None and imported < importer
    ]
    assert not upwards, "\n".join(upwards)


def test_architecture_page_map_equals_folders():
    real = {
        str(path.relative_to(ROOT)) + "/"
        for package in ("kvshim", "pglog", "raft", "protos", "conformance", "bench")
        for path in [ROOT / package, *(ROOT / package).glob("*/")]
        if path.is_dir() and path.name not in ("__pycache__",)
    }
    assert sorted(mapped_folders()) == sorted(real)


def test_the_modules_that_the_architecture_page_names_exist():
    page = "".join(page_parts()[::2])
    named = re.findall(r"`([a-z_]+(?:\.[a-z_0-9]+)+)(?:\.[A-Z]\w*)?`", page)
    modules_named = {name for name in named if not name.endswith((".db", ".json", ".py"))}
    known = {name for name, _ in modules()}
    assert modules_named
    assert {name for name in modules_named if not {name, f"kvshim.{name}"} & known} == set()


def test_the_architecture_page_has_short_lines():
    page = (ROOT / "docs" / "ARCHITECTURE.md").read_text()
    assert [line for line in page.splitlines() if len(line) > 100] == []
