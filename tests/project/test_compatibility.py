"""docs/dev/COMPATIBILITY.md matches the code, and every test that it cites exists."""

import ast
import functools
from pathlib import Path

from kvshim.config.flag import Disposition
from kvshim.config.flag_tables import ETCD_FLAGS
from scripts import compatibility

ROOT = Path(__file__).resolve().parents[2]


def test_compatibility_page_is_up_to_date():
    page = compatibility.PAGE.read_text(encoding="utf-8")
    assert page == compatibility.rendered(), "run: make compatibility"


def test_compatibility_claims_name_existing_tests():
    missing = [f"{claim}: {node}" for claim, node in compatibility.shown_by() if not exists(node)]
    assert not missing, "\n".join(missing)


def exists(node: str) -> bool:
    file, _, name = node.partition("::")
    return (ROOT / file).exists() and (not name or name in names_in(ROOT / file))


@functools.cache
def names_in(file: Path) -> set[str]:
    tree = ast.parse(file.read_text(encoding="utf-8"))
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
    return {node.name for node in ast.walk(tree) if isinstance(node, kinds)}


def test_compatibility_lists_exactly_the_rpcs():
    known = compatibility.data()["rpc"]
    by_name = {rpc.name: rpc for rpc in compatibility.rpcs()}
    assert known.keys() == by_name.keys()
    for name, entry in known.items():
        assert set(entry.get("options", {})) <= set(by_name[name].options), name


def test_compatibility_rpcs_are_all_served():
    assert {rpc.path for rpc in compatibility.rpcs()} <= compatibility.served()


def test_compatibility_lists_every_obeyed_flag():
    obeyed = {flag.name for flag in ETCD_FLAGS if flag.disposition is Disposition.SUPPORTED}
    assert compatibility.data()["flags"].keys() == obeyed
