"""The node notifies a service manager, as units of `Type=notify` expect it."""

import signal
import socket
import sys

import pytest

from kvshim.node.notify import notify
from tests.support.ports import free_ports
from tests.support.process import serving
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long


@pytest.fixture
def manager(tmp_path, monkeypatch):
    """The service manager's end of the socket."""
    path = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(path))
        receiver.settimeout(20)
        monkeypatch.setenv("NOTIFY_SOCKET", str(path))
        yield receiver


def free_url() -> str:
    return f"http://127.0.0.1:{free_ports(1)[0]}"


def test_service_manager_is_notified_of_start_and_stop(manager, tmp_path):
    url = free_url()
    command = [KVSHIM, "--data-dir", tmp_path / "data", "--listen-client-urls", url]
    command += ["--advertise-client-urls", url, "--listen-metrics-urls", free_url()]
    with serving(command, tmp_path / "log") as node:
        assert manager.recv(64) == b"READY=1"
        node.send_signal(signal.SIGTERM)
        assert manager.recv(64) == b"STOPPING=1"
        assert node.wait_exit(5) == 0


def test_service_manager_that_is_gone_is_ignored(monkeypatch, tmp_path):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nobody"))
    notify("READY=1")
    monkeypatch.delenv("NOTIFY_SOCKET")
    notify("READY=1")


LOOKING_OFTEN = """
import sys
from kvshim.cli.main import main
from kvshim.node import start_progress

start_progress.NOTIFY_SECONDS = 0.1
sys.argv = ["kvshim", *sys.argv[1:]]
sys.exit(main())
"""


def test_service_manager_is_asked_for_more_time_without_a_majority(manager, tmp_path):
    url, own, other = free_url(), free_url(), free_url()
    command = [sys.executable, "-c", LOOKING_OFTEN, "--name=a", f"--data-dir={tmp_path}/data"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    command += [f"--listen-peer-urls={own}", f"--initial-advertise-peer-urls={own}"]
    command += [f"--initial-cluster=a={own},b={other}"]
    with serving(command, tmp_path / "log"):
        for _ in range(3):
            more, _, status = manager.recv(200).decode().partition("\n")
            assert more == "EXTEND_TIMEOUT_USEC=60000000"
            assert status.startswith("STATUS=")
