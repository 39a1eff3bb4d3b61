"""The tree that `make wheel` builds and every package installs, and the script that installs it."""

import ast
import os
import re
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from raft import system_cas
from scripts import bytecode, conda, tree
from scripts.targets import GLIBC_MINOR, PYTHON
from tests.support.authority import Authority
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.debian import succeed
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.support.receiver import Receiver

TREE = KVSHIM.resolve().parents[1]
INSTALL = REPOSITORY / "deploy/tarball/install"
OF_THE_SYSTEM = r"ld-linux-.*|lib(c|dl|gcc_s|m|pthread|resolv|rt|stdc\+\+|util)\.so\.\d"
GLIBCXX_MAX = 25
"""That of gcc 8, which the systems with glibc 2.28 have."""


def on_the_tree(test):
    skip = pytest.mark.skipif(not (TREE / tree.LICENCES).exists(), reason="needs make wheel")
    return pytest.mark.long(pytest.mark.ci(skip(test)))


def files():
    return [path for path in TREE.rglob("*") if path.is_file() and not path.is_symlink()]


def install(folder: Path, source: Path = TREE, home: str = "opt"):
    folders = {"INSTALL_DIR": str(folder / home), "COMMAND_DIR": str(folder / "bin")}
    return subprocess.run(
        [INSTALL, source], env=os.environ | folders, capture_output=True, text=True, check=False
    )


@on_the_tree
def test_tree_names_no_folder_of_its_build_and_has_no_ca_bundle():
    offenders = []
    for file in set(files()) - {TREE / "bin/kvshim"}:
        content = file.read_bytes()
        names_a_folder = f"{REPOSITORY}/build/".encode() in content or b"_placehold_" in content
        if names_a_folder or content.count(b"-----BEGIN CERTIFICATE-----") > 20:
            offenders.append(file)
    assert offenders == []


@on_the_tree
def test_tree_needs_only_an_old_glibc_and_libstdcxx():
    programs = [file for file in files() if ".so" in file.suffixes] + [TREE / tree.INTERPRETER]
    listing = succeed("readelf", "--wide", "--dynamic", "--version-info", *programs)
    lacking = set(re.findall(r"\(NEEDED\).*\[(.+)\]", listing)) - {file.name for file in programs}
    assert [name for name in lacking if not re.fullmatch(OF_THE_SYSTEM, name)] == []
    assert max(map(int, re.findall(r"Name: GLIBC_2\.(\d+)", listing))) <= GLIBC_MINOR
    assert max(map(int, re.findall(r"Name: GLIBCXX_3\.4\.(\d+)", listing))) <= GLIBCXX_MAX


@on_the_tree
def test_tree_has_the_licences_of_python_and_of_each_library():
    shipped = {folder.name.partition("-")[0] for folder in (TREE / tree.LICENCES).iterdir()}
    linked = {"bzip2", "libexpat", "libffi", "liblzma", "libmpdec", "libuuid", "libzlib", "zstd"}
    assert shipped == {"kvshim", "python", "openssl", *linked}
    assert len(list(TREE.glob("lib/*.so*"))) == len(linked) + 2  # OpenSSL has two
    libraries = list((TREE / tree.PACKAGES).glob("*.dist-info"))
    without = [each.name for each in libraries if not any(each.rglob("[LC][IO][CP]*"))]
    assert [name.partition("-")[0] for name in without] == ["obstore"]  # its wheel only names it


@on_the_tree
def test_version_names_the_locked_python_and_openssl():
    said, locked = succeed(KVSHIM, "version"), conda.LOCK_FILE.read_text()
    for name in ("Python", "OpenSSL"):
        version = re.search(rf"(?m)^{name} Version: (.+)", said)[1]
        assert f"/{name.lower()}-{version}-" in locked


@on_the_tree
def test_lean_bytecode_keeps_all_help():
    from_source = succeed(sys.executable, "-m", "kvshim.cli.main", "help", "man")
    assert succeed(KVSHIM, "help", "man") == from_source


@on_the_tree
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("place", [*system_cas.BUNDLES, f"{system_cas.FOLDER}/private.pem", ""])
def test_tree_trusts_the_systems_cas_wherever_they_are(place, tmp_path):
    authority, server = Authority(tmp_path), Receiver(tmp_path)
    issued, tls = authority.issue("server"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(issued.cert_file, issued.key_file)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.notify_file.write_text(server.url.replace("json", "jsons"))
    server.heartbeat_file.write_text(f"https://{server.address}/")
    (etc := tmp_path / "etc/ssl/certs").mkdir(parents=True)
    if place:
        succeed("install", "-D", authority.ca_file, f"{tmp_path}{place}")
    commands = [f"notify test --heartbeat-url-file={server.heartbeat_file}"]
    if place.endswith("private.pem"):
        succeed("openssl", "rehash", etc)
    else:
        commands.append(f"notify test --notify-file={server.notify_file}")
    connect = (
        "import socket, ssl; from raft.system_cas import trust_system;"
        "trust_system(context := ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT));"
        f"context.wrap_socket(socket.create_connection({server.server_address}), "
        "server_hostname='127.0.0.1')"
    )
    own_etc = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc; exec env -i "$@"']
    with server:
        for command in (
            *([KVSHIM, *each.split()] for each in commands),
            [TREE / tree.INTERPRETER, "-Ic", connect],
        ):
            done = subprocess.run(
                [*own_etc, tmp_path / "etc", *command], capture_output=True, text=True, check=False
            )
            assert (done.returncode == 0) == bool(place), (command, done.stdout + done.stderr)


@on_the_tree
@pytest.mark.timeout(600)  # each install syncs the whole file system, with all other tests' files
def test_upgrade_leaves_a_running_node_its_files_and_removes_them_later(tmp_path, small_tree):
    assert install(tmp_path).returncode == 0
    first, program = (tmp_path / "opt/current").resolve(), tmp_path / "bin/kvshim"
    (place := tmp_path / "place").mkdir()
    node = Datastore(
        Kind.KVSHIM, tmp_path / "node", (f"--backup-to={place}",), program=[str(program)]
    )
    node.start()
    try:
        for source in (small_tree, TREE):
            assert install(tmp_path, source).returncode == 0
        assert set(first.parent.iterdir()) == {first, (tmp_path / "opt/current").resolve()}
        said = succeed(program, "backup", "now", "--data-dir", node.directory / "data")
        assert says(said, wording("backup_now.verified"))
        assert Path(f"/proc/{node.pid}/comm").read_text() == "kvshim\n"
    finally:
        node.stop()
    assert install(tmp_path, small_tree).returncode == 0
    assert list(first.parent.iterdir()) == [(tmp_path / "opt/current").resolve()]


@pytest.fixture
def small_tree(tmp_path):
    """Its Python prints a version, and fails if the file `broken` lies beside it."""
    source = tmp_path / "unpacked"
    for name in ("bin", "lib", "share"):
        (source / name).mkdir(parents=True)
    tree.write_launcher(source, "/nowhere")
    (source / "bin/python3").write_text('#!/bin/sh\n[ ! -e "${0%/*}/broken" ] && echo works\n')
    (source / "bin/python3").chmod(0o700)
    return source


needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


@needs_linux
def test_install_deletes_nothing_else_in_the_folder_of_a_pip_installation(tmp_path, small_tree):
    others = [tmp_path / "opt" / name for name in ("bin/pip", "lib/a.py", "versions/mine/kv.db")]
    for file in (*others, tmp_path / "opt/bin/kvshim"):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("kept")
    assert install(tmp_path, small_tree).returncode == 0
    assert [file.read_text() for file in others] == ["kept"] * 3
    assert succeed(tmp_path / "bin/kvshim") == succeed(tmp_path / "opt/bin/kvshim") == "works\n"
    assert (tmp_path / "opt/current/bin/python3").stat().st_mode & 0o777 == 0o755


@needs_linux
def test_version_that_does_not_run_leaves_the_installed_one(tmp_path, small_tree):
    assert install(tmp_path, small_tree).returncode == 0
    (small_tree / "bin/broken").touch()
    refused = install(tmp_path, small_tree)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert f"glibc 2.{GLIBC_MINOR}" in refused.stderr
    assert succeed(tmp_path / "bin/kvshim") == "works\n"
    assert len(list(tmp_path.glob("opt/versions/*"))) == 1


@needs_linux
def test_failed_copy_is_one_line_and_leaves_nothing(tmp_path, small_tree):
    for name in ("lib", "share"):
        (small_tree / name).rmdir()
    refused = install(tmp_path, small_tree)
    assert (refused.returncode, refused.stderr.count("\n")) == (1, 1)
    assert not list(tmp_path.glob("opt/versions/*"))


@needs_linux
def test_install_refuses_a_folder_from_which_no_program_starts(tmp_path, small_tree):
    assert "without spaces" in install(tmp_path, small_tree, home="my programs").stderr
    assert not (tmp_path / "my programs").exists()


def test_lean_bytecode_keeps_what_runs():
    module = ast.parse(
        "import dataclasses, functools, typing\n"
        "ONE: int = 1\n"
        "@dataclasses.dataclass\n"
        "class Pair:\n"
        "    left: int\n"
        "def first[T, U](items: list[T], _: U = None) -> T:\n"
        "    'Dropped.'\n"
        "    return typing.cast(T, items[0])\n"
        "@functools.cache\n"
        "def command(): 'Kept.'\n"
    )
    bytecode.lean(module)
    exec(compile(module, "lean", "exec"), names := {"__name__": __name__})
    first = names["first"]
    assert (first([names["Pair"](1)]).left, first.__annotate__, first.__doc__) == (1, None, None)
    assert (names["ONE"], names["command"].__doc__) == (1, "Kept.")
    assert "__annotate__" not in names


def test_libraries_lose_only_their_docstrings():
    module = ast.parse(
        "'Dropped.'\n"
        "from __future__ import annotations\n"
        "class Empty: 'Dropped.'\n"
        "def half(number: int):\n"
        "    'Dropped.'\n"
        "    assert number % 2 == 0\n"
    )
    bytecode.undocumented(module)
    exec(compile(module, "library", "exec"), names := {"__doc__": None})
    half = names["half"]
    assert (names["__doc__"], names["Empty"].__doc__, half.__doc__) == (None, None, None)
    assert half.__annotations__ == {"number": "int"}
    with pytest.raises(AssertionError):
        half(1)


def test_each_architecture_locks_the_python_of_the_project():
    for architecture in conda.PLATFORMS:
        pattern = rf"(?m)^{architecture} [\w-]+/python-{PYTHON}\.\S+ [0-9a-f]{{64}}$"
        assert re.search(pattern, conda.LOCK_FILE.read_text()), "run make lock"


@on_the_tree
def test_package_with_another_hash_is_not_unpacked(tmp_path, monkeypatch):
    line = next(row for row in conda.LOCK_FILE.read_text().splitlines() if "/bzip2-" in row)
    (tmp_path / "lock").write_text(f"{line[:-64]}{'0' * 64}\n")
    monkeypatch.setattr(conda, "LOCK_FILE", tmp_path / "lock")
    with pytest.raises(SystemExit, match="SHA-256"):
        conda.fetch("amd64", tmp_path / "python")
    assert list(tmp_path.iterdir()) == [tmp_path / "lock"]
