"""The files of notifications are on a share that hangs."""

import subprocess

import pytest

from kvshim.logs import LogEvent
from tests.support.datastore import Datastore, Kind
from tests.support.hung_share import Share, needs_share
from tests.support.messages import says, wording
from tests.support.receiver import Receiver
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, needs_share]


def test_hung_url_files_are_a_warning_until_the_share_is_mounted_afresh(tmp_path):
    with Share(tmp_path) as share, Receiver(share.server) as receiver:
        flags = [
            f"--notify-file={share.path / receiver.notify_file.name}",
            f"--heartbeat-url-file={share.path / receiver.heartbeat_file.name}",
            "--notify-delay=1s",
        ]
        with Datastore(Kind.KVSHIM, tmp_path, flags) as node:
            wait_until(lambda: receiver.heartbeats, 60)
            share.hang()
            causes = wait_for_verdict(node.data_dir, 0, "notify-failed", "heartbeat-failed")
            assert all(says(cause.text, wording("notify.file_hangs")) for cause in causes)
            share.mount_afresh()
            wait_for_verdict(node.data_dir, 0)
            share.resume()  # Linux does not let a process exit while it closes a file there


@pytest.mark.nightly(part="clusters")
@pytest.mark.parametrize("hung", ["urls", "ledger"])
def test_hung_file_does_not_keep_a_refused_node_from_exiting(receiver, tmp_path, monkeypatch, hung):
    with Share(tmp_path) as share:
        urls = share.path / "urls" if hung == "urls" else receiver.notify_file
        if hung == "ledger":
            monkeypatch.setenv("XDG_RUNTIME_DIR", str(share.path))
        node = Datastore(Kind.KVSHIM, tmp_path, [f"--notify-file={urls}", "--voters=2"])
        share.hang()
        done = subprocess.run(
            node.command(), capture_output=True, text=True, timeout=60, check=False
        )
    assert LogEvent.NOTIFY_FAILED in done.stderr
    assert "--voters" in done.stderr.splitlines()[-1]
