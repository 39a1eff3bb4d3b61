"""A child process with pipes, which does not outlive its `async with` block. Event loop.

asyncio's own subprocesses need a thread each on Python 3.11. If the system grants the process and
refuses the thread, asyncio loses the child, which then waits for its input for ever.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from subprocess import PIPE, Popen
from typing import Final

from kvshim.base.child_process import with_own_pythonpath

_POLL_SECONDS: Final = 0.01
_REAP_SECONDS: Final = 2.0
_LINE_BYTES_MAX: Final = 4 << 20


class Child:
    """A started process and its output."""

    def __init__(self, command: Sequence[str]) -> None:
        environment = with_own_pythonpath(os.environ)
        self.process = Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, env=environment)
        self.stdout = asyncio.StreamReader(_LINE_BYTES_MAX)
        self.stderr = asyncio.StreamReader()

    async def wait(self) -> int:
        """The exit code. This polls, so call it when the output has ended."""
        while (code := self.process.poll()) is None:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)
        return code


@asynccontextmanager
async def running_child(command: Sequence[str], first_input: bytes) -> AsyncIterator[Child]:
    """Start a process, and write to its stdin, which stays open. Raises `OSError`."""
    loop, child = asyncio.get_running_loop(), Child(command)
    process = child.process
    with ExitStack() as pipes:
        try:
            for reader, pipe in ((child.stdout, process.stdout), (child.stderr, process.stderr)):
                protocol = partial(asyncio.StreamReaderProtocol, reader)
                output, _ = await loop.connect_read_pipe(protocol, pipe)
                pipes.callback(output.close)
            stdin, _ = await loop.connect_write_pipe(asyncio.Protocol, process.stdin)
            pipes.callback(stdin.close)
            stdin.write(first_input)
            yield child
        finally:
            process.kill()  # no effect after its exit
            with suppress(TimeoutError):  # it may hang in a network share
                async with asyncio.timeout(_REAP_SECONDS):
                    await child.wait()
