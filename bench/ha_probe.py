"""Sends writes at a fixed rate, without waiting for earlier ones, to detect outages.

A closed loop would block on calls that were lost with a dead leader, and so measure its own
timeout. Each probed member has a thread that starts the calls; gRPC's threads record the responses.
"""

import itertools
import threading
import time
from collections.abc import Sequence

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.waiting import wait_until
from tests.system.cluster.member import CHANNEL_OPTIONS

PACE_SECONDS = 0.01
CALL_SECONDS = 5.0
JOIN_SECONDS_MAX = 10.0


class Probe:
    """Sends a put to each target every `pace_seconds`. A context manager."""

    def __init__(
        self,
        targets: Sequence[str],
        pace_seconds: float = PACE_SECONDS,
        call_seconds: float = CALL_SECONDS,
    ) -> None:
        self._pace_seconds, self._call_seconds = pace_seconds, call_seconds
        self._failures: list[float] = []
        self._answers: list[tuple[float, float]] = []
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(target,), daemon=True) for target in targets
        ]

    def __enter__(self) -> Probe:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(JOIN_SECONDS_MAX)

    def wait(self, count: int, since: float, seconds: float) -> None:
        """Wait for `count` responses to writes started after `since`. Raises AssertionError."""
        wait_until(lambda: self.answered(since) >= count, seconds, f"fewer than {count} writes")

    def answered(self, since: float) -> int:
        """Return the number of acknowledged writes that were started after `since`."""
        return sum(begin >= since for begin, _ in self._seen())

    def longest_gap(self, since: float, until: float) -> float:
        """Return the longest time without an acknowledged write in the interval, in seconds."""
        ends = sorted(end for _, end in self._seen() if since <= end <= until)
        return max(after - before for before, after in itertools.pairwise([since, *ends, until]))

    def first_answer(self, since: float) -> float:
        """Return the time of the first acknowledgement of a write started after `since`."""
        return min(end for begin, end in self._seen() if begin >= since)

    def acknowledged_share(self, since: float, until: float) -> float:
        """Return the share of successful writes among those that ended in the interval."""
        good = sum(since <= end <= until for _, end in self._seen())
        with self._lock:
            bad = sum(since <= end <= until for end in self._failures)
        return good / max(1, good + bad)

    def _seen(self) -> list[tuple[float, float]]:
        with self._lock:
            return list(self._answers)

    def _run(self, target: str) -> None:
        with grpc.insecure_channel(target, options=CHANNEL_OPTIONS) as channel:
            put = channel.unary_unary(
                "/etcdserverpb.KV/Put",
                request_serializer=pb.PutRequest.SerializeToString,
                response_deserializer=pb.PutResponse.FromString,
            )
            for number in itertools.count():
                if self._stop.wait(self._pace_seconds):
                    break
                request = pb.PutRequest(key=b"/probe/%d" % (number % 100), value=b"v")
                begin = time.monotonic()
                call = put.future(request, timeout=self._call_seconds)
                call.add_done_callback(lambda done, begin=begin: self._note(done, begin))

    def _note(self, call: grpc.Future, begin: float) -> None:
        with self._lock:
            if call.code() is grpc.StatusCode.OK:
                self._answers.append((begin, time.monotonic()))
            else:
                self._failures.append(time.monotonic())
