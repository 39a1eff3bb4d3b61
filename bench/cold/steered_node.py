"""Runs a node whose timed jobs start on request: `steered_node.py FOLDER FLAG...`.

A file in FOLDER with the name of a job starts it, and is removed when the job is done. Imports only
kvshim, so that any installation's Python can run it.
"""

import asyncio
import sys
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


if __name__ == "__main__":
    steer_scrubber(Path(sys.argv.pop(1)) / "scrub")
    sys.exit(main())
