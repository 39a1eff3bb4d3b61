"""A front end's process, its files, and its three clients: one puts, one reads, one probes.

Each client has a thread and sends no request twice. The rest runs on the test's thread.
"""

import itertools
import re
import shutil
import sqlite3
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.process import http_get
from tests.system.database_histories.model import Call, Request

PREFIX = b"key/"
LAST = b"last"
"""Every write also puts its key here, so this value names the content of a revision."""

CALL_SECONDS = 1.5
LIST_SECONDS = 15.0
PAUSE_SECONDS = 0.15
ACCEPT = re.compile(r"--datastore-accept-server=[\w/-]+")


class FrontEnd:
    def __init__(self, name: str, directory: Path, url: str, program: Sequence[str]) -> None:
        self.name = name
        self.node = Datastore(Kind.FRONT_END, directory, name=name, database=url, program=program)
        self.calls: list[Call] = []
        """The finished calls of this step."""
        self.may_exit = False
        """It was started when the database was of no use to it, and has not served since."""
        self.starts = 0
        self._advice_offset = 0
        self._numbers = itertools.count(1)
        self._paused = threading.Event()
        self._threads: list[threading.Thread] = []

    def spawn(self) -> None:
        self.starts += 1
        self.forget_advice()
        self.node.spawn(self.node.command())

    def wipe(self) -> None:
        self.node.kill()
        shutil.rmtree(self.node.data_dir, ignore_errors=True)

    def close(self) -> None:
        self.node.kill()
        self.pause_clients()
        self.join_clients()

    # -- clients

    def start_clients(self) -> None:
        self.calls = []
        self._paused.clear()
        sends = {Request.PUT: self._put, Request.READ: self._read, Request.PROBE: self._probe}
        self._threads = [
            threading.Thread(target=self._repeat, args=pair, daemon=True) for pair in sends.items()
        ]
        for thread in self._threads:
            thread.start()

    def pause_clients(self) -> None:
        self._paused.set()

    def join_clients(self) -> None:
        for thread in self._threads:
            thread.join()

    def latest(self, request: Request, since: float) -> Call | None:
        found = (call for call in self.calls[::-1] if call.request is request)
        return next((call for call in found if call.begin > since), None)

    def list_keys(self, *, serializable: bool = False) -> dict[bytes, int]:
        """Each key with its revision. Raises `grpc.RpcError`."""
        request = pb.RangeRequest(
            key=PREFIX, range_end=prefix_end(PREFIX), keys_only=True, serializable=serializable
        )
        with closing(EtcdClient(self.node.target)) as client:
            found = _call(client, "Range", request, LIST_SECONDS)
        return {kv.key: kv.mod_revision for kv in found.kvs}

    def writes(self) -> bool:
        with closing(EtcdClient(self.node.target)) as client:
            status = client.status()
        return status.leader == status.header.member_id

    def _repeat(self, request: Request, send: Callable[[EtcdClient, Call], None]) -> None:
        while not self._paused.is_set():
            with closing(EtcdClient(self.node.target)) as client:  # a new one has no backoff
                failed = False
                while not failed and not self._paused.wait(PAUSE_SECONDS):
                    call = Call(self.name, request, time.monotonic())
                    try:
                        send(client, call)
                    except grpc.RpcError as error:
                        call.error, failed = f"{error.code().name}: {error.details()}", True
                    except (OSError, HTTPException) as error:
                        call.error = repr(error)
                    call.end = time.monotonic()
                    self.calls.append(call)

    def _put(self, client: EtcdClient, call: Call) -> None:
        call.key = b"%s%s/%d;" % (PREFIX, self.name.encode(), next(self._numbers))
        puts = pb.PutRequest(key=call.key), pb.PutRequest(key=LAST, value=call.key)
        request = pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts])
        call.revision = _call(client, "Txn", request).header.revision

    def _read(self, client: EtcdClient, call: Call, *, serializable: bool = False) -> None:
        found = _call(client, "Range", pb.RangeRequest(key=LAST, serializable=serializable))
        call.key = found.kvs[0].value if found.kvs else b""
        call.revision = found.header.revision

    def _probe(self, client: EtcdClient, call: Call) -> None:
        status, body = http_get(f"{self.node.metrics_url}/readyz", CALL_SECONDS)
        if status == 200:
            self._read(client, call, serializable=True)
        else:
            call.error = body

    # -- files

    def copies(self) -> list[Path]:
        """The caches that it has set aside, oldest first."""
        found = self.node.data_dir.glob("set-aside/*.db")
        return sorted(found, key=lambda path: path.stat().st_mtime)

    def stored_keys(self) -> set[bytes]:
        """The keys in its cache and in the copies."""
        keys: set[bytes] = set()
        with suppress(grpc.RpcError):  # the file of a running front end may be in flux
            keys.update(self.list_keys(serializable=True))
        caches = [] if keys else self.node.data_dir.glob("kv-*.db")
        return keys.union(*map(_keys_in_file, [*caches, *self.copies()]))

    def has_committed(self, keys: frozenset[bytes]) -> bool:
        """Would its files have these keys after a crash?"""
        files = [*self.node.data_dir.glob("kv-*.db"), *self.copies()]
        with suppress(sqlite3.DatabaseError):  # copied during a checkpoint
            return not keys.difference(*map(_keys_in_file, files))
        return False

    def advised_flag(self) -> str | None:
        """The flag that its last refusal of a timeline names."""
        text = self.node.log.read_bytes()[self._advice_offset :].decode()
        return next(reversed(ACCEPT.findall(text)), None)

    def forget_advice(self) -> None:
        self._advice_offset = self.node.log.stat().st_size if self.node.log.exists() else 0


def _call(client: EtcdClient, method: str, request: Any, seconds: float = CALL_SECONDS) -> Any:
    response = getattr(pb, f"{method}Response")
    return client.call(f"etcdserverpb.KV/{method}", request, response, timeout=seconds)


def _keys_in_file(path: Path) -> set[bytes]:
    """Reads a copy, since opening a database changes its files."""
    with tempfile.TemporaryDirectory() as folder:
        for file in (path, path.with_name(f"{path.name}-wal")):
            with suppress(FileNotFoundError):
                shutil.copy(file, folder)
        with closing(sqlite3.connect(Path(folder) / path.name)) as database:
            return {key for (key,) in database.execute("select key from kv")}
