"""Ten damages that have the same meaning in a file of SQLite and in one of bbolt."""

from dataclasses import dataclass
from pathlib import Path

from kvshim.store.bbolt.reader import BboltFile
from tests.support.datastore import Kind
from tests.support.page_damage import PAGE_BYTES, page_roles
from tests.system.damaged_pages.original import (
    LARGE,
    MARKED_KEY,
    OLD,
    PRESENT,
    USER,
    Original,
    store_file,
)


@dataclass(frozen=True)
class _Layout:
    """Offsets of pages in use: free ones hold stale copies of the same rows."""

    root: int
    versions: list[int]
    users: list[int]
    count_at: int
    """The place in a page of the low byte of its number of rows."""


class _TracedFile(BboltFile):
    def pages_of(self, bucket: bytes) -> list[int]:
        """The pages that a reader of this bucket visits, in order."""
        self._visited: list[int] = []
        list(self.bucket(bucket))
        return self._visited

    def _page(self, page_id: int) -> bytes:
        page, at = super()._page(page_id), page_id * PAGE_BYTES
        self._visited += range(at, at + len(page), PAGE_BYTES)
        return page


def _bbolt_layout(path: Path) -> _Layout:
    with _TracedFile.open(path) as file:
        directory = file.pages_of(b"no such bucket")
        versions = [at for at in file.pages_of(b"key") if at not in directory]
        return _Layout(versions[0], versions, file.pages_of(b"authUsers"), count_at=10)


def _sqlite_layout(path: Path) -> _Layout:
    roles = page_roles(path)

    def pages(prefix: str) -> list[int]:
        return [at for at, role in roles.items() if role.startswith(prefix)]

    return _Layout(pages("history root")[0], pages("history "), pages("auth_users"), count_at=4)


def ten_damages(original: Original) -> dict[str, tuple[int, bytes]]:
    """The offset and the new bytes of each damage."""
    image, node = original.images[-1], original.node
    layout = (_bbolt_layout if node.kind is Kind.ETCD else _sqlite_layout)(store_file(node))

    def find(text: bytes, pages: list[int] = layout.versions) -> int:
        places = [image.rfind(text, at, at + PAGE_BYTES) for at in pages]
        (found,) = (at for at in places if at >= 0)
        return found

    def zeros(at: int) -> tuple[int, bytes]:
        return at - at % PAGE_BYTES, bytes(PAGE_BYTES)

    def cleared_bit(at: int) -> tuple[int, bytes]:
        return at, bytes([image[at] & image[at] - 1])

    leaf = zeros(find(PRESENT))[0]
    return {
        "a bit of an old value": cleared_bit(find(OLD)),
        "a bit of a present value": cleared_bit(find(PRESENT)),
        "a bit of a key": cleared_bit(find(MARKED_KEY) + len(MARKED_KEY) - 1),
        "a bit of a leaf's row count": cleared_bit(leaf + layout.count_at),
        "a leaf of old versions": zeros(find(OLD)),
        "a leaf with present values": zeros(leaf),
        "a page of a large value": zeros(find(LARGE)),
        "the root of all versions": zeros(layout.root),
        "the page of the users": zeros(find(USER.encode(), layout.users)),
        "the first page": zeros(0),
    }
