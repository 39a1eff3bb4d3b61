"""The limit of open files: the node raises it, and reserves some files for itself.

Service managers start programs with a soft limit of 1024 and a far higher hard one. A program that
does not use `select` may take the hard one, as Go programs do. Event loop, and the main thread
before it runs.
"""

import asyncio
import errno
import resource
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from kvshim.base.shortage import POSTPONED
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.serving.transport.connection_limit import PROBES_MAX
from kvshim.serving.transport.http2.limits import Http2Limits

OWN_FILES: Final = 1024
"""Reserved for databases, logs, and connections of members, joiners, monitoring and operators."""

LOG_SECONDS_MIN: Final = 60.0

_EXHAUSTED: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


def raise_limit() -> None:
    """Raise the soft limit to the hard one, if the system allows it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        with suppress(OSError, ValueError):  # macOS reports a higher limit than it grants
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def client_limits(config: Config) -> Http2Limits:
    """Limits of the server for clients, with fewer connections if the limit of files is low."""
    connections = config.max_client_connections
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files != resource.RLIM_INFINITY:
        left = files - min(OWN_FILES, files // 2) - PROBES_MAX
        connections = max(1, min(connections, left))
    return Http2Limits(
        connections_max=connections,
        server_streams_max=config.max_client_streams,
        server_bytes_max=config.max_buffer_bytes,
    )


class LoopFailures:
    """The event loop's exception handler. It logs each error, which is a bug.

    Connections that the loop cannot accept, for lack of files or memory, get one line a minute.
    So does work that a shortage postpones.
    """

    def __init__(self, logger: Logger) -> None:
        self._logger = logger
        self._logged_at: dict[LogEvent, float] = {}

    def __call__(self, _loop: asyncio.AbstractEventLoop, context: Mapping[str, Any]) -> None:
        """See `asyncio.loop.set_exception_handler`."""
        error = context.get("exception")
        if context["message"] == POSTPONED:
            if self._is_due(LogEvent.WORK_POSTPONED):
                self._logger.error(LogEvent.WORK_POSTPONED, reason=str(error))
        elif isinstance(error, OSError) and error.errno in _EXHAUSTED:
            if self._is_due(LogEvent.ACCEPT_FAILED):
                self._logger.error(LogEvent.ACCEPT_FAILED, reason=error.strerror)
        else:
            self._logger.error(LogEvent.FAULT, where=context["message"], exc_info=error)

    def _is_due(self, event: LogEvent) -> bool:
        if time.monotonic() - self._logged_at.get(event, -LOG_SECONDS_MIN) < LOG_SECONDS_MIN:
            return False
        self._logged_at[event] = time.monotonic()
        return True
