"""With any fault between kvshim and an object store, a call ends in time with one sentence.

A relay between them closes connections at any byte, is silent or slow, or answers itself.
"""

import asyncio
import random
import re
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from conformance.backup.relay import ConnectionFault, Direction, Relay, http_answer, relay_to
from conformance.backup.stores import ObjectServer
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.object_clients import RequestTimes
from kvshim.backup.destination.object_store import PART_BYTES, ObjectStore
from tests.support.messages import says, wording

pytestmark = pytest.mark.timeout(1200)

PATIENT = RequestTimes(small=30.0, part=60.0)
HASTY = RequestTimes(small=1.5, part=3.0, connect=0.5)
"""Shorter limits, so that tests need not wait for the real ones."""

SPARE_SECONDS = 20.0
"""Enough for a busy machine."""

SECRET = re.compile(r"test-secret|test-id|Signature=|Eby8vd|sig=")
DEBUGGING = re.compile(
    r"Debug source|reqwest|hyper|Generic|Traceback|\n|http://127[\d.:]+/(?!devstoreaccount1 )"
)

SMALL = b"small " * 1000
LARGE = random.Random(7).randbytes(PART_BYTES * 2 + 77)

SetVariables = Callable[[Mapping[str, str]], None]


@dataclass(slots=True)
class Trial:
    """A place behind a relay, with a small file and perhaps a large one in it."""

    patient: ObjectStore
    hasty: ObjectStore
    relay: Relay
    directory: Path

    async def do(self, phase: str, place: ObjectStore | None = None) -> None:
        """One call. It fails, or the result is complete."""
        place = place or self.patient
        match phase:
            case "put":
                await place.put("c/new", SMALL)
            case "put_file":
                await place.put_file("c/new", self.directory / "large")
            case "get":
                assert await place.get("c/small") == SMALL
            case "get_file":
                target = self.directory / uuid.uuid4().hex
                await place.get_file("c/large", target, lambda *_: None)
                assert target.read_bytes() == LARGE
            case "files":
                assert "c/small" in [file.name for file in await place.files("c/")]
            case "folders":
                assert await place.folders() == ["c/"]
            case "delete":
                await place.delete(["c/new", "c/gone"])

    async def fail(self, phase: str) -> str:
        """The message of a call that must fail within its limits."""
        requests = {"put_file": 4 * HASTY.part, "get_file": HASTY.small + 3 * HASTY.part}
        seconds_max = requests.get(phase, 3 * HASTY.small) + SPARE_SECONDS
        started = time.monotonic()
        said = await error_message(self.do(phase, self.hasty))
        assert said
        assert time.monotonic() - started < seconds_max, said
        return said


PHASES = ("put", "put_file", "get", "get_file", "files", "folders", "delete")


@asynccontextmanager
async def trial(
    server: ObjectServer, set_variables: SetVariables, directory: Path, phase: str = ""
) -> AsyncIterator[Trial]:
    async with relay_to(server.port) as relay:
        set_variables(server.variables(relay.port))
        url = f"{server.url}/{uuid.uuid4()}"
        patient = await ObjectStore.open(url, PATIENT)
        await asyncio.to_thread((directory / "large").write_bytes, LARGE)
        await patient.put("c/small", SMALL)
        if phase == "get_file":
            await patient.put_file("c/large", directory / "large")
        yield Trial(patient, await ObjectStore.open(url, HASTY), relay, directory)


async def error_message(call: Awaitable[None]) -> str:
    """The message of a failing call, which must be one sentence; empty if it succeeds."""
    try:
        await call
    except DestinationError as error:
        said = str(error)
        assert not SECRET.search(said), said
        assert not DEBUGGING.search(said), said
        assert re.match(r"(s3|az|gs)://backups/\S+ [a-z]", said), said
        return said
    return ""


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize(
    "kind", ["moto", pytest.param("azurite", marks=pytest.mark.nightly(part="conformance"))]
)
async def test_object_store_call_survives_or_reports_a_cut_connection(
    kind: str,
    phase: str,
    server: Callable[[str], ObjectServer],
    set_variables: SetVariables,
    tmp_path: Path,
):
    chance = random.Random(f"{kind} {phase}")
    async with trial(server(kind), set_variables, tmp_path, phase) as tried:
        tried.relay.set_fault(ConnectionFault())
        await tried.do(phase)
        usual = dict(tried.relay.passed)
        for way in Direction:
            for cut_after in (0, 1, *(chance.randrange(usual[way]) for _ in range(3))):
                tried.relay.set_fault(ConnectionFault(cut_after=cut_after, way=way, connections=1))
                said = await error_message(tried.do(phase))
                mended = not said or (
                    phase == "put_file" and says(said, wording("object_store.connection_closed"))
                )
                assert mended, (way, cut_after, said)
        tried.relay.set_fault(ConnectionFault(cut_after=100))
        assert says(await tried.fail(phase), wording("object_store.connection_closed"))
        tried.relay.set_fault(ConnectionFault())
        await tried.do(phase)


LAST_REQUESTS = {
    "moto": b"</CompleteMultipartUpload>",
    "gofakes3": b"</CompleteMultipartUpload>",
    "azurite": b"comp=blocklist",
}


@pytest.mark.parametrize("kind", LAST_REQUESTS)
async def test_upload_survives_the_loss_of_its_last_answer(
    kind: str, server: Callable[[str], ObjectServer], set_variables: SetVariables, tmp_path: Path
):
    """The server has joined the parts, so a repeated request finds none."""
    async with trial(server(kind), set_variables, tmp_path) as tried:
        tried.relay.set_fault(ConnectionFault(cut_answer_to=LAST_REQUESTS[kind]))
        await tried.patient.put_file("c/large", tmp_path / "large")
        assert tried.relay.is_answer_cut
        await tried.do("get_file")


@pytest.mark.parametrize("phase", PHASES)
async def test_object_store_call_ends_in_time_with_a_silent_or_slow_server(
    phase: str, server: Callable[[str], ObjectServer], set_variables: SetVariables, tmp_path: Path
):
    async with trial(server("moto"), set_variables, tmp_path, phase) as tried:
        for trouble in (
            ConnectionFault(hang_after=0),
            ConnectionFault(hang_after=100, way=Direction.TO_CLIENT),
            ConnectionFault(bytes_per_second=100),
        ):
            tried.relay.set_fault(trouble)
            assert says(await tried.fail(phase), wording("object_store.timeout")), trouble
        tried.relay.set_fault(ConnectionFault())
        await tried.do(phase)


REFUSALS = (
    (
        http_answer("403 Forbidden", "SignatureDoesNotMatch"),
        wording(
            "object_store.credentials_refused",
            credentials=wording(
                "object_store.aws_variables", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"
            ),
        ),
    ),
    (http_answer("403 Forbidden", "AccessDenied"), wording("object_store.access_denied")),
    (
        http_answer("404 Not Found", "NoSuchBucket"),
        wording("object_store.no_bucket", bucket="bucket…"),
    ),
    (http_answer("404 Not Found", "NoSuchUpload"), wording("object_store.upload_parts_lost")),
    (http_answer("400 Bad Request", "InvalidBlockList"), wording("object_store.upload_parts_lost")),
    (
        http_answer("301 Moved", "PermanentRedirect"),
        wording("object_store.other_region", "AWS_REGION"),
    ),
    (
        http_answer("400 Bad Request", "AuthorizationHeaderMalformed"),
        wording("object_store.other_region", "AWS_REGION"),
    ),
    (http_answer("403 Forbidden", "RequestTimeTooSkewed"), wording("object_store.clock_skew")),
    (http_answer("507 Insufficient Storage", "XMinioStorageFull"), wording("object_store.full")),
    (http_answer("403 Forbidden", "QuotaExceeded"), wording("object_store.full")),
    (http_answer("503 Service Unavailable", "SlowDown"), wording("object_store.overloaded")),
    (http_answer("502 Bad Gateway"), wording("object_store.overloaded")),
    (http_answer("418 I'm a teapot"), wording("object_store.refused")),
    (b"SSH-2.0-OpenSSH_9.2\r\n", wording("object_store.not_an_object_store")),
)
REFUSED_DELETES = {
    wording("object_store.access_denied"): wording("object_store.delete_denied"),
    wording("object_store.refused"): wording("object_store.delete_refused"),
}


@pytest.mark.parametrize("phase", PHASES)
async def test_object_store_refusal_is_reported_with_advice(
    phase: str, server: Callable[[str], ObjectServer], set_variables: SetVariables, tmp_path: Path
):
    async with trial(server("moto"), set_variables, tmp_path) as tried:
        for answer, sentence in REFUSALS:
            tried.relay.set_fault(ConnectionFault(answer=answer))
            said = await tried.fail(phase)
            if phase == "delete":
                assert says(said, REFUSED_DELETES.get(sentence, sentence))
            else:
                assert says(said, sentence)


async def test_object_store_reports_a_missing_server(
    server: Callable[[str], ObjectServer], set_variables: SetVariables, tmp_path: Path
):
    async with trial(server("moto"), set_variables, tmp_path) as tried:
        pass
    for phase in PHASES:
        assert says(
            await tried.fail(phase),
            wording("object_store.connection_refused", endpoint="AWS_ENDPOINT_URL"),
        )


async def test_object_store_keeps_the_old_file_if_an_upload_is_cut(
    server: Callable[[str], ObjectServer], set_variables: SetVariables, tmp_path: Path
):
    async with trial(server("moto"), set_variables, tmp_path) as tried:
        await tried.patient.put("c/new", b"old")
        for cut_after in (1000, PART_BYTES // 2):
            tried.relay.set_fault(ConnectionFault(cut_after=cut_after))
            await tried.fail("put_file")
            tried.relay.set_fault(ConnectionFault())
            assert await tried.patient.get("c/new") == b"old"
