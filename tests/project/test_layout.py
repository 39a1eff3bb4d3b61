"""The tests mirror the source, and share code through support modules."""

from functools import cache

import pytest

from tests.project.sources import ROOT, imports, modules

pytestmark = [pytest.mark.long, pytest.mark.ci]

NOT_MIRRORED = ("project", "store.model", "support", "system")


@cache
def all_imports() -> list[tuple[str, str]]:
    everything = modules(("kvshim", "tests", "conformance", "bench", "scripts"))
    return [(name, imported) for name, path in everything for imported in imports(path)]


def test_nothing_imports_a_test_file():
    planted = ("tests.raft.test_a", "tests.raft.test_b.helper")
    assert [pair for pair in [*all_imports(), planted] if ".test_" in pair[1]] == [planted]


def test_each_folder_of_tests_mirrors_a_package():
    tests = ROOT / "tests"
    folders = {".".join(path.parent.relative_to(tests).parts) for path in tests.rglob("test_*.py")}
    packages = {name.removeprefix("kvshim.") for name, _ in modules()}
    others = {*folders, "planted"} - packages
    assert [name for name in others if not name.startswith(NOT_MIRRORED)] == ["planted"]
