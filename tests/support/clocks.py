"""Nodes with a wall clock of their own. The machine's clock is never changed.

libfaketime 0.9.10 cannot do this: with a real monotonic clock, it makes `time.sleep` fail.
"""

import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from tests.support.previous_versions import Previous
from tests.system.cluster.joined_nodes import Node

SOURCE = Path(__file__).with_suffix(".c")
needs_gcc = pytest.mark.skipif(
    sys.platform != "linux" or not shutil.which("gcc"), reason="needs gcc on Linux"
)

HOUR = 3600
YEAR = 365 * 24 * HOUR
TO_1970 = 600 - int(time.time())


class ClockedNode(Node):
    """A node whose date a test sets. With `version`, it runs that program."""

    version: Previous | None = None

    def __init__(self, directory: Path, name: str, *flags: str) -> None:
        super().__init__(directory, name, *flags)
        self._clock_file = directory / f"{name}.clock"
        self._clock_file.touch()
        self.shift_clock(0)
        self._library = directory / "clocks.so"
        if not self._library.exists():
            subprocess.run(["gcc", "-shared", "-fPIC", SOURCE, "-o", self._library], check=True)

    def shift_clock(self, seconds: int) -> None:
        """Set the clock to the right time plus `seconds`, also while the node runs."""
        with self._clock_file.open("r+b") as file:
            file.write(struct.pack("q", seconds))

    def spawn(
        self,
        command: Sequence[str | Path],
        environment: Mapping[str, str] | None = None,
        **options: Any,
    ) -> None:
        variables = {
            "LD_PRELOAD": str(self._library),
            "CLOCK_SHIFT_FILE": str(self._clock_file),
            **(environment or {}),
        }
        if self.version is not None:
            command = [*self.version.program, *command[1:]]
            variables |= self.version.environment
        super().spawn(command, variables, **options)

    def causes(self) -> list[dict[str, Any]]:
        """The causes of `kvshim status` that need attention."""
        causes = AdminClient(self.data / SOCKET_NAME).call_json("status", {})["causes"]
        return [cause for cause in causes if cause["severity"] != "info"]

    def codes(self) -> list[str]:
        return [cause["code"] for cause in self.causes()]
