"""Makes a compiled wheel from the pure one, for one architecture.

    python -m scripts.wheel --wheel kvshim-...-none-any.whl --architecture arm64 --into FOLDER

The Makefile calls this script; docs/design/releases.md has the design. Object files are kept in
build/objects under the digest of what they were made from, so a change outside the compiled
modules needs no compiler, and an interrupted build resumes. `CC` names the native compiler, and
`CFLAGS=-O0` compiles a slower wheel in a third of the time.
"""

import argparse
import base64
import fcntl
import hashlib
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from scripts.targets import MACHINES, PYTHON, ROOT, compiler, fetched_python, output, run

OBJECTS: Final = ROOT / "build/objects"
ABI: Final = PYTHON.replace(".", "")

FLAGS: Final = (
    *("-fPIC", "-DNDEBUG", "-fwrapv", "-fstack-protector-strong"),  # as Debian builds extensions
    "-fno-plt",  # calls of Python's functions then take no detour
    "-Werror=implicit-function-declaration",
)

LINK_SHIM: Final = "-Wl,-z,noseparate-code,-z,norelro"
"""A module's own extension only calls the shared one, once. So it takes two pages, not five."""

GLIBC_MINOR_MIN: Final = 17
"""The first glibc for arm64, and the oldest for which the libraries have wheels."""

GLIBC_LIBRARIES: Final = re.compile(r"libc\.so\.6|ld-linux-(aarch64\.so\.1|x86-64\.so\.2)")

ZIP_DATE: Final = (2020, 2, 2, 0, 0, 0)
"""As in the pure wheel, so that equal sources give equal files."""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--wheel", type=Path, required=True, help="the pure wheel")
    parser.add_argument("--architecture", choices=MACHINES, required=True)
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="compilers at a time")
    parser.add_argument("--into", type=Path, required=True)
    wanted = parser.parse_args()
    if not (wanted.wheel.name.endswith("-py3-none-any.whl") and wanted.wheel.is_file()):
        parser.error(f"{wanted.wheel} is not a pure wheel")
    architecture = wanted.architecture
    print(f"{architecture}: compiling, which takes 5 minutes of CPU the first time", flush=True)
    with tempfile.TemporaryDirectory() as draft:
        tree = Path(draft, "tree")
        with zipfile.ZipFile(wanted.wheel) as pure:
            pure.extractall(tree)
        add_extensions(tree, architecture, wanted.jobs)
        tag = f"cp{ABI}-cp{ABI}-{platform_tag(architecture, sorted(tree.rglob('*.so')))}"
        wheel = wanted.into / wanted.wheel.name.replace("py3-none-any", tag)
        write_wheel(tree, tag, wheel)
    print(f"{architecture}: {wheel}")
    return 0


def compiled_modules(tree: Path) -> list[Path]:
    """The files under `tree` that pyproject.toml lists for compilation."""
    listed = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["kvshim"]["compiled"]
    excluded = {tree / name for name in listed["exclude"]}
    found = []
    for pattern in listed["include"]:
        paths = list(tree.glob(pattern))
        if not paths:
            raise SystemExit(f"pyproject.toml lists {pattern} for compilation: no such file")
        found += [path for path in paths if path.name != "__init__.py" and path not in excluded]
    return sorted(found)


def add_extensions(tree: Path, architecture: str, jobs: int) -> None:
    """Compile the modules of an unpacked wheel, and put the extensions beside them."""
    suffix = f".cpython-{ABI}-{MACHINES[architecture]}-linux-gnu.so"
    modules = [path.relative_to(tree) for path in compiled_modules(tree)]
    generate = [sys.executable, "-BP", ROOT / "scripts/generate_c.py"]
    # With relative paths, neither the digests nor the extensions depend on the temporary folder.
    generate += [PYTHON, suffix, "../c", *modules]
    done = subprocess.run(generate, cwd=tree, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{done.stdout}mypyc failed for {architecture}")
    plan = json.loads((tree / "../c/plan.json").read_text())
    headers = fetched_python(architecture) / f"include/python{PYTHON}"
    command = [*compiler(architecture), f"-I{headers}", *FLAGS, *plan["flags"]]
    command += shlex.split(os.environ.get("CFLAGS", ""))
    extensions: Mapping[str, list[str]] = plan["extensions"]
    sources = [source for each in extensions.values() for source in each]

    kept = OBJECTS / architecture
    kept.mkdir(parents=True, exist_ok=True)
    common = digest_of_setting(command, tree, sources)
    objects = {
        source: kept / f"{hashlib.sha256(common + (tree / source).read_bytes()).hexdigest()}.o"
        for source in sources
    }

    def compile_file(source: str) -> None:
        if not objects[source].exists():
            unfinished = objects[source].with_suffix(".unfinished")
            run(*command, "-c", source, "-o", unfinished, folder=tree)
            unfinished.rename(objects[source])

    def link(module: str) -> None:
        extension = module.replace(".", "/") + suffix
        inputs = [objects[source] for source in extensions[module]]
        # Linking libm would bind its newest symbols, and so a newer glibc. Python has loaded it.
        flags = ["-shared"] if module.endswith("__mypyc") else ["-shared", LINK_SHIM]
        run(*compiler(architecture), *flags, *inputs, "-o", extension, folder=tree)

    # `make -j` may build this architecture for two folders at once.
    with kept.with_name(f"{architecture}.lock").open("w") as lock, ThreadPoolExecutor(jobs) as pool:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for outdated in set(kept.iterdir()) - set(objects.values()):
            outdated.unlink()
        largest_first = sorted(sources, key=lambda source: -(tree / source).stat().st_size)
        list(pool.map(compile_file, largest_first))
        list(pool.map(link, extensions))


def digest_of_setting(command: Sequence[str], tree: Path, sources: Sequence[str]) -> bytes:
    """Hash everything that an object file depends on, other than its own C file."""
    digest = hashlib.sha256(repr(command).encode())
    digest.update(subprocess.check_output([*command, "--version"]))
    own = {(tree / source).resolve() for source in sources}
    folders = [(tree / flag[2:]).resolve() for flag in command if flag.startswith("-I")]
    included = {path for folder in folders for path in folder.rglob("*.[ch]")} - own
    for content in sorted(path.read_bytes() for path in included):
        digest.update(content)
    return digest.digest()


def platform_tag(architecture: str, extensions: Iterable[Path]) -> str:
    """The oldest manylinux on which the extensions load, or else the tag of this machine."""
    listing = output("readelf", "--wide", "--dynamic", "--version-info", *extensions)
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", listing)
    versions = [
        re.fullmatch(r"GLIBC_2\.(\d+)[.\d]*", v) for v in re.findall(r"Name: (\S+)", listing)
    ]
    if not (all(map(GLIBC_LIBRARIES.fullmatch, libraries)) and all(versions)):
        return f"linux_{MACHINES[architecture]}"
    minor = max([GLIBC_MINOR_MIN, *(int(version[1]) for version in versions if version)])
    return f"manylinux_2_{minor}_{MACHINES[architecture]}"


def write_wheel(tree: Path, tag: str, wheel: Path) -> None:
    """Pack the tree with a new tag and a new record."""
    (info,) = tree.glob("*.dist-info")
    described = (info / "WHEEL").read_text().replace("py3-none-any", tag)
    (info / "WHEEL").write_text(described.replace("Purelib: true", "Purelib: false"))
    record = info / "RECORD"
    files = [path for path in tree.rglob("*") if path.is_file() and path != record]
    files.sort(key=lambda path: (info in path.parents, path))
    lines = []
    for path in files:
        content = path.read_bytes()
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        lines.append(f"{path.relative_to(tree)},sha256={digest},{len(content)}\n")
    record.write_text("".join([*lines, f"{record.relative_to(tree)},,\n"]))
    wheel.parent.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(wheel, "w") as archive:
        for path in (*files, record):
            entry = zipfile.ZipInfo(path.relative_to(tree).as_posix(), ZIP_DATE)
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, path.read_bytes(), zipfile.ZIP_DEFLATED)


if __name__ == "__main__":
    sys.exit(main())
