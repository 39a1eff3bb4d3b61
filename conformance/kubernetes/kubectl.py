"""Runs the released kubectl with a kubeconfig. Returns text or JSON."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from conformance.kubernetes.client import Object, WatchEvent
from tests.support.datastore import REPOSITORY

PROGRAM = REPOSITORY / ".venv" / "bin" / "kubectl"
RUN_SECONDS_MAX = 90.0


class KubectlError(Exception):
    """kubectl exited with an error. The message is its standard error."""


@dataclass(frozen=True, slots=True)
class Kubectl:
    """kubectl with a kubeconfig, and a directory for its caches and output."""

    kubeconfig: Path
    directory: Path

    def run(self, *arguments: str, stdin: Object | None = None) -> str:
        """Run a command. Returns its standard output. `stdin` is passed as JSON, for `-f -`."""
        done = subprocess.run(
            self._command(arguments),
            input=None if stdin is None else json.dumps(stdin),
            capture_output=True,
            text=True,
            env=self._env(),
            timeout=RUN_SECONDS_MAX,
            check=False,
        )
        if done.returncode != 0:
            raise KubectlError(f"kubectl {' '.join(arguments)}: {done.stderr.strip()}")
        return done.stdout

    def json(self, *arguments: str, stdin: Object | None = None) -> Object:
        """The result of a command that supports `-o json`."""
        answer: Object = json.loads(self.run(*arguments, "-o", "json", stdin=stdin))
        return answer

    def names(self, *arguments: str) -> list[str]:
        """The names that `get` lists, in their order."""
        lines = self.run("get", *arguments, "-o", "name").splitlines()
        return [line.partition("/")[2] for line in lines]

    @contextmanager
    def watch(self, *arguments: str) -> Iterator[KubectlWatch]:
        """Run `kubectl get ... -w` inside the block."""
        out = self.directory / f"watch-{time.monotonic_ns()}.json"
        command = self._command(("get", *arguments, "-w", "--output-watch-events", "-o", "json"))
        with (
            out.open("wb") as handle,
            subprocess.Popen(
                command, stdout=handle, stderr=subprocess.STDOUT, env=self._env()
            ) as p,
        ):
            try:
                yield KubectlWatch(out)
            finally:
                p.kill()

    def _command(self, arguments: tuple[str, ...]) -> list[str]:
        return [str(PROGRAM), f"--kubeconfig={self.kubeconfig}", *arguments]

    def _env(self) -> dict[str, str]:
        """An own home directory, so that no cache or preference of the user has an effect."""
        return {**os.environ, "HOME": str(self.directory), "KUBECACHEDIR": str(self.directory)}


@dataclass(frozen=True, slots=True)
class KubectlWatch:
    """The output of a running `kubectl get -w`."""

    out: Path

    def events(self) -> list[WatchEvent]:
        """Every event printed so far, the oldest first."""
        text = self.out.read_text()
        decoder, found, at = json.JSONDecoder(), list[WatchEvent](), 0
        while at < len(text):
            try:
                event, at = decoder.raw_decode(text, at)
            except ValueError:
                # The last line may be incomplete.
                break
            found.append(WatchEvent(event["type"], event["object"]))
            at += len(text[at:]) - len(text[at:].lstrip())
        return found
