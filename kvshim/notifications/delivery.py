"""Sends to the URLs of a file through a child process (`worker`). Event loop."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from kvshim.admin.calls import NotifyTestReply
from kvshim.base.child import running_child
from kvshim.base.child_process import python_command, python_replaced
from kvshim.base.json_values import to_json
from kvshim.base.lazy import install_advice
from kvshim.notifications.messages import Message
from kvshim.notifications.url_files import UrlFileError, read_urls

SEND_SECONDS_MAX: Final = 45.0

HEARTBEAT: Final = Message("", "", "")
"""A heartbeat has no text."""


@dataclass(frozen=True, slots=True)
class SendResult:
    """The URLs that were reached, with their lines, and why the others were not."""

    reached: Mapping[str, int] = field(repr=False)
    failures: Sequence[str]


@dataclass(frozen=True, slots=True)
class Recipients:
    """A file of URLs, which is read again for each message."""

    path: Path
    is_heartbeat: bool = False
    seconds_max: float = SEND_SECONDS_MAX

    async def urls(self) -> Mapping[str, int]:
        """Raises `UrlFileError`."""
        return await asyncio.to_thread(read_urls, self.path)

    async def send(self, message: Message | None, skip: Collection[str] = ()) -> SendResult:
        """Try each URL that is not in `skip`. Without a message, only check that they are valid."""
        try:
            lines = {url: line for url, line in (await self.urls()).items() if url not in skip}
        except UrlFileError as error:
            return SendResult({}, [str(error)])
        if not self.is_heartbeat and find_spec("apprise") is None:
            missing = f"the library apprise is not installed: {install_advice('notify')}"
            return SendResult({}, [python_replaced() or missing])
        failures = await self._run_worker(list(lines), message)
        return SendResult(
            {url: line for url, line in lines.items() if not failures[url]},
            [f"line {lines[url]} of {self.path}: {why}" for url, why in failures.items() if why],
        )

    async def _run_worker(self, urls: Sequence[str], message: Message | None) -> dict[str, str]:
        job = {
            "urls": urls,
            "heartbeat": self.is_heartbeat,
            "seconds": self.seconds_max,
            "message": to_json(message) if message else None,
        }
        command = python_command("kvshim.notifications.worker")
        results: dict[int, str] = {}
        otherwise = python_replaced() or "the sending process failed"
        try:
            async with (
                running_child(command, json.dumps(job).encode() + b"\n") as child,
                asyncio.timeout(self.seconds_max),
            ):
                while len(results) < len(urls) and (line := await child.stdout.readline()):
                    with suppress(ValueError, TypeError):  # a library printed something
                        results.update([json.loads(line)])
        except TimeoutError:
            otherwise = "the server did not answer in time"
        except OSError as error:
            otherwise = python_replaced() or f"cannot start a process: {error.strerror}"
        return {url: results.get(position, otherwise) for position, url in enumerate(urls)}


async def try_all(files: Sequence[Recipients], message: Message) -> NotifyTestReply:
    """Send a test message and a heartbeat."""
    outcomes = await asyncio.gather(*(each.send(message) for each in files))
    done = [
        f"{'Called the heartbeat URL on' if file.is_heartbeat else 'Sent a test message to'}"
        f" line {line} of {file.path}."
        for file, outcome in zip(files, outcomes, strict=True)
        for line in outcome.reached.values()
    ]
    return NotifyTestReply(tuple(done), tuple(why for each in outcomes for why in each.failures))


def recipients_of(notify_file: Path | None, heartbeat_file: Path | None) -> list[Recipients]:
    """Those of the two files that are given."""
    files = ((notify_file, False), (heartbeat_file, True))
    return [Recipients(path, is_heartbeat) for path, is_heartbeat in files if path is not None]
