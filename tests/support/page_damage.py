"""What a disk can do to one page of a store, and what each page is for."""

import random
import struct
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import apsw

PAGE_BYTES = 4096


def damaged_pages(
    images: list[bytes], at: int, rng: random.Random, size: int = PAGE_BYTES
) -> Iterator[tuple[str, bytes]]:
    """Each kind of damage of the page at offset `at` of the last image, and the page after it."""
    page = images[-1][at : at + size]
    used = [offset for offset, byte in enumerate(page) if byte] or [0]
    for offset in (rng.randrange(size), rng.choice(used)):
        flipped = bytearray(page)
        flipped[offset] ^= 1 << rng.randrange(8)
        yield "flipped bit", bytes(flipped)
    yield "zeros", bytes(size)
    for older in sorted({image[at : at + size] for image in images} - {page, b""}):
        yield "older version", older
    other = rng.choice([each for each in range(0, len(images[-1]), size) if each != at])
    yield "another page", images[-1][other : other + size]


def page_roles(path: Path) -> dict[int, str]:
    """The role of each page of an intact, closed store, such as "history leaf", by its offset."""
    image = path.read_bytes()
    numbers = range(1, len(image) // PAGE_BYTES + 1)
    roles = dict.fromkeys(numbers, "free")
    roles |= dict.fromkeys(numbers[1 :: PAGE_BYTES // 5 + 1], "pointer map")
    (trunk,) = struct.unpack_from(">I", image, 32)
    while trunk:
        roles[trunk] = "freelist"
        (trunk,) = struct.unpack_from(">I", image, (trunk - 1) * PAGE_BYTES)
    flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    with closing(apsw.Connection(f"{path.as_uri()}?immutable=1", flags)) as db:
        for number, tree, way, kind in db.execute(
            "SELECT pageno, name, path, pagetype FROM dbstat"
        ):
            roles[number] = (
                f"{tree} {'root' if way == '/' else kind.replace('internal', 'interior')}"
            )
    roles[1] = "first"
    return {(number - 1) * PAGE_BYTES: role for number, role in roles.items()}


def root_of(store: Path, name: str) -> int:
    """The offset of the first page of a table or an index."""
    with closing(apsw.Connection(str(store), flags=apsw.SQLITE_OPEN_READONLY)) as db:
        ((root,),) = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = ?", (name,))
    return (root - 1) * PAGE_BYTES


def page_with(store: Path, content: bytes) -> int:
    """The offset of the last page that holds these bytes."""
    return store.read_bytes().rindex(content) // PAGE_BYTES * PAGE_BYTES


def overwrite(store: Path, offset: int, content: bytes = bytes(PAGE_BYTES)) -> None:
    with store.open("r+b") as file:
        file.seek(offset)
        file.write(content)


def flip(store: Path, offset: int) -> None:
    overwrite(store, offset, bytes([store.read_bytes()[offset] ^ 1]))


def overstate_length(store: Path) -> None:
    """SQLite refuses to open a file whose header counts too many pages. Every row is intact."""
    flip(store, 29)
