"""A pair's backup destination, and its faults."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

FOLDER = "tie-breaker"


class FailingDestination(Protocol):
    """A folder or a bucket."""

    @property
    def url(self) -> str: ...

    def ballots(self) -> set[str]:
        """The names of ballots. It may include deleted ones."""
        ...

    def down(self) -> AbstractContextManager[None]: ...


@dataclass(frozen=True)
class Share:
    """A folder in a parent of its own. Its URL is a link, which changes at once like a mount."""

    folder: Path

    def __post_init__(self) -> None:
        self._mount(self.folder)

    @property
    def url(self) -> str:
        return str(self.folder.with_name("mount"))

    def ballots(self) -> set[str]:
        return {path.name for path in self.folder.glob(f"{FOLDER}/*/*")}

    @contextmanager
    def down(self) -> Iterator[None]:
        """Every request fails."""
        broken = self.folder.with_name("broken")
        broken.touch()
        self._mount(broken)
        yield
        self._mount(self.folder)

    @contextmanager
    def unmounted(self) -> Iterator[None]:
        """The members see an empty folder."""
        empty = self.folder.with_name("empty")
        empty.mkdir()
        self._mount(empty)
        yield
        self._mount(self.folder)

    def _mount(self, target: Path) -> None:
        link = self.folder.with_name("link")
        link.symlink_to(target)
        link.replace(self.url)
