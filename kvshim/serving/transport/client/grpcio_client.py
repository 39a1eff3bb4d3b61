"""A client that reads all data of another server of etcd's API. Blocks the calling thread.

etcd sends a snapshot. kine and k8s-dqlite have none, so their current keys are read page by page at
one revision. All these keys begin with `/`: older versions list no others.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Self

import grpc
from google.protobuf.message import Message

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.types import KeyValue, LeaseID, Revision, prefix_end
from kvshim.config.url import is_local
from kvshim.pb.etcd import kv_pb2, rpc_pb2
from kvshim.serving.transport.client.connect_diagnosis import diagnose
from raft.paths import read_settings
from raft.system_cas import system_bundle

CALL_SECONDS_MAX: Final = 30.0
PAGE_KEYS: Final = 500
MESSAGE_BYTES_MAX: Final = 512 << 20
"""Ten times a page of Kubernetes' largest objects."""

_NEEDS_ROOT: Final = ("etcdserver: user name is empty", "etcdserver: permission denied")

KINE_KEYS: Final = b"/", b"0"
ETCD_KEYS: Final = b"\x00", b"\x00"


class SourceError(KvshimError):
    """The other server did not answer as it should; the message says how."""


class SourceTimedOut(SourceError):
    """A call's deadline has passed, here or in the server."""


class SourceNeedsRoot(SourceError):
    """The server has authentication enabled, and the user is missing or lacks permissions."""


class SnapshotUnsupported(Exception):
    """The server has no Maintenance.Snapshot."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """Files in PEM, and a user with a password."""

    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    user: str | None = None
    password: str = ""


class EtcdSource:
    """A connection to one server."""

    def __init__(self, url: str, channel: grpc.Channel) -> None:
        self._url = url
        self._channel = channel
        self._metadata: list[tuple[str, str]] = []

    @classmethod
    @contextmanager
    def connected(cls, url: str, credentials: Credentials) -> Iterator[Self]:
        """Connect to `http://`, `https://`, `unix://` and a path, or a bare host and port.

        Raises `SourceError`, also for everything that fails inside the context.
        """
        with open_channel(url, credentials) as channel:
            source = cls(url, channel)
            try:
                if credentials.user is not None:
                    source._log_in(credentials.user, credentials.password)
                yield source
            except grpc.RpcError as error:
                unreachable = error.code() is grpc.StatusCode.UNAVAILABLE
                what = "cannot be reached" if unreachable else "answered"
                reason = (
                    (unreachable and connect_failure(url, credentials))
                    or error.details()
                    or error.code()
                )
                error_class = _class_of(error)
                raise error_class(f"{url} {what}: {reason}") from None

    def get(self, key: bytes) -> rpc_pb2.RangeResponse:
        return self._call("KV/Range", rpc_pb2.RangeRequest(key=key), rpc_pb2.RangeResponse)

    def values(self, prefix: bytes) -> list[KeyValue]:
        """The keys that begin with a prefix."""
        return list(self.present_keys((prefix, prefix_end(prefix) or b"\x00"))[2])

    def txn(self, request: rpc_pb2.TxnRequest) -> rpc_pb2.TxnResponse:
        return self._call("KV/Txn", request, rpc_pb2.TxnResponse)

    def keys_after(self, revision: int, limit: int) -> list[bytes]:
        """Keys that were last written after this revision."""
        request = rpc_pb2.RangeRequest(
            key=b"\0", range_end=b"\0", limit=limit, keys_only=True, min_mod_revision=revision + 1
        )
        return [pair.key for pair in self._call("KV/Range", request, rpc_pb2.RangeResponse).kvs]

    def peer_urls(self) -> list[str]:
        """One URL of each member."""
        request = rpc_pb2.MemberListRequest()
        members = self._call("Cluster/MemberList", request, rpc_pb2.MemberListResponse).members
        return sorted(url for member in members for url in member.peerURLs[:1])

    def size_bytes(self) -> int:
        """The used part of its store. k8s-dqlite tells only the whole size."""
        status = self._call("Maintenance/Status", rpc_pb2.StatusRequest(), rpc_pb2.StatusResponse)
        return status.dbSizeInUse or status.dbSize

    def save_snapshot(self, path: Path) -> Iterator[tuple[int, int]]:
        """Write a snapshot to a file; yields the bytes received so far, and their expected total.

        The file ends with the server's SHA-256. Raises `SnapshotUnsupported` before anything is
        written.
        """
        method = self._channel.unary_stream(
            "/etcdserverpb.Maintenance/Snapshot",
            request_serializer=rpc_pb2.SnapshotRequest.SerializeToString,
            response_deserializer=rpc_pb2.SnapshotResponse.FromString,
        )
        pieces = method(rpc_pb2.SnapshotRequest(), metadata=self._metadata)
        received = 0
        try:
            piece = next(pieces)
        except grpc.RpcError as error:
            if _is_missing(error):
                raise SnapshotUnsupported from None
            raise
        with path.open("wb") as file:
            path.chmod(0o600)
            while piece is not None:
                file.write(piece.blob)
                received += len(piece.blob)
                yield received, received + piece.remaining_bytes
                piece = next(pieces, None)

    def catch_up(self) -> None:
        """Wait until the member has all acknowledged writes, if it can reach a majority."""
        with suppress(grpc.RpcError):
            self._newest_revision(KINE_KEYS)

    def _newest_revision(self, keys: tuple[bytes, bytes]) -> int:
        """The rows of this answer are unusable: from k8s-dqlite 1.1 to 1.3 they may be older."""
        request = rpc_pb2.RangeRequest(key=keys[0], range_end=keys[1], limit=1)
        return self._call("KV/Range", request, rpc_pb2.RangeResponse).header.revision

    def present_keys(
        self, keys: tuple[bytes, bytes] = KINE_KEYS, revision: int = 0, page_keys: int = PAGE_KEYS
    ) -> tuple[Revision, int, Iterator[KeyValue]]:
        """The revision (for 0, the newest), the number of keys at it, and the keys in order."""
        first, end = keys
        revision = revision or self._newest_revision(keys)
        request = rpc_pb2.RangeRequest(key=first, range_end=end, limit=page_keys, revision=revision)
        page = self._call("KV/Range", request, rpc_pb2.RangeResponse)
        return Revision(request.revision), page.count, self._pages(request, page)

    def _pages(
        self, request: rpc_pb2.RangeRequest, page: rpc_pb2.RangeResponse
    ) -> Iterator[KeyValue]:
        while True:
            yield from map(_key_value, page.kvs)
            if not page.kvs or not (page.more or page.count > len(page.kvs)):
                return
            request.key = page.kvs[-1].key + b"\x00"
            page = self._call("KV/Range", request, rpc_pb2.RangeResponse)

    def _log_in(self, user: str, password: str) -> None:
        request = rpc_pb2.AuthenticateRequest(name=user, password=password)
        answer = self._call("Auth/Authenticate", request, rpc_pb2.AuthenticateResponse)
        self._metadata = [("token", answer.token)]

    def _call[M: Message](self, method: str, request: Message, response: type[M]) -> M:
        call = self._channel.unary_unary(
            f"/etcdserverpb.{method}",
            request_serializer=lambda message: message.SerializeToString(),
            response_deserializer=response.FromString,
        )
        answer: M = call(request, timeout=CALL_SECONDS_MAX, metadata=self._metadata)
        return answer


def connect_failure(url: str, credentials: Credentials) -> str:
    """Why a server cannot be reached, found by a connection without gRPC; empty if that works."""
    scheme, address = _split_url(url, credentials)
    host, _, port = address.rstrip("/").rpartition(":")
    if scheme not in ("http", "https") or not port.isdecimal():
        return ""
    files = credentials
    return diagnose(
        host.strip("[]"),
        int(port),
        tls=scheme == "https",
        ca=files.ca_file,
        cert=files.cert_file,
        key=files.key_file,
    )


def _split_url(url: str, credentials: Credentials) -> tuple[str, str]:
    """Scheme and address; without a scheme, the presence of TLS files decides."""
    scheme, separator, address = url.partition("://")
    if separator:
        return scheme, address
    secure = credentials.ca_file is not None or credentials.cert_file is not None
    return "https" if secure else "http", url


def open_channel(url: str, credentials: Credentials) -> grpc.Channel:
    """Raises `SourceError` for an invalid endpoint, and for files that cannot be read."""
    scheme, address = _split_url(url, credentials)
    options: list[tuple[str, Any]] = [("grpc.max_receive_message_length", MESSAGE_BYTES_MAX)]
    if is_local(address):
        options.append(("grpc.enable_http_proxy", 0))  # no proxy reaches this machine
    if scheme in ("unix", "unixs"):
        address = f"unix:{address}"
        options.append(("grpc.default_authority", "localhost"))
    elif scheme not in ("http", "https"):
        raise SourceError(f"{url}: an endpoint must start with http://, https:// or unix://")
    if scheme in ("http", "unix"):
        return grpc.insecure_channel(address.rstrip("/"), options)
    return grpc.secure_channel(
        address.rstrip("/"),
        grpc.ssl_channel_credentials(
            _content(credentials.ca_file or _system_ca_file()),
            _content(credentials.key_file),
            _content(credentials.cert_file),
        ),
        options,
    )


def _system_ca_file() -> Path:
    if bundle := system_bundle():
        return Path(bundle)
    raise SourceError("this system has no CA bundle: pass --cacert")


def _content(path: Path | None) -> bytes | None:
    if path is None:
        return None
    with os_errors_as(SourceError, f"cannot read {path}"):
        return read_settings(path)


def _class_of(error: grpc.RpcError) -> type[SourceError]:
    """The class for a failed call. etcd's API tells these errors apart only by their texts."""
    details = error.details() or ""
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED or "deadline exceeded" in details.lower():
        return SourceTimedOut
    if any(text in details for text in _NEEDS_ROOT):
        return SourceNeedsRoot
    return SourceError


def _is_missing(error: grpc.RpcError) -> bool:
    """Whether the method is missing. kine answers with a plain error of Go without a code."""
    return error.code() is grpc.StatusCode.UNIMPLEMENTED or (
        error.code() is grpc.StatusCode.UNKNOWN and "not supported" in (error.details() or "")
    )


def _key_value(pair: kv_pb2.KeyValue) -> KeyValue:
    """Convert a pair. kine may send version 0: a key that was changed then gets version 2."""
    created = pair.create_revision if pair.create_revision > 0 else pair.mod_revision
    number = pair.version or (1 if created == pair.mod_revision else 2)
    return KeyValue(
        pair.key,
        pair.value,
        Revision(created),
        Revision(pair.mod_revision),
        number,
        LeaseID(pair.lease),
    )
