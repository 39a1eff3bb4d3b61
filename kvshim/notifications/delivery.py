"""Sends to the URLs of a file through a child process (`worker`). Event loop."""

import asyncio
import json
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from kvshim.admin.calls import NotifyTestReply
from kvshim.base.blocking_calls import BlockingCalls, CallTimeout
from kvshim.base.child import running_child
from kvshim.base.child_process import python_command, python_replaced
from kvshim.base.json_values import to_json
from kvshim.base.lazy import install_advice
from kvshim.notifications.messages import Message
from kvshim.notifications.url_files import UrlFileError, read_urls

SEND_SECONDS_MAX: Final = 45.0

_READ_SECONDS_MAX: Final = 4.0
_CA_VARIABLES: Final = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")

HEARTBEAT: Final = Message("", "", "")
"""A heartbeat has no text."""


@dataclass(frozen=True, slots=True)
class SendResult:
    """The URLs that were reached, with their lines, and why the others were not."""

    reached: Mapping[str, int] = field(repr=False)
    failures: Sequence[str]


@dataclass(slots=True, repr=False)
class Delivered:
    """Who has one message. Each attempt skips those, and adds to them."""

    urls: set[str] = field(default_factory=set)
    receipts: dict[str, list[str]] = field(default_factory=dict)
    """By URL, what its single targets have taken (`apprise_line`)."""

    @property
    def to_anyone(self) -> bool:
        """Whether the message counts as sent."""
        return bool(self.urls or self.receipts)


@dataclass(frozen=True, slots=True)
class Recipients:
    """A file of URLs, which is read again for each message."""

    path: Path
    is_heartbeat: bool = False
    seconds_max: float = SEND_SECONDS_MAX

    async def urls(self) -> Mapping[str, int]:
        """Raises `UrlFileError`."""
        try:
            calls = BlockingCalls("notify file", self.path)
            return await calls.run(partial(read_urls, self.path), _READ_SECONDS_MAX)
        except CallTimeout:
            raise UrlFileError(
                f"cannot read {self.path}: its disk or share does not answer"
            ) from None
        except OSError as shortage:
            raise UrlFileError(f"cannot read {self.path}: {shortage.strerror}") from None

    async def send(
        self,
        message: Message | None,
        delivered: Delivered | None = None,
        skip: Collection[str] = (),
    ) -> SendResult:
        """Try each URL that is not in `skip`. Without a message, only check that they are valid."""
        delivered = delivered or Delivered()
        skip = delivered.urls.union(skip)
        try:
            lines = {url: line for url, line in (await self.urls()).items() if url not in skip}
        except UrlFileError as error:
            return SendResult({}, [str(error)])
        if not self.is_heartbeat and find_spec("apprise") is None:
            missing = f"the library apprise is not installed: {install_advice('notify')}"
            return SendResult({}, [python_replaced() or missing])
        failures = await self._run_worker(list(lines), message, delivered.receipts)
        delivered.urls.update(url for url in lines if not failures[url])
        return SendResult(
            {url: line for url, line in lines.items() if not failures[url]},
            [f"line {lines[url]} of {self.path}: {why}" for url, why in failures.items() if why],
        )

    async def _run_worker(
        self, urls: Sequence[str], message: Message | None, receipts: dict[str, list[str]]
    ) -> dict[str, str]:
        """Returns each URL's failure, which is empty after a success. Adds to `receipts`."""
        job = {
            "urls": urls,
            "receipts": receipts,
            "heartbeat": self.is_heartbeat,
            "seconds": self.seconds_max,
            "message": to_json(message) if message else None,
        }
        command = python_command("kvshim.notifications.worker")
        ca_files = [Path(os.environ[name]) for name in _CA_VARIABLES if os.environ.get(name)]
        results: dict[int, str] = {}
        otherwise = python_replaced() or "the sending process failed"
        try:
            async with (
                running_child(command, json.dumps(job).encode() + b"\n", *ca_files) as child,
                asyncio.timeout(self.seconds_max),
            ):
                while len(results) < len(urls) and (line := await child.stdout.readline()):
                    with suppress(ValueError):  # a library printed something
                        match json.loads(line):
                            case [int(position), "receipt", str(receipt)]:
                                receipts.setdefault(urls[position], []).append(receipt)
                            case [int(position), str(failure)]:
                                results[position] = failure
        except TimeoutError:
            otherwise = "the server did not answer in time, or this machine is overloaded"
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
