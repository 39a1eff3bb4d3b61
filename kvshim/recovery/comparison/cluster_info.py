"""Fetches cluster information from members, for a node that is not a member yet. Event loop.

A node asks when it starts on an empty disk, and while it waits for its first snapshot.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Final

from kvshim.base.errors import StartupError
from kvshim.config.model import Config
from kvshim.config.url import Url
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.member_pb2 import ClusterInfo
from kvshim.recovery.comparison.member_client import OutsiderClient, options_by_flags

NO_DATA_CODE: Final = "no-data"
"""An empty node that waits with --initial-cluster-state=auto refuses calls with this code."""
FOUNDING_CODE: Final = "founding"
"""An empty node that waits for the other initial members refuses calls with this code."""

_RETRY_SECONDS: Final = 1.0
_LOG_AGAIN_SECONDS: Final = 60.0


class NoMemberAnswered(StartupError):
    """None of the members that were asked has answered."""


async def ask_cluster(
    urls: Sequence[Url], config: Config, directory: Path, logger: Logger
) -> list[ClusterInfo]:
    """Return the answers of the members at these addresses, at least one.

    Raises `StartupError`.
    """
    async with aclosing(OutsiderClient(options_by_flags(config, directory, logger))) as client:
        answers = await asyncio.gather(*[client.cluster_info([str(url)]) for url in urls])
    infos = [answer for answer in answers if not isinstance(answer, str)]
    if not infos:
        reasons = "; ".join(answer for answer in answers if isinstance(answer, str))
        raise NoMemberAnswered(
            f"cannot fetch cluster information from any member in --initial-cluster: {reasons}"
        )
    return infos


async def wait_for_cluster(
    urls: Sequence[Url], config: Config, directory: Path, logger: Logger
) -> list[ClusterInfo]:
    """Wait until a member answers, since the others may start later after a power cut."""
    now, log_at = asyncio.get_running_loop().time, 0.0
    while True:
        try:
            return await ask_cluster(urls, config, directory, logger)
        except NoMemberAnswered as error:
            if not urls:
                raise
            if now() >= log_at:
                logger.warn(LogEvent.WAITING_FOR_CLUSTER, reason=str(error))
                log_at = now() + _LOG_AGAIN_SECONDS
        await asyncio.sleep(_RETRY_SECONDS)
