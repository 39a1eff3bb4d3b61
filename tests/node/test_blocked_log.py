"""A node whose stderr is a pipe that nobody reads serves, counts what it drops, and can exit."""

import json
import os
import re
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.logs.output import QUEUE_BYTES_MAX
from kvshim.serving.api.authenticator import NAME_CHARACTERS_LOGGED
from tests.support.ports import free_ports
from tests.support.process import inherited_environment
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

LINE_BYTES = 6 * (NAME_CHARACTERS_LOGGED - 5)
"""At least, of a refused login with control characters for a name."""


class UnreadNode:
    """A node whose stderr is full from the start."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        read_end, self.write_end = os.pipe()
        self.stderr = os.fdopen(read_end, "rb")
        os.set_blocking(self.write_end, False)
        with suppress(BlockingIOError):
            while True:
                os.write(self.write_end, b"\n" * 4096)
        os.set_blocking(self.write_end, True)

    def start(self, *flags: str) -> None:
        urls = (f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}")
        command = [KVSHIM, f"--data-dir={self.directory}/data", *urls, *flags]
        self.process = subprocess.Popen(command, stderr=self.write_end, env=inherited_environment())
        os.close(self.write_end)

    def ask(self, path: str, **body: str) -> str:
        """The answer; empty if the request fails."""
        with suppress(OSError):
            data = json.dumps(body).encode() if path.startswith("/v3") else None
            with urllib.request.urlopen(self.url + path, data, timeout=10) as answer:
                return str(answer.read().decode())
        return ""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[UnreadNode]:
    made = UnreadNode(tmp_path)
    yield made
    made.process.kill()
    made.process.wait()
    made.stderr.close()


def test_blocked_log_drops_and_counts_lines_while_the_node_serves(node: UnreadNode) -> None:
    node.start("--bcrypt-cost=4")
    wait_until(lambda: node.ask("/readyz"), 40, "the node does not start")
    assert node.ask("/v3/auth/user/add", name="root", password="p")
    assert node.ask("/v3/auth/user/grant", user="root", role="root")
    assert node.ask("/v3/kv/put", key="YQ==")
    assert node.ask("/v3/auth/enable")

    # when refused logins log more than the queue holds
    logins = QUEUE_BYTES_MAX // LINE_BYTES + 20
    for number in range(logins):
        node.ask("/v3/auth/authenticate", name=f"{number}-".ljust(1000, "\1"), password="no")
    assert node.ask("/livez")
    assert node.ask("/v3/auth/authenticate", name="root", password="p")
    dropped = int(re.findall(r"\nkvshim_log_lines_dropped_total (\d+)", node.ask("/metrics"))[0])
    assert dropped >= 20

    # then the log says how many are lost when it flows again, and has the newest
    lines = (json.loads(line) for line in node.stderr if line.strip())
    report = next(line for line in lines if line["msg"] == LogEvent.LINES_DROPPED)
    assert report["count"] >= dropped
    node.process.terminate()
    rest = list(lines)
    assert f"{logins - 1}-" in json.dumps(rest[-5:])
    assert rest[-1]["msg"] == LogEvent.STOPPED


@pytest.mark.parametrize("blocking", [True, False])
def test_node_with_a_blocked_log_stops_on_a_signal(node: UnreadNode, blocking: bool) -> None:
    os.set_blocking(node.write_end, blocking)
    node.start("--log-format=console")  # which prints the banner too
    wait_until(lambda: node.ask("/readyz"), 40, "the node does not start")
    began = time.monotonic()
    node.process.terminate()
    assert node.process.wait(8) == 0
    assert time.monotonic() - began >= 1, "it did not try to write its last lines"


@pytest.mark.parametrize("output", ["stderr", "/dev/null"])
def test_node_that_cannot_start_exits_although_stderr_is_blocked(
    node: UnreadNode, output: str
) -> None:
    (node.directory / "data").write_text("not a directory")
    node.start(f"--log-outputs={output}")
    assert node.process.wait(30) == 1
