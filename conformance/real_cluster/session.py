"""An operator's login shell on a node: a real terminal, on which a story types and reads."""

import os
import re
import shlex
import subprocess
import tempfile
from collections.abc import Callable, Container, Mapping
from typing import Self

from conformance.real_cluster.bare_disk import USER
from conformance.real_cluster.node import CommandFailed, Node
from tests.support.waiting import wait_until

SHELL = r"PS1='<exit $?>' PS2= bash --norc --noediting +o history"
PROMPT = re.compile(r"<exit (\d+)>$")
COMMAND_SECONDS_MAX = 240


class Session:
    """Types `answers` whenever their words are asked, and adds each command to `transcript`."""

    def __init__(self, node: Node, answers: Mapping[str, str], transcript: list[str]) -> None:
        self.node, self._answers, self._transcript = node, answers, transcript
        self.asked: list[str] = []
        """The words of the questions that the last command has asked."""
        self._screen = tempfile.TemporaryFile("a+b", buffering=0)  # noqa: SIM115
        self._start = self._answered_line = 0
        login = f"TERM=dumb script -qc {shlex.quote(SHELL)} /dev/null"
        pipes = {"stdin": subprocess.PIPE, "stdout": self._screen, "stderr": self._screen}
        self._process = node.start(f"exec runuser -l {USER} -c {shlex.quote(login)}", **pipes)
        self._wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._screen:
            self._process.communicate(b"exit\n" if self._has_ended() else b"\x03exit\n", 60)

    def run(self, command: str, codes: Container[int] = (0,)) -> str:
        """Returns the output. Raises `CommandFailed` for any other exit code."""
        __tracebackhide__ = True
        self._begin(command)
        code, output = self._finish(command)
        if code not in codes:
            raise CommandFailed(self.node.name, command, code, output)
        return output

    def run_beside(
        self, command: str, when: Callable[[], object], act: Callable[[], object]
    ) -> str:
        """Run a command, which must succeed after something has happened meanwhile."""
        code, output = self._act_during(command, when, act)
        assert code == 0, output
        return output

    def interrupt(self, command: str, when: Callable[[], object], how: Callable[[], object]) -> str:
        """Run a command, which must not get to its end. Returns the output."""
        code, output = self._act_during(command, when, how)
        assert code != 0, output
        return output

    def run_until(self, command: str, when: Callable[[], object]) -> None:
        """Leave a command running."""
        self._begin(command)
        self._wait(until=when)
        assert not self._has_ended(), f"it has ended too early:\n{self.shown}"

    def _act_during(
        self, command: str, when: Callable[[], object], act: Callable[[], object]
    ) -> tuple[int, str]:
        self.run_until(command, when)
        act()
        wait_until(self._has_ended, COMMAND_SECONDS_MAX, lambda: self.shown)
        return self._finish(command)

    def press(self, keys: str) -> None:
        os.write(self._process.stdin.fileno(), keys.encode())

    @property
    def shown(self) -> str:
        """The last command and its output, without colours and without overwritten text."""
        size = self._screen.seek(0, os.SEEK_END)
        text = os.pread(self._screen.fileno(), size, self._start).decode(errors="replace")
        text = re.sub(r"\r+\n", "\n", re.sub(r"\x1b\[[\d;]*m", "", text))
        return re.sub(r"(?m)^.*\r(?=.)|\r", "", text)

    def asks(self, words: str) -> bool:
        """Whether the cursor is behind a question that has these words."""
        last = self.shown.rpartition("\n")[2]
        return words in last and last.endswith(" ")

    def _begin(self, command: str) -> None:
        self._start, self._answered_line, self.asked = self._screen.seek(0, os.SEEK_END), -1, []
        self.press(f"{command}\n")

    def _finish(self, command: str) -> tuple[int, str]:
        self._wait()
        code, shown = int(PROMPT.search(self.shown)[1]), PROMPT.sub("", self.shown).rstrip("\n")
        self._transcript.append(f"{self.node.name}$ {shown}\n" + f"[exit {code}]\n" * bool(code))
        with (self.node.folder / "commands").open("a") as log:
            log.write(self._transcript[-1])
        return code, shown.removeprefix(command).lstrip("\n")

    def _has_ended(self) -> bool:
        return bool(PROMPT.search(self.shown))

    def _wait(self, until: Callable[[], object] = bool) -> None:
        """Answer questions until the prompt appears, or `until` holds."""

        def is_over() -> bool:
            line = self.shown.count("\n")
            words = next(filter(self.asks, self._answers), None)
            if until() or self._has_ended():
                return True
            if words and line == self.shown.count("\n") != self._answered_line:
                self._answered_line = line
                self.asked.append(words)
                self.press(f"{self._answers[words]}\n")
            return False

        wait_until(is_over, COMMAND_SECONDS_MAX, lambda: self.shown)
