"""Two front ends, as the tests of 0.2.0 build them. Arguments: that module, and a database."""

import asyncio
import runpy
import sys
from pathlib import Path

from pglog.options import PostgresHooks


async def main(module, url):
    member = runpy.run_path(module)["Member"]
    first, second = [await member(url, Path.cwd()).start() for _ in range(2)]
    try:
        await second.put("command", 60)
        assert await first.read(60) == ["command"]
    finally:
        await second.stop()
        await first.stop()


assert PostgresHooks(on_no_room=print).on_no_room is print
asyncio.run(main(*sys.argv[1:]))
