"""Runs a node whose timed jobs start on request: `steered_node.py FOLDER FLAG...`.

The file FOLDER/scrub starts a scrub, and is removed at its end. Each byte in FOLDER/hours advances
the backups' clock by an hour. Imports only kvshim, so that any installation's Python can run it.
"""

import asyncio
import sys
import time
from pathlib import Path
from typing import Any

from kvshim.cli.main import main
from kvshim.cluster.integrity.scrubber import Scrubber


def steer_scrubber(request: Path) -> None:
    """Run a pass on request, without its pauses."""

    async def run(scrubber: Any) -> None:  # noqa: ANN401
        scrubber._sleep = lambda _: asyncio.sleep(0)
        while True:
            await asyncio.sleep(0.2)
            if await asyncio.to_thread(request.exists):
                await scrubber._pass()
                await asyncio.to_thread(request.unlink)

    patched: Any = Scrubber
    patched.run = run


def steer_backups(hours: Path) -> None:
    """Advance the backups' clock, and leave the rest to their own schedule."""
    from kvshim.backup.sending.host import SystemClock

    patched: Any = SystemClock
    patched.wall_ms = lambda _: int(1000 * (time.time() + 3600 * hours.stat().st_size))


if __name__ == "__main__":
    folder = Path(sys.argv.pop(1))
    steer_scrubber(folder / "scrub")
    if (folder / "hours").exists():
        steer_backups(folder / "hours")
    sys.exit(main())
