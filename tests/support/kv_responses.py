"""Decodes the responses of KV into messages. Their headers hold only the revision."""

from typing import Any

from kvshim.base.rpc import EncodedResponse
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.encoding import header_at
from kvshim.store.mvcc.ranges import RangeResult

TYPES = {
    "put": rpc_pb2.PutResponse,
    "delete_range": rpc_pb2.DeleteRangeResponse,
    "txn": rpc_pb2.TxnResponse,
}


def message_of(result: RangeResult) -> rpc_pb2.RangeResponse:
    """The message of a range's response."""
    pieces = (header_at(result.revision), *result.kvs, result.trailer())
    return rpc_pb2.RangeResponse.FromString(b"".join(pieces))


def answer_of(kind: str, response: Any) -> Any:
    """The response to a command of this kind as a message; messages and errors pass unchanged."""
    if not isinstance(response, EncodedResponse):
        return response
    data = header_at(response.revision) + b"".join(response.pieces)
    message = TYPES[kind].FromString(data)
    assert message.SerializeToString() == data  # as protobuf writes it
    return message
