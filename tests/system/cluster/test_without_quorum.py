"""Without a quorum, streams that require a leader end, and reads may be stale if configured."""

import json
import queue
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc
import pytest

from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient, WatchStream
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.clients import HAS_LEADER, client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import run

ELECTION_SECONDS = 1.0
"""etcd's default election timeout, which streams use although members elect faster."""
REQUEST_SECONDS = 7.0
"""etcd's request timeout."""
SECONDS_MAX = 40.0
NO_LEADER = "etcdserver: no leader"


class KeepAlives:
    """A stream that renews a lease ten times a second, until either side ends it."""

    def __init__(self, etcd: EtcdClient, lease: int, metadata: tuple[tuple[str, str], ...]) -> None:
        self._stop = threading.Event()
        method = etcd.channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )
        self._call = method(self._requests(lease), metadata=metadata)
        self.answers: queue.SimpleQueue[int] = queue.SimpleQueue()
        self.error: grpc.RpcError | None = None
        self.ended_at = 0.0
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _requests(self, lease: int) -> Iterator[pb.LeaseKeepAliveRequest]:
        while not self._stop.is_set():
            yield pb.LeaseKeepAliveRequest(ID=lease)
            self._stop.wait(0.1)

    def _read(self) -> None:
        try:
            for answer in self._call:
                self.answers.put(answer.TTL)
        except grpc.RpcError as error:
            self.ended_at, self.error = time.monotonic(), error

    def close(self) -> None:
        self._stop.set()
        self._call.cancel()
        self._reader.join()


@contextmanager
def kept_alive(
    etcd: EtcdClient, lease: int, metadata: tuple[tuple[str, str], ...] = ()
) -> Iterator[KeepAlives]:
    stream = KeepAlives(etcd, lease, metadata)
    try:
        assert stream.answers.get(timeout=SECONDS_MAX) > 0
        yield stream
    finally:
        stream.close()


def error_of(stream: WatchStream) -> grpc.RpcError:
    with pytest.raises(grpc.RpcError) as error:
        stream.next(SECONDS_MAX)
    return error.value


def test_streams_that_require_a_leader_end_after_three_election_timeouts(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    followers = cluster.followers()
    with client(leader.target) as etcd:
        lease = etcd.grant(600).ID
        with (
            kept_alive(etcd, lease, HAS_LEADER) as strict,
            kept_alive(etcd, lease) as patient,
            etcd.watch_stream(HAS_LEADER) as watch,
            etcd.watch_stream() as patient_watch,
        ):
            watch.create(b"key")
            patient_watch.create(b"key")
            lost = time.monotonic()
            for member in followers:
                member.kill()
            error = error_of(watch)
            took = time.monotonic() - lost
            wait_until(lambda: strict.error, SECONDS_MAX, leader.tail)
            assert strict.error is not None
            for reason in (error, strict.error):
                assert reason.code() is grpc.StatusCode.UNAVAILABLE
                assert reason.details() == NO_LEADER
            assert took >= 3 * ELECTION_SECONDS
            assert strict.ended_at - lost >= 3 * ELECTION_SECONDS
            for open_one in (watch_anew, keep_alive_anew, get_anew):
                assert open_one(etcd, lease).details() == NO_LEADER
            # Other streams wait, and continue once there is a leader.
            assert patient.error is None or time.monotonic() - lost > 7
            for member in followers:
                cluster.restart(member)
            cluster.wait_leader()
            etcd.put(b"key", b"value")
            assert patient_watch.events(1)[0].kv.value == b"value"


def watch_anew(etcd: EtcdClient, _lease: int) -> grpc.RpcError:
    with etcd.watch_stream(HAS_LEADER) as stream:
        return error_of(stream)


def keep_alive_anew(etcd: EtcdClient, lease: int) -> grpc.RpcError:
    stream = KeepAlives(etcd, lease, HAS_LEADER)
    try:
        wait_until(lambda: stream.error, SECONDS_MAX, "the stream does not end")
    finally:
        stream.close()
    assert stream.error is not None
    return stream.error


def get_anew(etcd: EtcdClient, _lease: int) -> grpc.RpcError:
    request = pb.RangeRequest(key=b"key")
    with pytest.raises(grpc.RpcError) as error:
        etcd.call("etcdserverpb.KV/Range", request, pb.RangeResponse, metadata=HAS_LEADER)
    return error.value


def test_streams_that_require_a_leader_survive_a_failover(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    survivor = cluster.followers()[0]
    with client(survivor.target) as etcd:
        lease = etcd.grant(600).ID
        with kept_alive(etcd, lease, HAS_LEADER) as strict, etcd.watch_stream(HAS_LEADER) as watch:
            watch.create(b"key")
            leader.kill()
            cluster.wait_leader(other_than=leader)
            while not strict.answers.empty():
                strict.answers.get()
            wait_until(
                lambda: etcd.put(b"key", b"value").header.revision, SECONDS_MAX, survivor.tail
            )
            assert watch.next(SECONDS_MAX).events[0].kv.value == b"value"
            assert strict.answers.get(timeout=SECONDS_MAX) > 0
            assert strict.error is None


@pytest.mark.parametrize("flags", [(), ("--read-only-without-quorum=stale-reads",)])
def test_stale_reads_without_a_quorum_are_served_if_configured(
    form: FormCluster, flags: tuple[str, ...]
) -> None:
    cluster = form(3, *flags)
    leader = cluster.wait_leader()
    followers = cluster.followers()
    with client(leader.target) as etcd:
        for number in range(3):
            etcd.put(b"/list/%d" % number, b"value")
        for member in followers:
            member.kill()
        wait_until(lambda: status_without_leader(etcd), SECONDS_MAX, leader.tail)
        if flags:
            assert etcd.range(b"/list/1").kvs[0].value == b"value"
            assert etcd.list_prefix(b"/list/").count == 3
            assert LogEvent.STALE_READS in leader.log.read_text()
        else:
            with pytest.raises(grpc.RpcError) as unread:
                etcd.list_prefix(b"/list/")
            assert unread.value.details() == "etcdserver: request timed out"
        with pytest.raises(grpc.RpcError) as refused:
            etcd.put(b"/list/1", b"other")
        assert refused.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert refused.value.details() == "context deadline exceeded"
        assert leader.page("/readyz")[0] == 503
        status = ("status", "--data-dir", str(leader.data_dir))
        shown = json.loads(run(*status, "-o", "json", code=3).stdout)
        assert (shown["leader_id"], shown["quorum"]["voters_reached"]) == ("", 1)
        (warning,) = shown["quorum"]["warnings"]
        assert says(
            warning,
            wording(
                "diagnosis.no_quorum",
                reached=wording("diagnosis.voters_reached", reached=1, voters=3),
                majority=2,
            ),
        )
        assert says(run(*status, code=3).stdout, wording("status.no_leader"))
        for member in followers:
            cluster.restart(member)
        cluster.wait_leader()
        etcd.put(b"/list/3", b"value")
        assert etcd.list_prefix(b"/list/").count == 4
        if flags:
            assert LogEvent.STALE_READS_ENDED in leader.log.read_text()


def status_without_leader(etcd: EtcdClient) -> bool | None:
    return etcd.status().leader == 0 or None


@contextmanager
def within(seconds: float) -> Iterator[None]:
    began = time.monotonic()
    yield
    assert time.monotonic() - began < seconds


@pytest.mark.alone
def test_member_without_a_quorum_answers_in_time(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    with client(leader.target) as etcd, ThreadPoolExecutor() as pool:

        def write_fails() -> None:
            with within(REQUEST_SECONDS + 2), pytest.raises(grpc.RpcError):
                etcd.put(b"key", b"refused")

        lease = etcd.grant(600).ID
        for member in cluster.followers():
            member.kill()
        while_leading = pool.submit(write_fails)
        wait_until(lambda: status_without_leader(etcd), SECONDS_MAX, leader.tail)
        without_leader = pool.submit(write_fails)
        with within(5):
            AdminClient(leader.data_dir / SOCKET_NAME).call_json("status")
        while_leading.result()
        without_leader.result()
        for open_one in (watch_anew, keep_alive_anew, get_anew):
            with within(2):
                assert open_one(etcd, lease).details() == NO_LEADER


@pytest.mark.alone
def test_stale_reads_do_not_wait_for_a_quorum(form: FormCluster) -> None:
    cluster = form(3, "--read-only-without-quorum=stale-reads")
    leader = cluster.wait_leader()
    with client(leader.target) as etcd:
        etcd.put(b"key", b"value")
        for member in cluster.followers():
            member.kill()
        wait_until(lambda: status_without_leader(etcd), SECONDS_MAX, leader.tail)
        with within(2):
            assert etcd.range(b"key").count == etcd.list_prefix(b"k").count == 1
