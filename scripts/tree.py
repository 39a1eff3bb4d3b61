"""Builds the tree that every package installs: Python, the locked libraries and kvshim.

    python -m scripts.tree runtime amd64 build/runtimes/amd64
    python -m scripts.tree program amd64 build/trees/amd64 build/runtimes/amd64 kvshim-....whl

The runtime changes only with the lock files, so the Makefile keeps it. The tree works in any
folder, once the first line of `bin/kvshim` names that folder. See docs/design/releases.md.
"""

import json
import os
import re
import shutil
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from scripts import bytecode
from scripts.conda import RECORDS
from scripts.targets import GLIBC_MINOR, MACHINES, PYTHON, ROOT, fetched_python, output, run, tool

INTERPRETER: Final = f"bin/python{PYTHON}"
LIBRARY: Final = f"lib/python{PYTHON}"
PACKAGES: Final = f"{LIBRARY}/site-packages"
LICENCES: Final = "share/licenses"
OURS: Final = ("kvshim", "pglog", "raft")

UNUSED_MODULES: Final = (
    *("__pycache__", "__phello__", "_pyrepl", "_sysconfigdata_*conda*", "config-*", "curses"),
    *("dbm", "ensurepip", "idlelib", "pydoc_data", "site-packages", "sqlite3", "test", "tkinter"),
    *("turtle*", "venv", "_curses*", "_sqlite3.*", "_tkinter.*", "readline.*", "*_test.*"),
    *("_test*", "_xx*", "xx*", "*.orig"),
)
"""Names in the standard library: terminals, windows, installers, tests and a second SQLite."""

UNUSED_FILES: Final = ("bin", "apsw/sqlite_extra_binaries", "apsw/tests")
"""The libraries' own programs and tests."""

CA_BUNDLES: Final = ("certifi/cacert.pem", "grpc/_cython/_credentials/roots.pem")
"""They would age with the package. kvshim trusts the system's CAs."""

LAUNCHER: Final = """#!{interpreter}
import sys

from kvshim.cli.main import main

sys.exit(main())
"""
"""Started by such a line, and not by a shell, the process is named kvshim."""


def build_runtime(architecture: str, tree: Path) -> None:
    """Trim the fetched Python, and add the locked libraries."""
    source = fetched_python(architecture)
    unused = shutil.ignore_patterns(*UNUSED_MODULES)
    shutil.copytree(source / LIBRARY, tree / LIBRARY, ignore=unused)
    (tree / "bin").mkdir()
    shutil.copy(source / INTERPRETER, tree / INTERPRETER)
    for name in ("python3", "python"):
        (tree / "bin" / name).symlink_to(Path(INTERPRETER).name)
    programs = [tree / INTERPRETER, *(tree / LIBRARY).glob("lib-dynload/*.so")]
    libraries = needed_libraries(programs, source / "lib")
    programs += [Path(shutil.copy(source / "lib" / name, tree / "lib")) for name in libraries]
    run(tool("strip", architecture), "--strip-unneeded", *programs)
    copy_licences(source, {INTERPRETER, *(f"lib/{name}" for name in libraries)}, tree / LICENCES)

    install(architecture, tree, "--require-hashes", "-r", ROOT / "requirements/kvshim.txt")
    for name in CA_BUNDLES:
        (tree / PACKAGES / name).unlink()
    bytecode.write(tree, [tree / LIBRARY], bytecode.undocumented)


def needed_libraries(programs: Iterable[Path], folder: Path) -> set[str]:
    """The libraries in `folder` that the programs load, also through each other."""
    listing = output("readelf", "--dynamic", *programs)
    names = {
        name for name in re.findall(r"\(NEEDED\).*\[(.+)\]", listing) if (folder / name).exists()
    }
    return names and names | needed_libraries([folder / name for name in names], folder)


def copy_licences(source: Path, files: set[str], into: Path) -> None:
    """Copy the licences of the fetched packages that have one of these files."""
    for record in (source / RECORDS).iterdir():
        paths = json.loads((record / "paths.json").read_bytes())["paths"]
        if files & {entry["_path"] for entry in paths}:
            package = json.loads((record / "index.json").read_bytes())
            shutil.copytree(record / "licenses", into / f"{package['name']}-{package['version']}")


def build_program(architecture: str, tree: Path, runtime: str, wheel: str) -> None:
    """Add kvshim's compiled wheel to a copy of the runtime."""
    shutil.copytree(runtime, tree, symlinks=True)
    install(architecture, tree, "--no-index", wheel)
    bytecode.write(tree, [tree / PACKAGES / name for name in OURS], bytecode.lean)
    (tree / LICENCES / "kvshim").mkdir()
    shutil.copyfile(ROOT / "LICENSE", tree / LICENCES / "kvshim/LICENSE")
    write_launcher(tree, f"{tree}/bin/python3")  # without -I: tests add probes by PYTHONPATH


def install(architecture: str, tree: Path, *wanted: str | Path) -> None:
    """Install wheels for the architecture, without running its Python."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--no-deps"]
    pip += ["--disable-pip-version-check", "--root-user-action=ignore", "--only-binary=:all:"]
    tags = [*(f"manylinux_2_{minor}" for minor in range(GLIBC_MINOR, 16, -1)), "manylinux2014"]
    pip += [f"--platform={tag}_{MACHINES[architecture]}" for tag in tags]
    run(*pip, f"--target={tree / PACKAGES}", *wanted)
    # The last two name the wheel and the programs by their paths on this machine.
    for pattern in (*UNUSED_FILES, "*.dist-info/direct_url.json", "*.dist-info/RECORD"):
        for path in list((tree / PACKAGES).glob(pattern)):
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def copy(tree: Path, root: Path, prefix: str) -> Path:
    """Copy a finished tree below `root`, to be run from `/prefix`. Returns the copy."""
    copied = Path(shutil.copytree(tree, root / prefix, symlinks=True))
    write_launcher(copied, f"/{prefix}/bin/python3 -I")
    return copied


def write_launcher(tree: Path, interpreter: str) -> None:
    (tree / "bin/kvshim").write_text(LAUNCHER.format(interpreter=interpreter))
    (tree / "bin/kvshim").chmod(0o755)


def version_of(tree: Path) -> str:
    (installed,) = (tree / PACKAGES).glob("kvshim-*.dist-info")
    return installed.stem.removeprefix("kvshim-")


def main(stage: str, architecture: str, folder: str, *inputs: str) -> None:
    os.umask(0o022)
    tree = Path(folder).absolute()
    shutil.rmtree(tree, ignore_errors=True)
    {"runtime": build_runtime, "program": build_program}[stage](architecture, tree, *inputs)
    run("chmod", "-R", "a+rX,go-w", tree)  # whatever the umask was when Python was fetched


if __name__ == "__main__":
    main(*sys.argv[1:])
