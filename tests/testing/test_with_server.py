"""`kvshim with-server -- COMMAND` runs a command in the foreground, with an etcd of its own."""

import os
import pty
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.messages import pattern, wording
from tests.support.program import KVSHIM
from tests.testing.support import assert_nothing_left, processes

pytestmark = pytest.mark.long

SECONDS_MAX = 40


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The parent of the server's temporary directory."""
    directory = tmp_path / "temporary"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    return directory


def run(*arguments: str, umask: int = -1) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [KVSHIM, "with-server", *arguments],
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
        umask=umask,
    )


@contextmanager
def started(*command: str) -> Iterator[subprocess.Popen[str]]:
    """A command that has printed a line. All its processes are ended after the block."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([KVSHIM, "with-server", "--", *command], text=True, **pipes) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            yield process
        finally:
            process.kill()


def test_with_server_passes_the_endpoint_and_returns_the_exit_code(temporary: Path):
    script = 'curl -sf "$ETCDCTL_ENDPOINTS/health" && umask && exit 7'
    done = run("sh", "-c", script, umask=0o027)
    assert done.returncode == 7
    assert done.stdout == '{"health":"true","reason":""}0027\n'
    assert done.stderr == ""
    assert processes(temporary) == []
    assert list(temporary.iterdir()) == []


def test_with_server_returns_a_shells_exit_code_after_a_signal():
    assert run("--", "sh", "-c", "kill -KILL $$").returncode == 128 + signal.SIGKILL


def test_with_server_keeps_the_data_in_data_dir(tmp_path: Path):
    flags = ("--data-dir", str(tmp_path / "kept"), "--")
    put = 'curl -sf "$ETCDCTL_ENDPOINTS/v3/kv/put" -d \'{"key":"Zm9v","value":"YmFy"}\''
    get = 'curl -sf "$ETCDCTL_ENDPOINTS/v3/kv/range" -d \'{"key":"Zm9v"}\''
    assert run(*flags, "sh", "-c", put).returncode == 0
    assert '"value":"YmFy"' in run(*flags, "sh", "-c", get).stdout


@pytest.mark.parametrize(
    ("arguments", "code", "sentence"),
    [
        ((), 2, wording("throwaway.command_missing")),
        (("--name=x",), 2, wording("throwaway.command_missing")),
        (
            ("--", "no-such-program"),
            127,
            wording("throwaway.command_not_found", command="no-such-program"),
        ),
        (
            ("--nam=x", "--", "true"),
            2,
            wording("flags.unknown", name="nam", hint=wording("flags.similar_flag", guess="name")),
        ),
    ],
)
def test_with_server_mistake_is_one_sentence(arguments: tuple[str, ...], code: int, sentence: str):
    done = run(*arguments)
    assert (done.returncode, done.stderr) == (code, f"kvshim: {sentence}\n")


def test_server_on_a_taken_port_is_one_sentence():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        done = run("--listen-client-urls", url, "--", "echo", "never")
    assert (done.returncode, done.stdout) == (1, "")
    assert re.match(pattern("kvshim: " + wording("throwaway.not_started")), done.stderr)
    assert done.stderr.count("\n") == 1


def test_with_server_reports_a_server_that_ends_first(temporary: Path):
    with started("sh", "-c", "echo ready; read line; exit 3") as command:
        (server,) = processes(temporary)
        server.kill()
        _, errors = command.communicate("\n", timeout=SECONDS_MAX)
        assert command.returncode == 3
    assert errors.startswith(
        "kvshim: " + wording("throwaway.ended", log=wording("throwaway.log_follows")) + "\n{"
    )


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_with_server_forwards_signals_to_the_command(temporary: Path, number: signal.Signals):
    script = f"trap 'exit 9' {number.name[3:]}; echo ready; while :; do sleep 0.1; done"
    with started("sh", "-c", script) as command:
        command.send_signal(number)
        assert command.wait(SECONDS_MAX) == 9
    assert_nothing_left(temporary)


def test_with_server_ends_on_a_signal_before_the_command_runs(temporary: Path):
    with subprocess.Popen([KVSHIM, "with-server", "--", "echo", "never"], stdout=-1) as command:
        while not processes(temporary):
            pass
        command.terminate()
        assert command.communicate(timeout=SECONDS_MAX)[0] == b""
    assert command.returncode == 128 + signal.SIGTERM
    assert_nothing_left(temporary)


def test_with_server_lets_a_typed_interrupt_reach_the_command_once(temporary: Path):
    count = "import signal, time; got = []; signal.signal(2, lambda *_: got.append(1)); "
    count += "print('ready', flush=True); time.sleep(1); print(len(got), flush=True)"
    pid, terminal = pty.fork()
    if pid == 0:
        os.execv(KVSHIM, [str(KVSHIM), "with-server", "--", "python3", "-c", count])
    output = b""
    while b"ready" not in output:
        output += os.read(terminal, 1000)
    os.write(terminal, b"\x03")
    while not output.rstrip().endswith((b"1", b"2")):
        output += os.read(terminal, 1000)
    assert output.rstrip().endswith(b"1")
    assert os.waitpid(pid, 0)[1] == 0
    os.close(terminal)
    assert_nothing_left(temporary)


def test_with_server_killed_leaves_neither_server_nor_command(temporary: Path):
    script = "echo ready; read line"
    with started("sh", "-c", script, str(temporary)) as command:
        assert len(processes(temporary)) == 3, "with-server, the server and the command"
        command.kill()
        assert_nothing_left(temporary)
