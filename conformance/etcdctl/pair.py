"""etcd and kvshim side by side: every etcdctl command runs on both, and the answers must be equal.

Both servers are new, and get the same flags and commands. So standard output, standard error and
exit code must agree exactly, except where `allowed_differences.py` has a rule. Blocking code, which
owns the two servers and the etcdctl processes.
"""

import os
import re
import shlex
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import IO

from conformance.etcdctl.allowed_differences import normalise, normalise_table
from tests.support.datastore import ETCDCTL, Datastore, Kind, start_together
from tests.support.waiting import WaitTimeout, wait_until

QUICK_HASHES = "--bcrypt-cost=4"
"""etcdctl allows 2 s for a login, and kvshim hashes at a low priority."""

COMMAND_SECONDS_MAX = 15.0
WAIT_SECONDS_MAX = 10.0
QUIET_SECONDS = 0.01

# Ids are derived from these URLs, so both servers get the same ones. Nothing connects to them.
PEER_URL = "http://127.0.0.1:2380"
SAME_IDS = (
    f"--initial-advertise-peer-urls={PEER_URL}",
    f"--initial-cluster=story={PEER_URL}",
)

GRANTED = re.compile(r"lease ([0-9a-f]{16}) granted with TTL\((\d+)s\)\n")


@dataclass(frozen=True, slots=True)
class Answer:
    """The exit code and the output of one etcdctl."""

    code: int
    stdout: str
    stderr: str

    def __str__(self) -> str:
        return f"exit {self.code}\n--- stdout\n{self.stdout}\n--- stderr\n{self.stderr}"

    @property
    def lines(self) -> list[str]:
        return self.stdout.splitlines()


class DifferenceError(AssertionError):
    """The servers answered differently, or not as the test expects."""


@dataclass(slots=True)
class Side:
    """One server, and the etcdctl processes that use it."""

    store: Datastore
    leases: dict[str, str] = field(default_factory=dict)
    """Hexadecimal id by the lease's name in the tests."""

    def command(self, arguments: tuple[str, ...]) -> list[str]:
        """A command line. `{L1}` in it becomes the id of that lease on this server."""
        filled = [self._fill(argument) for argument in arguments]
        return [str(ETCDCTL), f"--endpoints={self.store.client_url}", *filled]

    def names(self) -> Mapping[str, str]:
        """Texts that belong to this server alone, and the common names for them."""
        found = {self.store.target: "<endpoint>"}
        for name, hexadecimal in self.leases.items():
            found[hexadecimal] = f"<{name}>"
            found[str(int(hexadecimal, 16))] = f"<{name}>"
        return found

    def popen(
        self, arguments: tuple[str, ...], out: int | IO[bytes], err: int | IO[bytes]
    ) -> subprocess.Popen[bytes]:
        environ = {name: text for name, text in os.environ.items() if "ETCDCTL" not in name}
        command = self.command(arguments)
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=out, stderr=err, env=environ)

    def answer(self, code: int, stdout: bytes, stderr: bytes) -> Answer:
        return Answer(code, self.readable(stdout), self.readable(stderr))

    def readable(self, output: bytes) -> str:
        text = output.decode("utf-8", errors="backslashreplace")
        return normalise(normalise_table(text), self.names())

    def _fill(self, text: str) -> str:
        for name, hexadecimal in self.leases.items():
            text = text.replace(f"{{{name}}}", hexadecimal)
        return text


@dataclass(slots=True)
class Running:
    """One long-running etcdctl on each side, such as a watch, and its output."""

    sides: tuple[Side, ...]
    arguments: tuple[str, ...]
    directory: Path
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def start(self) -> None:
        for number, side in enumerate(self.sides):
            outputs = (self._file(number, name) for name in ("out", "err"))
            with next(outputs).open("wb") as out, next(outputs).open("wb") as err:
                self.processes.append(side.popen(self.arguments, out, err))

    def send(self, line: str) -> None:
        """Type a line."""
        for process in self.processes:
            assert process.stdin is not None
            process.stdin.write(line.encode() + b"\n")
            process.stdin.flush()

    def wait_for(self, text: str, times: int = 1) -> None:
        """Wait until both have printed the text this many times."""
        missing = partial(self._missing, text, times)
        wait_until(lambda: not missing(), WAIT_SECONDS_MAX, missing)

    def _missing(self, text: str, times: int) -> str:
        for number, side in enumerate(self.sides):
            printed = self._output_of(number)
            if printed.count(text) < times:
                said = f"no {text!r} from etcdctl {shlex.join(self.arguments)}:"
                return f"{side.store.kind.value}: {said}\n{printed}"
        return ""

    def interrupt(self) -> Answer:
        """Send SIGINT, like Ctrl-C, once both have printed the same. Returns the common answer."""
        before: list[Answer] = []

        def is_finished() -> bool:
            """An answer is printed in several writes."""
            nonlocal before
            time.sleep(QUIET_SECONDS)
            now = [self._answer_of(number, 0) for number in range(len(self.sides))]
            is_settled, before = now == before and now[0] == now[1], now
            return is_settled

        with suppress(WaitTimeout):  # `finish` shows both
            wait_until(is_finished, WAIT_SECONDS_MAX)
        for process in self.processes:
            process.send_signal(signal.SIGINT)
        return self.finish()

    def finish(self) -> Answer:
        """Wait until both have ended by themselves. Returns the common answer."""
        answers = []
        for number, (side, process) in enumerate(self._sides_and_processes()):
            try:
                process.wait(timeout=WAIT_SECONDS_MAX)
            except subprocess.TimeoutExpired:
                said = f"etcdctl {shlex.join(self.arguments)} does not end"
                raise DifferenceError(f"{side.store.kind.value}: {said}") from None
            answers.append(self._answer_of(number, process.returncode))
        return common_answer(shlex.join(self.arguments), *answers)

    def end(self) -> None:
        """End everything that still runs."""
        for process in self.processes:
            process.kill()
            process.wait()
            assert process.stdin is not None
            with suppress(BrokenPipeError):  # a typed line was not read
                process.stdin.close()

    def _sides_and_processes(self) -> list[tuple[Side, subprocess.Popen[bytes]]]:
        return list(zip(self.sides, self.processes, strict=True))

    def _answer_of(self, number: int, code: int) -> Answer:
        out, err = (self._file(number, name).read_bytes() for name in ("out", "err"))
        return self.sides[number].answer(code, out, err)

    def _output_of(self, number: int) -> str:
        return self.sides[number].readable(self._file(number, "out").read_bytes())

    def _file(self, number: int, name: str) -> Path:
        return self.directory / f"{number}.{name}"


class Pair:
    """The two servers."""

    def __init__(self, directory: Path, *flags: str) -> None:
        self._directory = directory
        etcd, kvshim = (
            Side(Datastore(kind, directory / kind.value, [*SAME_IDS, QUICK_HASHES, *flags]))
            for kind in (Kind.ETCD, Kind.KVSHIM)
        )
        self.etcd, self.kvshim = etcd, kvshim
        self.sides = (etcd, kvshim)

    def start(self) -> None:
        start_together([side.store for side in self.sides])

    def stop(self) -> None:
        """Stop both. kvshim must stop cleanly and in time; etcd's stop is not checked."""
        self.etcd.store.kill()
        self.kvshim.store.stop()

    def revision(self) -> int:
        """The revision of both."""
        etcd, kvshim = (side.store.revision() for side in self.sides)
        assert etcd == kvshim, "the stores went apart"
        return etcd

    def differ(self) -> bool:
        """Do the two stores differ?"""
        etcd, kvshim = (side.store.revision() for side in self.sides)
        return etcd != kvshim

    def run(self, *arguments: str, stdin: str = "", fails: bool = False) -> Answer:
        """Run a command on both; `fails` says whether it must fail. Returns the common answer."""
        return self._compared(self.raw(*arguments, stdin=stdin), arguments, fails)

    def raw(self, *arguments: str, stdin: str = "") -> list[tuple[int, bytes, bytes]]:
        """Run a command on both concurrently. Returns the unchanged codes, outputs and errors."""
        processes = [side.popen(arguments, subprocess.PIPE, subprocess.PIPE) for side in self.sides]
        answers = []
        try:
            for side, process in zip(self.sides, processes, strict=True):
                try:
                    out, err = process.communicate(stdin.encode(), COMMAND_SECONDS_MAX)
                except subprocess.TimeoutExpired:
                    where = f"{side.store.kind.value}: etcdctl {shlex.join(arguments)}"
                    raise DifferenceError(f"{where} does not end") from None
                answers.append((process.returncode, out, err))
        finally:
            for process in processes:
                process.kill()
                process.wait()
        return answers

    def script(self, text: str) -> list[Answer]:
        """Run commands line by line. A line that begins with `!` must fail.

        All lines run whatever their answers are, so that one difference does not hide the next.
        """
        answers, problems = [], []
        for line in filter(None, map(str.strip, text.splitlines())):
            if line.startswith("#"):
                continue
            try:
                fails = line.startswith("!")
                answers.append(self.run(*shlex.split(line.removeprefix("!")), fails=fails))
            except DifferenceError as problem:
                problems.append(str(problem))
        if problems:
            raise DifferenceError("\n\n".join(problems))
        return answers

    def grant(self, name: str, ttl: int, *, granted: int | None = None) -> None:
        """Grant a lease on both, `{name}` in later commands; its TTL must be `granted`."""
        answers = self.raw("lease", "grant", "--", str(ttl))
        for side, (code, out, err) in zip(self.sides, answers, strict=True):
            match = GRANTED.fullmatch(out.decode())
            assert match, (side.store.kind, code, out, err)
            assert int(match[2]) == (ttl if granted is None else granted)
            side.leases[name] = match[1]

    @contextmanager
    def running(self, *arguments: str) -> Iterator[Running]:
        """Run a command that goes on until it is interrupted."""
        with tempfile.TemporaryDirectory(dir=self._directory) as directory:
            running = Running(self.sides, arguments, Path(directory))
            running.start()
            try:
                yield running
            finally:
                running.end()

    def wait_for_watchers(self, count: int) -> None:
        """Wait until both servers have this many watchers, which then see all changes."""

        def counts() -> list[int]:
            return [watcher_count(side.store) for side in self.sides]

        wait_until(lambda: set(counts()) == {count}, WAIT_SECONDS_MAX, counts)

    def _compared(
        self, raw: list[tuple[int, bytes, bytes]], arguments: tuple[str, ...], fails: bool
    ) -> Answer:
        command = shlex.join(arguments)
        answers = [side.answer(*answer) for side, answer in zip(self.sides, raw, strict=True)]
        answer = common_answer(command, *answers)
        if (answer.code != 0) is not fails:
            raise DifferenceError(f"etcdctl {command} was to {['work', 'fail'][fails]}: {answer}")
        return answer


def common_answer(command: str, etcd: Answer, kvshim: Answer) -> Answer:
    """The common answer. Raises DifferenceError if there is none."""
    if etcd != kvshim:
        raise DifferenceError(f"etcdctl {command}\n=== etcd: {etcd}\n=== kvshim: {kvshim}")
    return etcd


def watcher_count(store: Datastore) -> int:
    """The server's number of watchers, from its metrics."""
    match = re.search(r"^etcd_debugging_mvcc_watcher_total (\d+)", store.metrics(), re.M)
    assert match, f"{store.kind.value} does not tell how many watchers it has"
    return int(match[1])
