"""apt installs the package on each stable Debian, and it survives upgrades of itself and Python."""

import base64
import json
import shutil
import sys

import pytest

from scripts.targets import DEBIAN_SUITES, MACHINES
from tests.support.datastore import BUILD_DIR, REPOSITORY
from tests.support.debian import Debian, debian, succeed
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES
from tests.system.deploy import built

pytestmark = pytest.mark.timeout(1800)

PYTHONS = tuple(DEBIAN_SUITES)
KEY = base64.b64encode(b"key").decode()
CLIENT = """
import os, sys, urllib.request
url = os.environ["ETCDCTL_ENDPOINTS"] + "/v3/kv/" + sys.argv[1]
print(urllib.request.urlopen(url, sys.argv[2].encode()).read().decode())
"""
LIBRARIES = (
    "apprise, apsw, bcrypt, google_crc32c._crc32c, grpc, lz4.frame, obstore, prometheus_client,"
    " psycopg, pyrage, yaml, zstandard"
)
LACKING = "but /usr/bin/python3 is another version"


def ask(system: Debian, call: str, **request: str) -> dict:
    """Start a node as the service's user on the service's data, and send it one request."""
    node = "runuser -u kvshim -- kvshim with-server --data-dir /var/lib/kvshim --"
    return json.loads(system.run(f"{node} python3 -c '{CLIENT}' {call} '{json.dumps(request)}'"))


def require_working(system: Debian, python: str, architecture: str) -> None:
    """The node is compiled, has bytecode and all libraries, and serves the key that was put."""
    assert system.run("cd /usr/lib/kvshim/rich/__pycache__ && ls box.*").split() == [
        f"box.cpython-{python.replace('.', '')}.pyc"
    ]
    version = system.run("kvshim version")
    print(version)
    assert built.described(version) == ("yes", python, f"linux/{MACHINES[architecture]}")
    system.run(f"PYTHONPATH=/usr/lib/kvshim python3 -c 'import {LIBRARIES}'")
    assert ask(system, "range", key=KEY)["kvs"][0]["value"] == KEY


def record_systemctl(system: Debian) -> None:
    """From now on systemd seems to run, and `restarts` counts what the package asks of it."""
    (system.root / "run/systemd/system").mkdir(parents=True)
    program = system.root / "usr/bin/systemctl"
    program.write_text('#!/bin/sh\necho "$*" >> /systemctl.log\n')
    program.chmod(0o755)


def restarts(system: Debian) -> int:
    return (system.root / "systemctl.log").read_text().count("restart --no-block kvshim")


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    made = {}

    def package(architecture):
        if architecture not in made:
            folder = tmp_path_factory.mktemp(architecture)
            made[architecture] = built.package(architecture, PYTHONS, folder)
        return made[architecture]

    return package


@pytest.fixture
def released_package(tmp_path):
    """That of the last release, built by its own script, but not compiled."""
    kept = BUILD_DIR / f"releases/kvshim_{PREVIOUS_RELEASE}_amd64.deb"
    if not kept.exists():
        sources = tmp_path / PREVIOUS_RELEASE
        succeed("git", "clone", "--quiet", "--shared", "--no-checkout", REPOSITORY, sources)
        succeed("git", "checkout", "--quiet", RELEASES[PREVIOUS_RELEASE], cwd=sources)
        succeed(sys.executable, "-m", "build", "--no-isolation", "--wheel", cwd=sources)
        (wheel,) = sources.glob("dist/*.whl")
        build = ["-m", "scripts.deb", "--pure", "--architecture=amd64", "--python=3.11"]
        succeed(sys.executable, *build, "--wheel", wheel, "--into=dist", cwd=sources)
        kept.parent.mkdir(exist_ok=True)
        shutil.move(sources / "dist" / kept.name, kept)
    return kept


@pytest.mark.parametrize("python", PYTHONS)
@pytest.mark.parametrize(
    "architecture",
    [
        pytest.param("amd64", marks=pytest.mark.nightly(part="debian")),
        pytest.param("arm64", marks=pytest.mark.nightly(part="debian-arm64")),
    ],
)
def test_package_installs_serves_and_is_removed(python, architecture, packages, tmp_path):
    with debian(DEBIAN_SUITES[python], architecture, tmp_path) as system:
        system.run(f"apt-get install -y {system.receive(packages(architecture))}")
        ask(system, "put", key=KEY, value=KEY)
        require_working(system, python, architecture)

        system.run("dpkg --purge kvshim")
        assert not (system.root / "usr/lib/kvshim").exists()
        assert (system.root / "var/lib/kvshim/raft.db").exists()


@pytest.mark.nightly(part="debian")
def test_package_survives_upgrades_from_the_last_release_and_to_debian_13(
    packages, released_package, tmp_path
):
    with debian("bookworm", "amd64", tmp_path) as system:
        system.run(f"apt-get install -y {system.receive(released_package)}")
        ask(system, "put", key=KEY, value=KEY)
        system.run("echo ETCD_NAME=mine >> /etc/default/kvshim")
        record_systemctl(system)

        system.run(f"apt-get install -y {system.receive(packages('amd64'))}")
        require_working(system, "3.11", "amd64")
        assert "ETCD_NAME=mine" in system.run("cat /etc/default/kvshim")
        assert restarts(system) == 1

        updated = system.run("apt-get install -y --reinstall python3-minimal")
        assert "Processing triggers for kvshim" in updated
        assert restarts(system) == 1, "an update within a version would restart all members"

        system.run("sed -i s/bookworm/trixie/ /etc/apt/sources.list && apt-get update")
        system.run("apt-get dist-upgrade -y && apt-get autoremove -y")
        require_working(system, "3.13", "amd64")
        assert restarts(system) == 2


@pytest.mark.nightly(part="debian")
def test_package_says_what_to_do_on_a_python_that_it_lacks(packages, tmp_path):
    lacking = built.package("amd64", ("3.11",), tmp_path)
    with debian("trixie", "amd64", tmp_path) as system:
        refused = f"! apt-get install -y {system.receive(lacking)}"
        assert LACKING in system.run(refused)  # on a machine without Python
        assert not (system.root / "usr/bin/kvshim").exists()
        system.run(f"dpkg-deb --extract {system.receive(lacking)} /tmp/lacking")
        assert LACKING in system.run("! /tmp/lacking/usr/bin/kvshim version")

        system.run(f"apt-get install -y {system.receive(packages('amd64'))}")
        ask(system, "put", key=KEY, value=KEY)

        assert LACKING in system.run(f"! dpkg -i {system.receive(lacking)}")
        require_working(system, "3.13", "amd64")
