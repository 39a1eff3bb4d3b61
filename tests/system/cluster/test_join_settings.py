"""A node that joins by the printed command has the settings of the first node."""

import shlex
from contextlib import ExitStack

from kvshim.cli.main import main
from tests.support.messages import says, wording
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import Node, wait_on_nodes

TUNING = "--backend-batch-interval=5m", "--election-timeout=2000", "--max-request-bytes=3MiB"


def test_join_command_passes_settings_on_and_names_the_rest(tmp_path, monkeypatch, capsys):
    one, two = Node(tmp_path, "one", *TUNING, "--failure-domain=attic"), Node(tmp_path, "two")
    with ExitStack() as stack:
        one.start()
        stack.callback(one.kill)
        wait_on_nodes(one.status, one.tail)
        monkeypatch.setattr("sys.stderr.isatty", lambda: True)
        assert main(["add-node", f"--data-dir={one.data}", f"--address=127.0.0.1:{one.peer}"]) == 0
        line, hints = capsys.readouterr()
        words = shlex.split(line)
        assert set(words[3:]) == set(TUNING)
        assert says(hints, wording("join.flags_not_passed_on", names="…--failure-domain"))

        two.start(*words[1:], f"--listen-peer-urls=https://127.0.0.1:{two.peer}")
        stack.callback(two.kill)
        wait_on_nodes(lambda: two.members_with_role("standby") == {"two"}, two.tail)
        with client(f"127.0.0.1:{two.client}") as etcd:
            wait_on_nodes(lambda: etcd.put(b"large", b"x" * 1_800_000), two.tail)
