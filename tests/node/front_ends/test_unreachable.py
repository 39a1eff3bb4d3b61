"""A front end whose writes cannot succeed is not ready, and says why."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.node.front_ends.conftest import FrontEnd, Start, is_written
from tests.node.front_ends.support import status
from tests.pglog.relay import Relay
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.postgres import Postgres
from tests.support.process import http_get
from tests.support.waiting import wait_until


def probe(end: FrontEnd, page: str = "/readyz") -> tuple[int, str]:
    return http_get(end.metrics_url + page, timeout_seconds=20)


@contextmanager
def firewall(port: int) -> Iterator[Relay]:
    """A relay on a thread of its own, which is closed by `close` and opened by `refuses`."""
    loop = asyncio.new_event_loop()
    relay = loop.run_until_complete(Relay(port).start())

    def close() -> None:
        relay.refuses = True
        loop.call_soon_threadsafe(relay.cut)

    relay.close = close
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield relay
    finally:
        asyncio.run_coroutine_threadsafe(relay.stop(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def test_idle_front_end_notices_a_firewall_in_front_of_the_writer(start: Start):
    (port,) = free_ports(1)
    with firewall(port) as wall:
        address = f"https://127.0.0.1:{wall.port}"
        writer = start(
            f"--listen-peer-urls=https://127.0.0.1:{port}",
            f"--initial-advertise-peer-urls={address}",
        )
        follower = start()
        wall.close()
        wait_until(lambda: probe(follower)[0] == 503, 30, follower.tail)

        named = wording("diagnosis.writer_unreachable", peer=f"{writer.name} at {address}")
        assert says(probe(follower)[1], named)
        assert (probe(follower, "/health")[0], probe(follower, "/livez")[0]) == (503, 200)
        assert "\netcd_server_has_leader 0\n" in follower.metrics()
        assert not is_written(follower, b"k", b"v")
        code, found = status(follower)
        assert (code, [cause["code"] for cause in found["causes"]]) == (3, ["writer-unreachable"])
        assert "PostgreSQL" not in json.dumps(found)
        assert says(follower.log.read_text(), named)
        wait_until(lambda: LogEvent.FRONT_END_UNREACHABLE in writer.log.read_text())
        assert probe(writer)[0] == 200

        wall.refuses = False
        wait_until(lambda: probe(follower)[0] == 200, 30, follower.tail)
        follower.client.put(b"k", b"v")


@pytest.mark.nightly(part="databases")
def test_hand_overs_leave_every_front_end_ready(start: Start):
    ends = [start(), start(), start()]
    answers, over = [], threading.Event()

    def ask() -> None:
        while not over.is_set():
            answers.extend(probe(end) for end in ends)

    asking = threading.Thread(target=ask)
    asking.start()
    try:
        for turn in range(6):
            request = pb.MoveLeaderRequest(targetID=ends[(turn + 1) % 3].id)
            ends[turn % 3].client.call(
                "etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse
            )
            enough = len(answers) + 30
            wait_until(lambda enough=enough: len(answers) > enough)
    finally:
        over.set()
        asking.join()
    assert [answer for answer in answers if answer[0] != 200] == []


@pytest.mark.nightly(part="databases")
def test_follower_names_the_writers_trouble_with_the_database(start: Start, postgres: Postgres):
    """The writer's heartbeats and the follower's reads still work."""
    postgres.sql("create role weak login in role pg_read_all_data, pg_write_all_data")
    follower = start()
    writer = start(database=postgres.url(user="weak"))
    request = pb.MoveLeaderRequest(targetID=writer.id)
    follower.client.call("etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse)
    postgres.sql(
        "grant insert, update, delete on kvshim.log, kvshim.front_ends to weak",
        "revoke pg_write_all_data from weak",
    )
    assert not is_written(writer, b"k", b"v")

    lacks = wording("pglog.rights_missing", rights="INSERT on kvshim.entries")
    refuses = wording("diagnosis.writer_refuses", name=writer.name, reason=f"…{lacks}")
    wait_until(lambda: says(probe(follower)[1], refuses), 30, follower.tail)
    assert probe(writer)[0] == 503
    assert says(follower.log.read_text(), refuses)
    postgres.sql("grant pg_write_all_data to weak")
    wait_until(lambda: probe(follower)[0] == probe(writer)[0] == 200, 30, follower.tail)
