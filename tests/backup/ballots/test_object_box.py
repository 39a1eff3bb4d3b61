"""Ballots on S3 servers that differ, fail or fall silent."""

import threading
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.backup.ballots import object_box
from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker.ballots import CLAIM, VALID, VOID, read_mark, write_mark
from tests.backup.mock_s3 import URL, mock_s3
from tests.support.ballot_boxes import (
    BALLOT,
    BALLOT_FOLDER,
    box_at,
    check_life_of_ballot,
    claim_as,
    issued,
)
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.ci


@pytest.fixture
def s3(monkeypatch):
    with mock_s3(monkeypatch) as server:
        yield server


def raises(expected: str):
    return pytest.raises(DestinationError, match=pattern(expected))


@pytest.mark.long
@pytest.mark.parametrize("conditions", ["obeyed", "ignored", "refused"])
async def test_ballot_works_with_object_lock_and_any_handling_of_conditions(s3, conditions):
    s3.conditions, s3.checksums = conditions, "required"
    await check_life_of_ballot(f"{URL}/site/")


@pytest.mark.parametrize("conditions", ["obeyed", "refused"])
async def test_create_keeps_an_existing_file(s3, conditions):
    s3.conditions = conditions
    async with (await box_at(URL)).open(BALLOT) as files:
        assert [await files.create(CLAIM, data) for data in (b"1", b"2")] == [True, False]
    assert s3.files == {f"{BALLOT_FOLDER}/claim": b"1"}


async def test_opening_and_locating_make_no_request(s3):
    assert await (await box_at(URL)).is_local()
    assert not s3.requests


@pytest.mark.parametrize(
    ("refusal", "cause"),
    [
        ((503, "SlowDown"), wording("object_store.overloaded")),
        ((403, "Denied"), wording("object_store.access_denied")),
    ],
)
async def test_failed_write_is_not_repeated(s3, refusal, cause):
    s3.refusals["put"] = refusal
    async with (await box_at(URL)).open(BALLOT) as files:
        for write in (files.create, files.overwrite):
            with raises(cause):
                await write("ticket-1", VALID)
    assert s3.requests == {"put": 2}


async def test_refused_overwrite_is_no_win(s3):
    box = await issued(await box_at(URL))
    s3.files[f"{BALLOT_FOLDER}/claim"] = b"1\n"
    s3.refusals["put"] = (409, "BlobImmutableDueToPolicy")
    with raises(wording("object_store.overwrite_refused")):
        await claim_as(1, box)


async def test_winner_wins_again_in_a_full_bucket(s3):
    box = await issued(await box_at(URL))
    await claim_as(1, box)
    s3.refusals["put"] = (507, "QuotaExceeded")
    assert await claim_as(1, box) is BallotState.CLAIMED


@pytest.mark.long
async def test_checks_pass_where_an_object_takes_one_write_a_second(s3):
    box, s3.rewrite_seconds = await box_at(URL), 1.0
    for mark in (1, 2):
        async with box.open(BALLOT) as files:
            await write_mark(files, 1, [2], mark)
            assert await read_mark(files, 1) == mark
    s3.refusals["put"] = (429, "TooManyRequests")
    with raises(wording("object_store.overloaded")):
        await write_mark(files, 1, [2], 3)


async def test_interrupted_read_is_repeated(s3):
    s3.cut_requests = {("get", 1)}
    assert await claim_as(1, await issued(await box_at(URL))) is BallotState.CLAIMED
    assert s3.files[f"{BALLOT_FOLDER}/ticket-2"] == VOID


async def test_missing_bucket_is_not_a_missing_ticket(s3):
    s3.refusals["get"] = (404, "NoSuchBucket")
    with raises(wording("object_store.no_bucket")):
        await claim_as(1, await box_at(URL))


async def test_silent_server_times_out(s3, monkeypatch):
    monkeypatch.setattr(object_box, "TIMES", replace(object_box.TIMES, small=0.05))
    s3.silence = threading.Event()
    with raises(wording("object_store.timeout")):
        await claim_as(1, await box_at(URL))


async def test_claim_stays_while_a_ticket_cannot_be_deleted(s3):
    box = await issued(await box_at(URL))
    await claim_as(1, box)
    s3.undeletable[f"{BALLOT_FOLDER}/ticket-1"] = ("AccessDenied", "")
    with pytest.raises(DeleteRefused):
        await box.delete(BALLOT)
    assert f"{BALLOT_FOLDER}/claim" in s3.files


@pytest.mark.parametrize("scheme", object_box.CLOUDS)
@pytest.mark.parametrize(
    ("error", "is_pending", "seconds"), [(None, False, 0), (OSError, False, 0), (OSError, True, 5)]
)
async def test_cloud_gets_more_time_only_while_dns_is_slow(
    monkeypatch, scheme, error, is_pending, seconds
):
    resolver = Mock(find=AsyncMock(side_effect=error), is_pending=lambda _: is_pending)
    monkeypatch.setattr(object_box, "Resolver", lambda: resolver)
    monkeypatch.setattr(object_box, "endpoint_host", lambda *_: "")
    box = object_box.ObjectBallotBox(Mock(id=f"{scheme}://bucket"), "")
    assert await box.lookup_seconds() == seconds
