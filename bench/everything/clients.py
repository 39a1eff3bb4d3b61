"""The same calls over gRPC and over JSON. A method is named by the end of its path: `KV/Range`."""

import http.client
import json
from abc import ABC, abstractmethod
from collections.abc import Generator, Iterable
from contextlib import closing
from itertools import batched
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from bench.everything.meter import SECONDS_MAX, RowMeter, WrongAnswer
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.serving.gateway.routes import METHODS
from tests.support.grpc_client import EtcdClient

Answer = Any
"""The message that the named method returns."""

BATCH = 100
_HTTP_PATHS = {method: path for path, method in reversed(METHODS.items())}


class ApiCaller(ABC):
    """Sends one request at a time, and reports its waits to the meter."""

    def __init__(self, target: str, meter: RowMeter) -> None:
        self._target, self._meter = target, meter

    def stream(self, name: str, **fields: object) -> Generator[Answer]:
        """The answers to one request with these fields. Closing the generator ends the call."""
        service, _, short = name.partition("/")
        method = pb.DESCRIPTOR.services_by_name[service].methods_by_name[short]
        request = message_factory.GetMessageClass(method.input_type)(**fields)
        with closing(self._exchange(f"/etcdserverpb.{name}", method, request)) as answers:
            for data in self._meter.awaited(answers):
                yield self._parse(data, method)

    def call(self, name: str, **fields: object) -> Answer:
        """The only answer to a request."""
        (answer,) = self.stream(name, **fields)
        return answer

    def write(self, operations: Iterable[dict[str, Any]]) -> int:
        """Send operations in transactions, and return the last revision."""
        answers = [
            self.call("KV/Txn", success=some) for some in batched(operations, BATCH, strict=False)
        ]
        return int(answers[-1].header.revision)

    @abstractmethod
    def close(self) -> None: ...

    @abstractmethod
    def _exchange(
        self, path: str, method: MethodDescriptor, request: Message
    ) -> Generator[bytes]: ...

    @abstractmethod
    def _parse(self, data: bytes, method: MethodDescriptor) -> Message: ...


class GrpcCaller(ApiCaller):
    def __init__(self, target: str, meter: RowMeter) -> None:
        super().__init__(target, meter)
        self._channel = EtcdClient(target).channel

    def close(self) -> None:
        self._channel.close()

    def _exchange(self, path: str, method: MethodDescriptor, request: Message) -> Generator[bytes]:
        data = request.SerializeToString()
        if not method.server_streaming:
            yield self._channel.unary_unary(path)(data, timeout=SECONDS_MAX)
            return
        answers = self._channel.unary_stream(path)(data, timeout=SECONDS_MAX)
        try:
            yield from answers
        finally:
            answers.cancel()

    def _parse(self, data: bytes, method: MethodDescriptor) -> Message:
        return message_factory.GetMessageClass(method.output_type).FromString(data)


class JsonCaller(ApiCaller):
    """Keeps a connection for the next call, unless a stream was left unfinished on it."""

    def __init__(self, target: str, meter: RowMeter) -> None:
        super().__init__(target, meter)
        self._idle: list[http.client.HTTPConnection] = []

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    def _exchange(self, path: str, method: MethodDescriptor, request: Message) -> Generator[bytes]:
        connection = (
            self._idle.pop()
            if self._idle
            else http.client.HTTPConnection(self._target, timeout=SECONDS_MAX)
        )
        try:
            body = json.dumps(json_format.MessageToDict(request)).encode()
            connection.request("POST", _HTTP_PATHS[path], body)
            with connection.getresponse() as response:
                if response.status != 200:
                    raise WrongAnswer(response.read().decode())
                yield from response if method.server_streaming else [response.read()]
        except BaseException:
            connection.close()
            raise
        self._idle.append(connection)

    def _parse(self, data: bytes, method: MethodDescriptor) -> Message:
        answer = json.loads(data)
        if "error" in answer:
            raise WrongAnswer(answer["error"])
        message = message_factory.GetMessageClass(method.output_type)()
        content = answer["result"] if method.server_streaming else answer
        return json_format.ParseDict(content, message, ignore_unknown_fields=True)
