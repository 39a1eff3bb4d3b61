"""Backups round-trip through every supported object store, by the methods of `Destination`."""

import asyncio
import random
import uuid
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from conformance.backup.stores import EACH_KIND, NIGHTLY, ObjectServer, s3_admin
from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.destination.object_store import PART_BYTES
from kvshim.backup.destination.opening import open_destination
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.timeout(1200)  # the first test builds or installs the server


@pytest.fixture(params=EACH_KIND)
def place_url(
    request: pytest.FixtureRequest,
    server: Callable[[str], ObjectServer],
    set_variables: Callable[[Mapping[str, str]], None],
) -> str:
    """The URL of an empty folder in a bucket."""
    started = server(request.param)
    set_variables(started.variables())
    return f"{started.url}/{uuid.uuid4()}/my backups"


@pytest.fixture
async def place(place_url: str) -> Destination:
    return await open_destination(place_url)


async def test_object_store_round_trips_small_files(place: Destination):
    await place.put("c/1/copies/5.json", b"five")
    await place.put("c/1/copies/5.json", b"five again")
    await place.put("c/1/copies/5.proved", b"")
    assert await place.get("c/1/copies/5.json") == b"five again"
    assert await place.get("c/1/copies/5.proved") == b""
    assert await place.exists("c/1/copies/5.proved")
    assert not await place.exists("c/1/copies/5")


@pytest.mark.parametrize("size", [0, 1, PART_BYTES, 3 * PART_BYTES + 5])
async def test_object_store_round_trips_large_files(
    place: Destination, size: int, tmp_path: Path, seed: int
):
    (tmp_path / "large").write_bytes(random.Random(seed).randbytes(size))
    told: list[tuple[int, int]] = []
    await place.put_file("c/1/copies/5.db.zst", tmp_path / "large")
    await place.get_file("c/1/copies/5.db.zst", tmp_path / "back", lambda *so: told.append(so))
    assert (tmp_path / "back").read_bytes() == (tmp_path / "large").read_bytes()
    assert not size or told[-1] == (size, size)


async def test_object_store_lists_files_and_folders(place: Destination):
    assert await place.folders() == []
    for name in ("c/1/changes/7", "c/1/copies/5", "c/1/copies/6", "c/2/copies/5", "d/1/copies/5"):
        await place.put(name, name.encode())
    assert await place.folders() == ["c/", "d/"]
    assert await place.folders("c/") == ["1/", "2/"]
    assert await place.folders("nobody/") == []
    found = await place.files("c/1/copies/")
    assert {file.name: file.size for file in found} == {"c/1/copies/5": 12, "c/1/copies/6": 12}
    assert [file.name for file in await place.files("c/1/copies/", "5")] == ["c/1/copies/6"]
    assert await place.files("c/1/copies/", "6") == []
    assert await place.files("nobody/") == []


async def test_object_store_lists_more_than_a_page(place: Destination):
    names = [f"c/1/changes/{at:05}" for at in range(1200)]
    for at in range(0, len(names), 50):
        await asyncio.gather(*(place.put(name, b"") for name in names[at : at + 50]))
    assert [file.name for file in await place.files("c/1/changes/")] == names
    assert [file.name for file in await place.files("c/1/changes/", "01100")] == names[1101:]
    pages = place.pages("c/1/changes/", "00009x", "01150")
    assert [file.name async for page in pages for file in page] == names[10:1150]
    await place.delete(names[:1100])
    assert [file.name for file in await place.files("c/1/changes/")] == names[1100:]


async def test_object_store_deletes_the_rest_if_some_files_are_gone(place: Destination):
    names = [f"c/1/copies/{at}" for at in range(8)]
    for name in names[::2]:
        await place.put(name, b"")
    await place.delete(["c/0/gone", *names, "d/gone"])
    assert await place.files("c/") == []
    await place.delete(names)
    await place.delete([])


async def test_object_store_reports_a_missing_file_or_bucket(
    place: Destination, place_url: str, tmp_path, request: pytest.FixtureRequest
):
    with pytest.raises(
        DestinationError,
        match=pattern(
            *(
                wording("object_store.no_bucket_or_file", bucket=bucket) + " (404"
                for bucket in ("bucket", "container")
            )
        ),
    ) as told:
        await place.get("c/1/copies/5")
    assert "\n" not in str(told.value)
    with pytest.raises(DestinationError, match="404"):
        await place.get_file("c/1/copies/5", tmp_path / "back", lambda *_: None)
    assert not (tmp_path / "back").exists()

    missing = await open_destination(place_url.replace("//backups", "//nobodys"))
    (tmp_path / "large").write_bytes(bytes(2 * PART_BYTES))
    causes = [
        wording("object_store.no_bucket", bucket="bucket"),
        wording("object_store.no_bucket", bucket="container"),
        wording("object_store.no_bucket_or_file", bucket="bucket"),
        wording("object_store.no_bucket_or_file", bucket="container"),
    ]
    if request.node.callspec.params["place_url"] == "seaweedfs":
        causes.append(wording("object_store.access_denied"))  # it may not create the bucket
    for call in (
        missing.put("c/5", b"five"),
        missing.put_file("c/5", tmp_path / "large"),
        missing.files("c/"),
        missing.folders(),
    ):
        with pytest.raises(DestinationError, match=pattern(*causes)):
            await call


@NIGHTLY
async def test_bucket_with_object_lock_takes_backups_and_keeps_deleted_ones(
    server: Callable[[str], ObjectServer],
    set_variables: Callable[[Mapping[str, str]], None],
    tmp_path: Path,
    seed: int,
):
    """Not on moto: it demands x-amz-sdk-checksum-algorithm, which the library does not send."""
    started = server("seaweedfs")
    set_variables(started.variables())
    client = s3_admin(started.port)
    client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    client.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    large = random.Random(seed).randbytes(PART_BYTES + 5)
    (tmp_path / "large").write_bytes(large)

    place = await open_destination("s3://locked")
    await place.put("c/marker", b"")
    await place.put_file("c/large", tmp_path / "large")
    await place.get_file("c/large", tmp_path / "back", lambda *_: None)
    assert (tmp_path / "back").read_bytes() == large

    await place.delete(["c/large"])
    assert [file.name for file in await place.files("c/")] == ["c/marker"]
    [kept] = client.list_object_versions(Bucket="locked", Prefix="c/large")["Versions"]
    assert kept["Size"] == len(large)
