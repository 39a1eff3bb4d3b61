"""Sends a running member's messages, and retries them with growing pauses. Event loop.

A message counts as sent when one target has taken it, and waits here for the others. One that none
has taken stays due in the schedule instead, so that another member can send it.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final

from kvshim.notifications.delivery import Delivered, Recipients
from kvshim.notifications.messages import Message
from kvshim.notifications.url_files import UrlFileError

BACKLOG_MAX: Final = 10
PAUSE_ROUNDS_MAX: Final = 16


class MessageOutbox:
    """Each round calls `begin_round`, then `send` while `is_ready`, then `retry`."""

    def __init__(self, recipients: Recipients) -> None:
        self._recipients = recipients
        self._urls: Mapping[str, int] = {}
        self._invalid: Sequence[str] = ()
        self._undelivered: Sequence[str] = ()
        self._backlog: deque[tuple[Message, Delivered]] = deque(maxlen=BACKLOG_MAX)
        self._reaches_nobody = False
        self._pause_rounds = 0
        self._rounds_left = 0

    @property
    def failures(self) -> Sequence[str]:
        """What is wrong with the file, or else with the last delivery."""
        return self._invalid or self._undelivered

    @property
    def is_ready(self) -> bool:
        """Whether to try a new message now. One dead URL does not delay the others."""
        return bool(self._urls) and not (self._reaches_nobody and self._rounds_left)

    def end_pause(self) -> None:
        """Try again in the next round."""
        self._pause_rounds = self._rounds_left = 0

    async def begin_round(self) -> None:
        """Check the file if it has changed, so that a mistake shows before a message is due."""
        self._rounds_left = max(0, self._rounds_left - 1)
        try:
            urls = await self._recipients.urls()
        except UrlFileError as error:
            self._urls, self._invalid = {}, [str(error)]
            return
        if urls != self._urls:
            self._urls = urls
            self.end_pause()
        elif not self._invalid or self._rounds_left:
            return
        self._invalid = (await self._recipients.send(None)).failures

    async def send(self, message: Message) -> bool:
        """True if a target has taken the message."""
        delivered = Delivered()
        outcome = await self._recipients.send(message, delivered)
        self._undelivered, self._reaches_nobody = outcome.failures, not delivered.to_anyone
        if outcome.failures:
            self._pause()
            if delivered.to_anyone:
                self._backlog.append((message, delivered))
        return delivered.to_anyone

    async def retry(self, trial: Message) -> None:
        """Send the backlog. If another member has sent what failed here, try `trial` instead."""
        if self._rounds_left or not self._urls:
            return
        if self._undelivered and not self._backlog:
            self._backlog.append((trial, Delivered()))
        failed: set[str] = set()  # each URL gets its messages in order, and fails once a round
        failures: list[str] = []
        for message, delivered in list(self._backlog):
            if self._urls.keys() - delivered.urls - failed:
                failures += (await self._recipients.send(message, delivered, failed)).failures
                # A URL with a target that works is also tried with the later messages.
                failed |= self._urls.keys() - delivered.urls - delivered.receipts.keys()
            if self._urls.keys() <= delivered.urls:
                self._backlog.remove((message, delivered))
        self._undelivered = list(dict.fromkeys(failures))
        if self.failures:
            self._pause()
        else:
            self.end_pause()

    def _pause(self) -> None:
        self._rounds_left = self._pause_rounds = min(PAUSE_ROUNDS_MAX, 2 * self._pause_rounds or 1)
