"""PostgreSQL is unreachable, or has lost writes: clients wait, and revisions never go back."""

import shutil
import subprocess
import time
from urllib.error import HTTPError
from urllib.request import urlopen

import grpc
import pytest

from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from tests.node.front_ends.conftest import FrontEnd, Start, is_written
from tests.support.messages import pattern, says, wording
from tests.support.postgres import Postgres
from tests.support.process import StartError
from tests.support.waiting import wait_until

NOTICED_SECONDS = 2.0
AWAY_SECONDS = 2.0


def readyz(end: FrontEnd) -> str:
    with pytest.raises(HTTPError) as caught:
        urlopen(f"{end.client_url}/readyz?verbose")
    return caught.value.read().decode()


@pytest.mark.alone
def test_database_outage_ends_no_watch_and_no_lease(start: Start, postgres: Postgres) -> None:
    ends = [start(), start()]
    one, two = (end.client for end in ends)
    lease = one.grant(2).ID
    one.put(b"leased", lease=lease)
    with two.watch_stream() as stream:
        stream.create(b"k")
        postgres.stop()
        time.sleep(NOTICED_SECONDS)
        assert says(readyz(ends[0]), wording("diagnosis.database_unusable"))
        began = time.monotonic()
        waiting = two.put_later(b"k", b"written meanwhile")
        assert one.range(b"leased", serializable=True).count == 1
        time.sleep(AWAY_SECONDS)
        postgres.start()
        waiting.result()
        assert stream.events(1)[0].kv.value == b"written meanwhile"
        assert time.monotonic() - began < AWAY_SECONDS + 3
    assert one.range(b"leased").count == 1
    wait_until(lambda: one.range(b"leased").count == 0)


def test_database_restore_raises_the_revisions(start: Start, postgres: Postgres) -> None:
    ends = [start(), start()]
    one, two = (end.client for end in ends)
    one.put(b"kept")
    postgres.stop()
    for copy in ("old", "older"):
        subprocess.run(["cp", "-a", "data", copy], check=True, cwd=postgres.directory)
    postgres.start()
    before = one.put(b"lost").header.revision
    with two.watch_stream() as stream:
        stream.create(b"k")
        assert two.range(b"lost").count == 1
        postgres.stop()
        shutil.rmtree(postgres.directory / "data")
        (postgres.directory / "old").rename(postgres.directory / "data")
        postgres.start()
        wait_until(lambda: is_written(ends[1], b"new", b""))
        ended = stream.next()
        assert ended.canceled
        assert ended.compact_revision
    assert two.revision() > before + REVISIONS_SKIPPED / 2
    for client in (one, two):
        found = client.range(b"\0", b"\0")
        assert [kv.key for kv in found.kvs] == [b"kept", b"new"]

    # The same backup again: it knows nothing of the first raise.
    raised = two.revision()
    postgres.stop()
    shutil.rmtree(postgres.directory / "data")
    (postgres.directory / "older").rename(postgres.directory / "data")
    postgres.start()
    wait_until(lambda: is_written(ends[1], b"newer", b""))
    assert raised < two.range(b"newer").kvs[0].mod_revision < raised + 3 * REVISIONS_SKIPPED


def test_front_end_without_a_database_ends_with_the_reason(
    start: Start, postgres: Postgres
) -> None:
    postgres.stop()
    with pytest.raises(StartError, match=pattern(wording("pglog.unusable"))):
        start()
    postgres.start()


def test_front_end_rebuilds_a_damaged_cache(start: Start) -> None:
    one = start()
    for number in range(200):
        one.client.put(b"%d" % number, b"x" * 1000)
    one.stop()
    path = one.directory / "data" / "kv-1.db"
    content = bytearray(path.read_bytes())
    content[20_000:60_000] = bytes(40_000)
    path.write_bytes(content)
    one.start()
    try:
        assert one.client.range(b"\0", b"\0").count == 200
    except grpc.RpcError:
        one.wait_exit(10)
        one.start()
        assert one.client.range(b"\0", b"\0").count == 200


def test_front_end_that_waits_for_the_database_can_be_stopped(
    start: Start, postgres: Postgres
) -> None:
    one = start()
    one.stop()
    postgres.stop()
    one.spawn(one.command())
    time.sleep(1.5)
    one.stop()
    postgres.start()
