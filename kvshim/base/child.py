"""A child process with pipes, which does not outlive its `async with` block. Event loop.

asyncio's own subprocesses are started on the event loop, with a copy of the node's descriptors, so
a share that hangs would stop the node. These are started by `spawner`.
"""

import asyncio
import errno
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.base.spawner import spawn
from raft.hung_work import hung_work

_POLL_SECONDS: Final = 0.01
_REAP_SECONDS: Final = 2.0
_LINE_BYTES_MAX: Final = 4 << 20


class Child:
    """A started process and its output."""

    def __init__(self, command: Sequence[str]) -> None:
        self.process = spawn(command)
        self.stdout = asyncio.StreamReader(_LINE_BYTES_MAX)
        self.stderr = asyncio.StreamReader()

    async def wait(self) -> int:
        """The exit code. This polls, so call it when the output has ended."""
        while (code := self.process.poll()) is None:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)
        return code

    async def reap(self) -> int | None:
        """Like `wait`, but None if it cannot exit, as with a file open on a share that hangs."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_REAP_SECONDS):
                await self.wait()
        return self.process.poll()


@asynccontextmanager
async def running_child(
    command: Sequence[str], first_input: bytes, *paths: Path
) -> AsyncIterator[Child]:
    """Start a process, and write to its stdin, which stays open. Raises `OSError`.

    `paths` are those on which it may hang so that it cannot be killed.
    """
    if (abandon := hung_work(" ".join(command), *paths).admit()) is None:
        raise OSError(
            errno.EBUSY, "earlier child processes still hang: check the mounted disks and shares"
        )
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
            abandon(lambda: process.poll() is None)
            await child.reap()
