"""The header of every response: the cluster and member that answered, the revision and the term."""

from typing import Final

from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.encoding import varint
from kvshim.store.mvcc.store import Store
from raft.interface import ReplicatedLog

_REVISION_TAG: Final = b"\x18"
_TERM_TAG: Final = b"\x20"


class Headers:
    """Creates response headers. Event loop."""

    def __init__(self, cluster_id: int, member_id: int, store: Store, log: ReplicatedLog) -> None:
        self._cluster_id = cluster_id
        self._member_id = member_id
        self._store = store
        self._log = log
        self._server = rpc_pb2.ResponseHeader(
            cluster_id=cluster_id, member_id=member_id
        ).SerializeToString()
        self._encoded: tuple[tuple[int, int], bytes] = ((-1, -1), b"")

    def make(self, revision: int | None = None) -> rpc_pb2.ResponseHeader:
        """A header at `revision`, by default the store's present one."""
        return rpc_pb2.ResponseHeader(
            cluster_id=self._cluster_id,
            member_id=self._member_id,
            revision=self._store.revision if revision is None else revision,
            raft_term=self._log.status().term,
        )

    def fill(self, header: rpc_pb2.ResponseHeader) -> None:
        """Complete a header that apply created. A revision of 0 becomes the present one."""
        header.cluster_id = self._cluster_id
        header.member_id = self._member_id
        header.raft_term = self._log.status().term
        if header.revision == 0:
            header.revision = self._store.revision

    def encode(self, revision: int) -> bytes:
        """The encoded header at `revision`. Caches the last one."""
        key = (revision, self._log.status().term)
        if self._encoded[0] != key:
            term = _TERM_TAG + varint(key[1]) if key[1] else b""
            self._encoded = (key, self._server + _REVISION_TAG + varint(revision) + term)
        return self._encoded[1]

    def encode_present(self) -> bytes:
        """The encoded header at the store's present revision."""
        return self.encode(self._store.revision)
