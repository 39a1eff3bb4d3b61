"""Compiled wheels: their tags are true, pip takes them, and each passes the API tests."""

import re
import shlex
import shutil
import sys

import pytest

from scripts import conda, targets, tree, wheel
from scripts.targets import GLIBC_MINOR, MACHINES, NATIVE
from scripts.wheel import platform_tag
from tests.support.datastore import REPOSITORY
from tests.support.debian import need, succeed
from tests.system.deploy import built

LOAD_ALL = """
import ctypes, os, pathlib, sys
for path in pathlib.Path(sys.prefix).rglob("*.so"):
    ctypes.CDLL(path)  # resolves all symbols at once
import raft.core.log
assert os.path.isfile(raft.core.log.__file__) and raft.core.log.__file__.endswith(".so")
print(os.confstr("CS_GNU_LIBC_VERSION"))
"""


@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs cc on Linux")
@pytest.mark.parametrize(
    ("call", "library", "platform"),
    [("getpid", "c", "manylinux_2_17"), ("gettid", "c", "manylinux_2_30"), ("cbrt", "m", "linux")],
)
def test_platform_tag_follows_the_symbols_in_use(call, library, platform, tmp_path):
    source = f"int {call}(void); int f(void) {{ return {call}(); }}"
    extension = tmp_path / "f.so"
    build = ["cc", "-shared", "-fPIC", "-fno-builtin", "-xc", "-", f"-l{library}"]
    succeed(*build, "-o", extension, input=source)
    assert platform_tag(NATIVE, [extension]) == f"{platform}_{MACHINES[NATIVE]}"


@pytest.mark.long
@pytest.mark.skipif(not targets.fetched_python(NATIVE).exists(), reason="needs make wheel")
def test_code_that_seldom_runs_is_kept_apart_and_works(monkeypatch, tmp_path):
    folder = tmp_path / "tree"
    (folder / "sums").mkdir(parents=True)
    (folder / "sums/__init__.py").touch()
    modules = [folder / "sums/one.py", folder / "sums/two.py"]
    for module in modules:
        module.write_text("def first(numbers: list[int]) -> int:\n    return numbers[0] + 1\n")
    monkeypatch.setattr(wheel, "compiled_modules", lambda _: modules)
    monkeypatch.setattr(wheel, "OBJECTS", tmp_path / "objects")
    wheel.add_extensions(folder, NATIVE, jobs=1)

    objects = (tmp_path / "objects").rglob("*.o")
    symbols = succeed("objdump", "--syms", *objects)
    assert re.search(r"\.text\.startup.*one_____top_level__", symbols)
    assert re.search(r"\.text\.startup.*CPyInit_sums___one", symbols)
    if NATIVE == "amd64":  # for arm64, gcc does not split functions
        assert re.search(r"\.text\.unlikely.*CPyDef_one___first\.cold", symbols)
    (shim,) = folder.glob("sums/one.*.so")
    assert succeed("readelf", "--segments", shim).count(" LOAD ") == 2
    program = (
        "from sums import one\n"
        "try: one.first([])\n"
        "except IndexError: print(one.first([1]), one.__file__[-3:])"
    )
    assert succeed(sys.executable, "-c", program, cwd=folder).split() == ["2", ".so"]


def test_missing_build_tools_are_named(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("CC", raising=False)
    monkeypatch.setattr(targets, "NATIVE", "amd64")
    for architecture, named in (
        ("amd64", "apt install gcc "),
        ("arm64", "gcc-aarch64-linux-gnu libc6-dev-arm64-cross"),
    ):
        with pytest.raises(SystemExit, match=named):
            targets.compiler(architecture)


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(600)
def test_manuals_pip_commands_install_a_compiled_node(tmp_path):
    succeed(sys.executable, "-m", "venv", tmp_path)
    manual = (REPOSITORY / "docs/deploying.md").read_text()
    for arguments in re.findall(r"^/opt/kvshim/bin/pip (.*)", manual, re.MULTILINE):
        succeed(tmp_path / "bin/pip", *shlex.split(arguments), cwd=built.RELEASE)

    built.require_compiled(succeed(tmp_path / "bin/kvshim", "version"), "amd64")
    served = succeed(tmp_path / "bin/kvshim", "with-server", "--", "printenv", "ETCDCTL_ENDPOINTS")
    assert served.startswith("http://")


def emulated_tree(architecture, folder):
    """Unpack the tarball. Returns it, and the command that runs a program on an old glibc."""
    emulator, platform = f"qemu-{MACHINES[architecture]}-static", conda.PLATFORMS[architecture]
    need("micromamba", emulator)
    shutil.unpack_archive(built.file(architecture, "tar.gz"), folder)
    (unpacked,) = folder.glob("kvshim_*")
    create = ["micromamba", "create", "--yes", f"--prefix={folder}/old", f"--platform={platform}"]
    wanted = [f"sysroot_{platform}=2.{GLIBC_MINOR}", "libstdcxx"]
    succeed(*create, "--override-channels", "--channel=conda-forge", *wanted)
    (root,) = folder.glob("old/*-conda-linux-gnu/sysroot")
    libraries = f"LD_LIBRARY_PATH={root}/lib64:{folder}/old/lib"
    return unpacked, [emulator, "-L", str(root), "-E", libraries]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("architecture", built.ARCHITECTURES)
def test_all_of_the_tarball_loads_on_the_oldest_glibc(architecture, tmp_path):
    unpacked, emulated = emulated_tree(architecture, tmp_path)
    loaded = succeed(*emulated, unpacked / tree.INTERPRETER, "-Ic", LOAD_ALL)
    assert loaded == f"glibc 2.{GLIBC_MINOR}\n"


@pytest.mark.nightly(part="arm64")
@pytest.mark.timeout(1800)
def test_arm64_tarball_passes_the_api_tests(tmp_path):
    unpacked, emulated = emulated_tree("arm64", tmp_path)
    program = tmp_path / "kvshim"
    command = [*emulated, f"{unpacked}/{tree.INTERPRETER}", "-I", f"{unpacked}/bin/kvshim"]
    program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    program.chmod(0o755)
    built.require_compiled(succeed(program, "version"), "arm64")
    built.run_api_tests(program, tmp_path / "api")
