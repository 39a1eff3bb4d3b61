"""The package and the tarball on bare Debian systems, none of which has a Python."""

import base64
import json
import shutil
import subprocess

import pytest

from scripts import deb
from tests.support.debian import Debian, debian
from tests.system.deploy import built

pytestmark = pytest.mark.timeout(1800)

KEY = base64.b64encode(b"key").decode()
CLIENT = """
import os, sys, urllib.request
url = os.environ["ETCDCTL_ENDPOINTS"] + "/v3/kv/" + sys.argv[1]
print(urllib.request.urlopen(url, sys.argv[2].encode()).read().decode())
"""
LIBRARIES = (
    "apprise, apsw, bcrypt, bz2, compression.zstd, ctypes, decimal, google_crc32c._crc32c, grpc,"
    " lz4.frame, lzma, nacl.public, obstore, prometheus_client, psycopg, pyexpat, pyrage, yaml"
)
DATA = "/var/lib/kvshim"


def ask(system: Debian, python: str, call: str, **request: str) -> dict:
    """Start a node as the service's user on the service's data, and send it one request."""
    node = f"runuser -u kvshim -- kvshim with-server --data-dir {DATA} --"
    return json.loads(system.run(f"{node} {python} -c '{CLIENT}' {call} '{json.dumps(request)}'"))


def require_working(system: Debian, tree: str, architecture: str) -> None:
    """The node is compiled, has all its libraries, keeps a key, and writes nothing beside them."""
    python, before = f"{tree}/bin/python", system.run(f"find {tree}/")
    system.run("! command -v python3")
    print(version := system.run("kvshim version"))
    built.require_compiled(version, architecture)
    system.run(f"{python} -c 'import {LIBRARIES}'")
    assert "create table" in system.run(f"{python} -m pglog.schema kvshim")
    ask(system, python, "put", key=KEY, value=KEY)
    assert ask(system, python, "range", key=KEY)["kvs"][0]["value"] == KEY
    assert system.run(f"find {tree}/") == before


@pytest.mark.parametrize("suite", ["bullseye", "bookworm", "trixie"])
@pytest.mark.parametrize("architecture", built.ARCHITECTURES)
def test_package_and_tarball_install_and_serve(suite, architecture, tmp_path):
    with debian(suite, architecture, tmp_path) as system:
        system.run(f"apt-get install -y {system.receive(built.file(architecture, 'deb'))}")
        require_working(system, "/usr/lib/kvshim", architecture)
        assert [name for name in deb.GENERATED if not (system.root / name).is_file()] == []

        system.run("dpkg --purge kvshim")
        assert not (system.root / "usr/lib/kvshim").exists()
        assert (system.root / "var/lib/kvshim/raft.db").exists()

        system.run("apt-get autoremove -y --purge")
        tarball = system.receive(built.file(architecture, "tar.gz"))
        system.run(f"umask 077; tar -xf {tarball}; ./kvshim_*/install; rm -r kvshim_*")
        require_working(system, "/opt/kvshim/current", architecture)


@pytest.mark.nightly(part="packages")
def test_tarball_of_another_architecture_is_refused(tmp_path):
    shutil.unpack_archive(built.file("arm64", "tar.gz"), tmp_path)
    (script,) = tmp_path.glob("*/install")
    folders = [f"INSTALL_DIR={tmp_path}/opt", f"COMMAND_DIR={tmp_path}/bin"]
    done = subprocess.run(["env", *folders, script], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "the tarball of that architecture" in done.stderr
    assert not list(tmp_path.glob("opt/versions/*"))
