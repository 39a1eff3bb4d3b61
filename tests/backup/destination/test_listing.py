"""Every kind of destination lists a range of names completely and in order."""

import os
import zlib
from pathlib import Path

import pytest

from kvshim.backup.destination.destinations import PAGE_FILES, Destination, DestinationError
from kvshim.backup.destination.opening import open_destination
from tests.backup.memory_destination import MemoryDestination
from tests.backup.mock_s3 import URL, MockS3, mock_s3
from tests.support.messages import pattern, wording

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]

NAMES = [f"c/{at:04}" for at in range(2500)]


def by_hash(names: list[str]) -> list[str]:
    return sorted(names, key=lambda name: zlib.crc32(name.encode()))


def by_time(names: list[str]) -> list[str]:
    """One file was written late, so only the last page is out of order."""
    return sorted(names, key=lambda name: (name == "c/0007", name))


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch):
    with mock_s3(monkeypatch) as server:
        server.files = dict.fromkeys([*NAMES, "b/1", "c0/1"], b"")
        yield server


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    top = tmp_path_factory.mktemp("backups")
    (top / "c").mkdir()
    for name in NAMES:
        (top / name).touch()
    return top


async def listed(place: Destination, after: str = "", until: str = "") -> list[str]:
    pages = [page async for page in place.pages("c/", after, until)]
    assert all(0 < len(page) <= PAGE_FILES for page in pages)
    return [file.name for page in pages for file in page]


async def check_ranges(place: Destination) -> None:
    for after, until, names in (
        ("0005", "0009", NAMES[6:9]),
        ("", "", NAMES),
        ("", "0009", NAMES[:9]),
        ("0999x", "2001", NAMES[1000:2001]),
        ("2498", "", NAMES[2499:]),
        ("2499", "", []),
        ("0009", "0005", []),
    ):
        assert await listed(place, after, until) == names
        assert [file.name for file in await place.files("c/", after, until)] == names
    assert [page async for page in place.pages("nobody/")] == []
    assert await place.exists("c/0007")
    assert not await place.exists("c/7")
    assert not await place.exists("nobody/7")


async def test_folder_lists_ranges(folder: Path):
    await check_ranges(await open_destination(str(folder)))


async def test_memory_place_lists_ranges():
    await check_ranges(MemoryDestination([*NAMES, "b/1", "c0/1"]))


@pytest.mark.parametrize(
    ("order", "offsets"),
    [(sorted, "obeyed"), (sorted, "ignored"), (by_hash, "obeyed"), (by_time, "of files")],
)
async def test_object_store_lists_ranges_in_any_order_of_the_server(s3: MockS3, order, offsets):
    s3.order, s3.offsets = order, offsets
    assert await listed(await open_destination(URL), until="0009") == NAMES[:9]
    assert await listed(await open_destination(URL)) == NAMES
    place = await open_destination(URL)
    assert await place.files("nobody/", "5") == []  # tells nothing about the server
    assert await listed(place, "0007") == NAMES[8:]
    await check_ranges(place)


async def test_object_store_whose_order_breaks_late_is_reported(s3: MockS3):
    s3.order = by_time
    place = await open_destination(URL)
    with pytest.raises(DestinationError, match=pattern(wording("object_store.partly_sorted"))):
        await listed(place)
    assert await listed(place) == NAMES


async def test_object_store_requests_only_the_pages_of_the_range(s3: MockS3):
    place = await open_destination(URL)
    await listed(place, "0100", "0200")
    assert s3.requests == {"list": 2}  # one checks that the server obeys offsets
    await listed(place, "1100", "1200")
    assert s3.requests == {"list": 3}


async def test_cut_listing_resumes_after_its_last_name(s3: MockS3):
    s3.cut_requests = {("list", 3), ("list", 5), ("list", 6)}
    assert await listed(await open_destination(URL)) == NAMES
    assert s3.requests == {"list": 3 + 1 + len(s3.cut_requests)}


async def test_exists_does_not_take_a_refusal_for_a_missing_file(s3: MockS3):
    s3.refusals["head"] = (403, "AccessDenied")
    with pytest.raises(DestinationError, match="403"):
        await (await open_destination(URL)).exists("c/7")


async def test_folder_asks_only_for_the_sizes_in_the_range(
    folder: Path, monkeypatch: pytest.MonkeyPatch
):
    place = await open_destination(str(folder))
    asked, stat = [], os.stat
    monkeypatch.setattr(os, "stat", lambda name, **how: asked.append(name) or stat(name, **how))
    await listed(place, "0005", "0008")
    assert [name for name in asked if str(name).isdigit()] == ["0006", "0007"]
