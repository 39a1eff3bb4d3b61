"""An in-memory place for tests that read or delete backups."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path

from kvshim.backup.destination.destinations import (
    PAGE_FILES,
    DestinationError,
    ProgressCallback,
    StoredFile,
)


class MemoryDestination:
    """The `Destination`."""

    def __init__(self, names: Iterable[str] = ()) -> None:
        self.data = dict.fromkeys(names, b"-")

    @property
    def id(self) -> str:
        return "memory"

    async def put(self, name: str, data: bytes) -> None:
        self.data[name] = data

    async def put_file(self, name: str, path: Path) -> None:
        self.data[name] = await asyncio.to_thread(path.read_bytes)

    async def get(self, name: str) -> bytes:
        if name not in self.data:
            raise DestinationError(f"{name} is not there")
        return self.data[name]

    async def get_file(self, name: str, path: Path, tell: ProgressCallback) -> None:
        await asyncio.to_thread(path.write_bytes, await self.get(name))
        tell(len(self.data[name]), len(self.data[name]))

    async def stream(
        self, name: str, write: Callable[[bytes], None], tell: ProgressCallback
    ) -> None:
        write(await self.get(name))
        tell(len(self.data[name]), len(self.data[name]))

    async def exists(self, name: str) -> bool:
        return name in self.data

    async def pages(
        self, folder: str, after: str = "", until: str = ""
    ) -> AsyncIterator[list[StoredFile]]:
        found = self._in_range(folder, after, until)
        for start in range(0, len(found), PAGE_FILES):
            yield found[start : start + PAGE_FILES]

    async def files(self, folder: str, after: str = "", until: str = "") -> list[StoredFile]:
        return self._in_range(folder, after, until)

    def _in_range(self, folder: str, after: str, until: str) -> list[StoredFile]:
        first, last = folder + after, folder + (until or "\U0010ffff")
        names = sorted(name for name in self.data if first < name < last)
        return [StoredFile(name, len(self.data[name])) for name in names]

    async def folders(self, folder: str = "") -> list[str]:
        inside = (name.removeprefix(folder) for name in self.data if name.startswith(folder))
        return sorted({name.partition("/")[0] + "/" for name in inside if "/" in name})

    async def refresh(self, names) -> None:
        """Its files have no age."""

    async def delete(self, names: Iterable[str]) -> None:
        for name in names:
            self.data.pop(name, None)
