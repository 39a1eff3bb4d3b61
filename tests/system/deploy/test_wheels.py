"""Compiled wheels: their tags are true, pip chooses among them, and each passes the API tests."""

import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from scripts import targets, wheel
from scripts.targets import Target
from scripts.wheel import platform_tag
from tests.support.datastore import BUILD_DIR, REPOSITORY
from tests.support.debian import QEMU, need, succeed
from tests.system.deploy import built

INTERPRETERS = {"3.11": "3.11.2", "3.12": "3.12.3", "3.13": "3.13.5", "3.14": "3.14.0"}
"""Those of Debian 12, Ubuntu 24.04 and Debian 13, and the first 3.14: older than the headers."""

LOAD_ALL = """
import ctypes, importlib, pathlib, sys
folder = pathlib.Path(sys.argv[1])
for path in folder.rglob("*.so"):
    ctypes.CDLL(path)  # resolves all symbols at once
sys.path.insert(0, str(folder))
import raft.core.log, os
assert os.path.isfile(raft.core.log.__file__) and raft.core.log.__file__.endswith(".so")
print(os.confstr("CS_GNU_LIBC_VERSION"))
"""


def from_conda_forge(folder: Path, *wanted: str) -> Path:
    need("micromamba")
    channel = ["--override-channels", "--channel=conda-forge"]
    succeed("micromamba", "create", "--yes", "--no-pyc", f"--prefix={folder}", *channel, *wanted)
    return folder


def interpreter(python: str, version: str, folder: Path, *options: str) -> Path:
    with_gil = "cpython" if python in ("3.11", "3.12") else Target(python, "amd64").tag
    return from_conda_forge(folder, *options, f"python={version}=*_{with_gil}") / "bin/python"


@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs cc on Linux")
@pytest.mark.parametrize(
    ("call", "library", "platform"),
    [("getpid", "c", "manylinux_2_17"), ("gettid", "c", "manylinux_2_30"), ("cbrt", "m", "linux")],
)
def test_platform_tag_follows_the_symbols_in_use(call, library, platform, tmp_path):
    source = f"int {call}(void); int f(void) {{ return {call}(); }}"
    extension, target = tmp_path / "f.so", Target.running()
    build = ["cc", "-shared", "-fPIC", "-fno-builtin", "-xc", "-", f"-l{library}"]
    succeed(*build, "-o", extension, input=source)
    assert platform_tag(target, [extension]) == f"{platform}_{target.machine}"


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs cc on Linux")
def test_code_that_seldom_runs_is_kept_apart_and_works(monkeypatch, tmp_path):
    tree, target = tmp_path / "tree", Target.running()
    (tree / "sums").mkdir(parents=True)
    (tree / "sums/__init__.py").touch()
    modules = [tree / "sums/one.py", tree / "sums/two.py"]
    for module in modules:
        module.write_text("def first(numbers: list[int]) -> int:\n    return numbers[0] + 1\n")
    monkeypatch.setattr(wheel, "compiled_modules", lambda _: modules)
    monkeypatch.setattr(wheel, "OBJECTS", tmp_path / "objects")
    command = [*targets.compiler(target), f"-I{targets.headers(target)}", *wheel.FLAGS]
    wheel.add_extensions(tree, target, command, jobs=1)

    objects = (tmp_path / "objects").rglob("*.o")
    symbols = succeed("objdump", "--syms", *objects)
    assert re.search(r"\.text\.startup.*one_____top_level__", symbols)
    assert re.search(r"\.text\.startup.*CPyInit_sums___one", symbols)
    if target.machine == "x86_64":  # for arm64, gcc does not split functions
        assert re.search(r"\.text\.unlikely.*CPyDef_one___first\.cold", symbols)
    shim = tree / f"sums/one{target.extension_suffix}"
    assert succeed("readelf", "--segments", shim).count(" LOAD ") == 2
    program = (
        "from sums import one\n"
        "try: one.first([])\n"
        "except IndexError: print(one.first([1]), one.__file__[-3:])"
    )
    assert succeed(sys.executable, "-c", program, cwd=tree).split() == ["2", ".so"]


def test_missing_build_tools_are_named(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(targets, "HEADERS", tmp_path)
    monkeypatch.setattr(Target, "running", lambda: Target("3.11", "amd64"))
    for step, target, named in (
        (targets.compiler, "3.11-amd64", "apt install gcc "),
        (targets.compiler, "3.11-arm64", "gcc-aarch64-linux-gnu libc6-dev-arm64-cross"),
        (targets.headers, "3.13-arm64", "apt install mmdebstrap"),
        (targets.headers, "3.99-amd64", "^micromamba .* libpython3.99-dev"),
    ):
        with pytest.raises(SystemExit, match=named):
            step(Target.parse(target))


@pytest.mark.nightly(part="wheels")
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("python", INTERPRETERS)
def test_manuals_pip_command_installs_a_compiled_node_that_passes_the_api_tests(python, tmp_path):
    release, installed = tmp_path / "release", tmp_path / "opt"
    shutil.copytree(BUILD_DIR / "pure", release)
    for file in (*BUILD_DIR.glob("wheels/*/*.whl"), REPOSITORY / "requirements/kvshim.txt"):
        shutil.copy(file, release)
    succeed(interpreter(python, INTERPRETERS[python], tmp_path / "python"), "-m", "venv", installed)
    manual = (REPOSITORY / "docs/deploying.md").read_text()
    for arguments in re.findall(r"^/opt/kvshim/bin/pip (.*)", manual, re.MULTILINE):
        succeed(installed / "bin/pip", *shlex.split(arguments), cwd=release)

    version = succeed(installed / "bin/kvshim", "version")
    assert built.described(version) == ("yes", python, "linux/x86_64")
    built.run_api_tests(installed / "bin/kvshim", tmp_path / "api")


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("python", "architecture"),
    [
        *(pytest.param(p, "amd64", marks=pytest.mark.nightly(part="wheels")) for p in INTERPRETERS),
        *(pytest.param(p, "arm64", marks=pytest.mark.nightly(part="arm64")) for p in INTERPRETERS),
    ],
)
def test_wheel_loads_on_the_glibc_that_its_tag_names(python, architecture, tmp_path):
    wheel = built.wheel(python, architecture)
    assert "-manylinux_2_17_" in wheel.name
    shutil.unpack_archive(wheel, tmp_path / "wheel", "zip")
    platform = targets.CONDA_PLATFORMS[architecture]
    glibc = (f"--platform={platform}", f"sysroot_{platform}=2.17")
    program = interpreter(python, f"{python}.*", tmp_path / "python", *glibc)
    (root,) = tmp_path.glob("python/*-conda-linux-gnu/sysroot")
    # Also for amd64, since some Pythons crash if this old loader is run as a command.
    emulator = f"qemu-{Target(python, architecture).machine}-static"
    need(emulator)
    on_old_glibc = [emulator, "-L", root, "-E", f"LD_LIBRARY_PATH={root}/lib64", program]
    assert succeed(*on_old_glibc, "-Ic", LOAD_ALL, tmp_path / "wheel") == "glibc 2.17\n"


@pytest.mark.nightly(part="arm64")
@pytest.mark.timeout(1800)
def test_arm64_package_passes_the_api_tests(tmp_path):
    need("mmdebstrap", QEMU)
    root = tmp_path / "root"
    wanted = ["--variant=extract", "--architectures=arm64", "--include=python3.11,libstdc++6"]
    succeed("mmdebstrap", *wanted, "bookworm", root)
    succeed("dpkg-deb", "--extract", built.package("arm64", ("3.11",), tmp_path), root)
    program = tmp_path / "kvshim"
    emulated = shlex.join([QEMU, "-L", str(root), f"{root}/usr/bin/python3.11", "-I"])
    program.write_text(f'#!/bin/sh\nexec {emulated} {root}/usr/bin/kvshim "$@"\n')
    program.chmod(0o755)
    assert built.described(succeed(program, "version")) == ("yes", "3.11", "linux/aarch64")
    built.run_api_tests(program, tmp_path / "api")
