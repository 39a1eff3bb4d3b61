"""The pytest fixtures of kvshim."""

import subprocess
import sys
from pathlib import Path

import pytest

from kvshim.testing import Server
from tests.support.messages import says, wording
from tests.testing.support import assert_nothing_left, keys, put

pytestmark = pytest.mark.long

STORY = """
import urllib.request
import pytest

@pytest.mark.parametrize("number", range(4))
def test_has_an_empty_store(etcd, number):
    count = b'{"key":"AA==","range_end":"AA==","count_only":true}'
    found = urllib.request.urlopen(f"{etcd.endpoint}/v3/kv/range", count).read()
    assert b'"count"' not in found
    urllib.request.urlopen(f"{etcd.endpoint}/v3/kv/put", b'{"key":"Zm9v","value":"YmFy"}')
    with open("servers", "a") as file:
        print(etcd.endpoint, file=file)
"""

DIES = """
def test_dies(etcd):
    etcd._process.kill()
    etcd._process.wait()
"""

WITHOUT = [f"-pno:{plugin}" for plugin in ("cacheprovider", "hypothesispytest", "asyncio")]


def test_etcd_fixture_may_be_left_stopped_and_filled(etcd: Server):
    put(etcd.endpoint, "left")
    etcd.stop()


def test_etcd_fixture_has_an_empty_store_in_the_next_test(etcd: Server):
    assert keys(etcd.endpoint) == 0


def test_etcd_fixture_has_a_server_for_each_worker(tmp_path: Path, monkeypatch):
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    (tmp_path / "test_story.py").write_text(STORY)
    command = [sys.executable, "-m", "pytest", "-q", "-n2", "--dist=each", f"--rootdir={tmp_path}"]
    subprocess.run(
        [*command, *WITHOUT, "test_story.py"],
        cwd=tmp_path,
        check=True,
        timeout=100,
        stdout=subprocess.DEVNULL,
    )
    used = (tmp_path / "servers").read_text().split()
    assert len(used) == 8
    assert len(set(used)) == 2
    assert_nothing_left(temporary)


def test_etcd_fixture_reports_a_server_that_died(tmp_path: Path):
    (tmp_path / "test_dies.py").write_text(DIES)
    command = [sys.executable, "-m", "pytest", "-q", f"--rootdir={tmp_path}", *WITHOUT]
    done = subprocess.run(
        [*command, "test_dies.py"],
        cwd=tmp_path,
        check=False,
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert says(done.stdout, wording("throwaway.ended"))


def test_pytest_plugin_and_servers_do_not_load_each_other():
    program = "import sys; {}; import kvshim.{}; assert '{}' not in sys.modules"
    for line in (
        program.format("sys.modules['pytest'] = None", "testing", "kvshim.pytest_plugin"),
        program.format("import pytest", "pytest_plugin", "kvshim.base.errors"),
    ):
        subprocess.run([sys.executable, "-c", line], check=True, timeout=30)
