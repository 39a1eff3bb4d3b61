"""The module paths of 0.3.0 and 0.4.0 keep importing. Later internal paths are not promised."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from kvshim import logs
from tests.support.previous_versions import RELEASES, NoHistory, previous_version
from tests.support.program import KVSHIM

pytestmark = [pytest.mark.long, pytest.mark.ci]

DELETED = {"kvshim.inspection.namespaces", "kvshim.kubernetes.xsalsa20", "kvshim.operator.disks"}
"""Their code is gone. The manual never showed them."""

IMPORT_ALL = """
import importlib, sys
for name in sys.argv[1:]:
    module = importlib.import_module(name)
    from kvshim.former_paths import present_path
    assert module is importlib.import_module(present_path(name)), name
    assert module.__spec__.name == present_path(name), name
"""


@pytest.fixture
def released(release: str, tmp_path: Path) -> Path:
    try:
        version = previous_version(tmp_path, RELEASES[release])
    except NoHistory as reason:
        pytest.skip(str(reason))
    return Path(version.environment["PYTHONPATH"].partition(":")[0])


def run(program: str, *arguments: str) -> str:
    """Run on the Python of the program under test, which may be compiled; return the errors."""
    python = KVSHIM.with_name("python")
    command = [python if python.exists() else sys.executable, "-P", "-c", program, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return f"{done.returncode}: {done.stderr}" if done.returncode else ""


@pytest.mark.parametrize("release", ["0.3.0", "0.4.0"])
def test_each_released_path_imports_the_present_module(released: Path):
    files = (path.relative_to(released).with_suffix("") for path in released.rglob("*.py"))
    names = {".".join(file.parts).removesuffix(".__init__") for file in files}
    names -= {*DELETED, "kvshim.pytest_plugin"}  # that Python may lack pytest
    assert len(names) > 600
    assert run(IMPORT_ALL, *sorted(names)) == ""


@pytest.mark.parametrize(
    "statement",
    [
        "from kvshim.apply.versions import LEAST_VERSIONS",
        "from kvshim.apply import versions",
        "from kvshim import errors, logrotate",
        "from kvshim.cli import status",
        "import kvshim.version; kvshim.version.FORMAT_VERSION",
        "import kvshim.apply.versions as a, kvshim.store.apply.versions as b; assert a is b",
    ],
)
def test_each_form_of_import_works_first_in_a_program(statement: str):
    assert run(statement) == ""


@pytest.mark.parametrize("name", ["kvshim.nothing", "kvshim.apply.nothing"])
def test_a_module_that_never_existed_is_not_found(name: str):
    assert run(f"import {name}").endswith(f"ModuleNotFoundError: No module named '{name}'\n")


@pytest.mark.parametrize("release", ["0.3.0"])
def test_the_package_logs_offers_all_names_of_the_module(released: Path):
    names = set()
    for node in ast.parse((released / "kvshim/logs.py").read_text()).body:
        match node:
            case (
                ast.ClassDef(name)
                | ast.FunctionDef(name)
                | ast.Assign([ast.Name(name)])
                | ast.AnnAssign(ast.Name(name))
            ) if not name.startswith("_"):
                names.add(name)
    assert {"Event", "go_duration"} <= names <= set(dir(logs))
