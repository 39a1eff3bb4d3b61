"""All random choices of the tests follow from `--seed`."""

import ast
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.ci

ROOT = Path(__file__).parents[2]
UNSEEDED = re.compile(
    r"random\.(?!seed\()[a-z_]+\(|random\.Random\((None)?\)|random\.SystemRandom\("
    r"|os\.(urandom|getrandom)\(|secrets\.\w+\("
)
UNSEEDED_IN_GO = re.compile(r"\brand\.(?!New)\w+\(")
EXEMPT = {
    "conformance/distributions/k3s_bootstrap.py": "each installation needs another token",
    "conformance/real_cluster/hosted.py": "passwords",
    "tests/system/backup_months/world.py": "it replaces secrets.randbits by a seeded generator",
    "tests/system/cluster/namespaces.py": "concurrent runs need different subnets",
    "tests/support/ports.py": "concurrent runs need different ports",
}
SAMPLE = """
import os, random, pytest
from hypothesis import given, strategies
from tests.support.seeds import seeds
import literals

def note(name, value):
    with open(f"{name}.drawn", "a") as file:
        print(value, file=file)

@given(strategies.binary())
def test_property(data):
    note("hypothesis", data)

def test_fixture(seed):
    note("fixture", seed)
    note("jitter", random.random())
    note("children", os.environ["TEST_SEED"])

@pytest.mark.parametrize("seed", seeds(2, failed=[4711]))
def test_series(seed):
    note("series", seed)
    assert seed != 8

def test_without_chance():
    note("plain", "")
"""


def unseeded_calls(source: str) -> list[str]:
    """The calls in a Python module that draw from the system or the global generator."""
    if not re.search("random|secrets", source):
        return []
    nodes, imported = list(ast.walk(ast.parse(source))), {}
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            imported |= {each.asname or each.name: prefix + each.name for each in node.names}
    calls = (re.match(r"(\w*)(.*)", ast.unparse(n)) for n in nodes if isinstance(n, ast.Call))
    return [call[0] for call in calls if UNSEEDED.match(imported.get(call[1], "") + call[2])]


@pytest.mark.long
def test_no_test_has_unseeded_randomness():
    found = {}
    for path in (*ROOT.glob("tests/**/*.py"), *ROOT.glob("conformance/**/*.py")):
        found[str(path.relative_to(ROOT))] = unseeded_calls(path.read_text())
    for path in ROOT.glob("conformance/**/*.go"):
        if '"math/rand' in (source := path.read_text()):
            found[str(path.relative_to(ROOT))] = UNSEEDED_IN_GO.findall(source)
    offenders = [f"{name}: {call}" for name in found.keys() - EXEMPT for call in found[name]]
    assert not offenders, "\n".join(["use random.Random(seed) instead of:", *sorted(offenders)])
    assert all(found[name] for name in EXEMPT)


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("import random; random.randrange(9)", 1),
        ("import random as r; r.Random()", 1),
        ("from random import SystemRandom, choice; SystemRandom(); choice('ab')", 2),
        ("import os, secrets; os.urandom(1); secrets.randbits(1)", 2),
        ("from random import Random; random = Random(seed); random.random()", 0),
    ],
)
def test_unseeded_randomness_is_found(source: str, count: int):
    assert len(unseeded_calls(source)) == count


def run_sample(directory: Path, *arguments: str) -> tuple[dict[str, str], str]:
    """What the sample's tests drew, and pytest's output. Each run loads other literals."""
    directory.mkdir()
    (directory / "test_sample.py").write_text(SAMPLE)
    (directory / "literals.py").write_text(f"WORD = b'{directory.name}'")
    ours = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "TEST_SEED": ""}
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.support.seeds", *arguments],
        cwd=directory,
        env=os.environ | ours,
        capture_output=True,
        text=True,
        check=False,
    )
    return {path.stem: path.read_text() for path in directory.glob("*.drawn")}, ended.stdout


@pytest.mark.long
def test_seed_decides_every_choice_and_a_failure_prints_its_replay(tmp_path: Path):
    fixed, _ = run_sample(tmp_path / "fixed")
    assert run_sample(tmp_path / "again")[0] == fixed

    other, output = run_sample(tmp_path / "other", "--seed=7", "-m", "seeded")
    assert other.keys() == {"hypothesis", "fixture", "jitter", "children", "series"}
    assert not other.items() & fixed.items()
    assert other["series"].split() == ["7", "8", "4711"]

    (replay,) = re.findall(r"(?m)^pytest (--seed.*)", output)
    assert run_sample(tmp_path / "replay", *shlex.split(replay))[0] == {"series": "8\n"}
