"""The main process of a chart's pod whose node is stopped. Main thread.

Kubernetes cannot stop one pod of a StatefulSet. So the pod runs, live but not ready, and leaves its
data directory to commands such as `kvshim recover`.
"""

import asyncio
import signal

from kvshim.advice.detection import own_machine
from kvshim.base.advice import one_line
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.serving.http.waiting import health_pages


def stay_stopped(config: Config, logger: Logger) -> int:
    """Serve the health pages until a signal; returns the exit code. Raises `StartupError`."""
    asyncio.run(_serve(config, logger))
    return 0


async def _serve(config: Config, logger: Logger) -> None:
    ended = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, ended.set)
    async with health_pages(config, config.data_dir, logger, LogEvent.POD_STOPPED):
        logger.warn(LogEvent.POD_STOPPED, advice=one_line([own_machine(config.data_dir).start()]))
        await ended.wait()
