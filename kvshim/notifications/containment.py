"""Keeps an error in notifications from stopping the node. Event loop."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from kvshim.base.errors import KvshimError
from kvshim.base.shortage import is_shortage, report_shortage
from kvshim.logs import LogEvent, Logger


@contextmanager
def contained(logger: Logger) -> Iterator[None]:
    """Log an error of the block, which the caller repeats later."""
    try:
        yield
    except Exception as error:
        if is_shortage(error):
            report_shortage(asyncio.get_running_loop(), error)
        elif isinstance(error, KvshimError | OSError):
            logger.warn(LogEvent.NOTIFY_FAILED, error=str(error))
        else:
            logger.error(LogEvent.FAULT, where="notifications", exc_info=error)
