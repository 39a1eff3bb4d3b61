"""S3 servers that differ: Object Lock, no bulk delete, no ranges, refused deletes, silence."""

import asyncio
import os
import random
import threading
from pathlib import Path

import pytest

from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.backup.destination.object_clients import RequestTimes
from kvshim.backup.destination.object_store import PART_BYTES, ObjectStore
from kvshim.backup.destination.opening import open_destination
from tests.backup.mock_s3 import URL, MockS3, mock_s3
from tests.support.messages import pattern, says, wording
from tests.support.names import Names

pytestmark = [pytest.mark.ci, pytest.mark.tiny_limits]

LARGE = random.Random(7).randbytes(PART_BYTES + 77)
NAMES = [f"c/{at:04}" for at in range(300)]
DENIED = ("AccessDenied", "Access Denied")
LOCKED = ("AccessDenied", "Access Denied because object protected by object lock.")


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch):
    with mock_s3(monkeypatch) as server:
        yield server


@pytest.fixture
def large(tmp_path: Path) -> Path:
    (tmp_path / "large").write_bytes(LARGE)
    return tmp_path / "large"


@pytest.mark.parametrize("checksums", ["required", "refused"])
async def test_uploads_have_checksums_only_where_they_are_required(
    s3: MockS3, checksums: str, large: Path
):
    s3.checksums = checksums
    await (await open_destination(URL)).put_file("large", large)
    place = await open_destination(URL)
    await place.put("marker", b"")
    s3.requests.clear()
    await place.put("small", b"small")
    assert s3.files == {"large": LARGE, "marker": b"", "small": b"small"}
    assert s3.requests == {"put": 1}


@pytest.mark.parametrize("ranges", ["obeyed", "ignored", "status 200", "no header", "short"])
async def test_download_works_and_survives_a_cut_with_any_answer_to_ranges(
    s3: MockS3, ranges: str, tmp_path: Path
):
    s3.files["large"], s3.ranges = LARGE, ranges
    place = await open_destination(URL)
    await place.get_file("large", tmp_path / "whole", lambda *_: None)
    assert (tmp_path / "whole").read_bytes() == LARGE
    assert s3.requests == {"get": 1}

    s3.cut_requests = {("get", 2)}
    told = []
    await place.get_file("large", tmp_path / "cut", lambda done, _: told.append(done))
    assert (tmp_path / "cut").read_bytes() == LARGE
    assert told == sorted(set(told))
    assert told[-1] == len(LARGE)


async def test_download_that_never_gets_further_fails_and_leaves_no_file(
    s3: MockS3, tmp_path: Path
):
    s3.files["large"], s3.ranges = LARGE, "ignored"
    s3.cut_requests = {("get", number) for number in range(100)}
    with pytest.raises(DestinationError, match=pattern(wording("object_store.connection_closed"))):
        await (await open_destination(URL)).get_file("large", tmp_path / "back", lambda *_: None)
    assert not (tmp_path / "back").exists()


@pytest.mark.parametrize(
    "answer",
    [(400, "MalformedXML"), (403, "AccessDenied"), (405, "MethodNotAllowed"), (200, "NotXml<")],
)
async def test_files_are_deleted_singly_without_bulk_delete(s3: MockS3, answer):
    s3.files = dict.fromkeys(NAMES[:41], b"")
    s3.refusals["bulk_delete"] = answer
    place = await open_destination(URL)
    await place.delete(NAMES[:20])
    await place.delete(NAMES[20:40])
    assert list(s3.files) == [NAMES[40]]
    assert s3.requests == {"bulk_delete": 1, "delete": 40}


@pytest.mark.long  # the library repeats the request for a third of the time limit
async def test_files_are_deleted_singly_if_bulk_delete_is_not_implemented(s3: MockS3):
    s3.files = {"c/5": b""}
    s3.refusals["bulk_delete"] = (501, "NotImplemented")
    await (await ObjectStore.open(URL, RequestTimes(small=6.0))).delete(["c/5"])
    assert s3.files == {}


@pytest.mark.parametrize("has_bulk_delete", [True, False])
@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (DENIED, wording("object_store.delete_denied")),
        (LOCKED, wording("object_store.delete_locked")),
    ],
    ids=["denied", "locked"],
)
async def test_refused_delete_names_its_cause_and_spares_no_other_file(
    s3: MockS3, has_bulk_delete: bool, answer, cause: str
):
    s3.files = dict.fromkeys(NAMES, b"")
    s3.undeletable = {NAMES[3]: answer}
    if not has_bulk_delete:
        s3.refusals["bulk_delete"] = (405, "MethodNotAllowed")
    with pytest.raises(DeleteRefused, match="AccessDenied") as refusal:
        await (await open_destination(URL)).delete(NAMES)
    assert says(refusal.value, cause)
    assert list(s3.files) == [NAMES[3]]


@pytest.mark.parametrize("refuses_each_file", [True, False])
async def test_many_undeletable_files_cost_few_requests(s3: MockS3, refuses_each_file: bool):
    names = [f"c/{at:06}" for at in range(100_000)]
    s3.undeletable = dict.fromkeys(names, DENIED)
    if not refuses_each_file:
        s3.refusals["bulk_delete"] = (403, "AccessDenied")
    with pytest.raises(DeleteRefused, match=pattern(wording("object_store.delete_denied"))):
        await (await open_destination(URL)).delete(names)
    assert s3.requests.total() < 40


async def test_files_after_many_undeletable_ones_are_deleted(s3: MockS3):
    names = [f"c/{at:04}" for at in range(3000)]
    s3.files = dict.fromkeys(names, b"")
    s3.undeletable = dict.fromkeys(names[:600], LOCKED)
    with pytest.raises(DeleteRefused):
        await (await open_destination(URL)).delete(names)
    assert max(s3.files) < names[2 * 600]


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("ServiceUnavailable", wording("object_store.overloaded")),
        ("InvalidAccessKeyId", wording("object_store.credentials_refused")),
    ],
    ids=["overloaded", "credentials"],
)
async def test_failed_delete_is_not_called_refused(s3: MockS3, code: str, message: str):
    s3.undeletable = {"c/5": (code, "")}
    with pytest.raises(DestinationError, match=pattern(message)) as failure:
        await (await open_destination(URL)).delete(["c/5"])
    assert not isinstance(failure.value, DeleteRefused)
    assert list(s3.requests) == ["bulk_delete"]


@pytest.mark.parametrize("is_dns_down", [True, False])
async def test_timeout_names_dns_only_if_that_is_silent_too(s3: MockS3, monkeypatch, is_dns_down):
    s3.silence = threading.Event()
    place = await ObjectStore.open(URL, RequestTimes(small=0.2))
    monkeypatch.setattr("kvshim.backup.destination.object_errors.endpoint_host", lambda *_: "nas")
    Names(monkeypatch, nas="127.0.0.1").is_down = is_dns_down
    with pytest.raises(DestinationError) as failure:
        await place.get("c/5")
    assert bool(says(str(failure.value), wording("dns.silent_too", host="nas"))) is is_dns_down


async def test_every_call_to_a_silent_server_says_that_it_does_not_answer(s3: MockS3, large: Path):
    s3.silence = threading.Event()
    place = await ObjectStore.open(URL, RequestTimes(small=0.5, part=0.5))
    failures = await asyncio.gather(
        place.put("c/5", b""),
        place.put_file("c/5", large),
        place.get("c/5"),
        place.get_file("c/5", large.with_name("back"), lambda *_: None),
        place.exists("c/5"),
        anext(place.pages("c/", "4")),
        place.files("c/"),
        place.folders(),
        place.delete(["c/5"]),
        return_exceptions=True,
    )
    said = f"{URL} at {os.environ['AWS_ENDPOINT_URL']} {wording('object_store.timeout')}"
    assert {(type(each), str(each)) for each in failures} == {(DestinationError, said)}
