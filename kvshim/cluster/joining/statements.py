"""Reads and checks what a joining node says of itself. Pure; raises `KvshimError`."""

from typing import Final

from google.protobuf.message import DecodeError

from kvshim.base.errors import KvshimError
from kvshim.config.url import Url, parse_url
from kvshim.pb.kvshim.join_pb2 import JoinRequest, JoinStatement

REQUEST_BYTES_MAX: Final = 32 << 10
URLS_MAX: Final = 8
URL_CHARACTERS_MAX: Final = 512
NAME_CHARACTERS_MAX: Final = 128


def statement_of(request: JoinRequest) -> JoinStatement:
    """The statement, whose proof is not checked yet."""
    if len(request.statement) > REQUEST_BYTES_MAX:
        raise KvshimError("the request is too long")
    try:
        return JoinStatement.FromString(request.statement)
    except DecodeError:
        raise KvshimError("the request cannot be read") from None


def check_statement(statement: JoinStatement) -> None:
    """Refuse names and addresses that the cluster cannot list."""
    if max(len(statement.name), len(statement.failure_domain)) > NAME_CHARACTERS_MAX:
        raise KvshimError("the joining node's name is too long")
    for urls in (statement.peer_urls, statement.client_urls):
        if len(urls) > URLS_MAX or any(len(url) > URL_CHARACTERS_MAX for url in urls):
            raise KvshimError(
                f"a node can advertise at most {URLS_MAX} peer URLs and {URLS_MAX} client URLs,"
                f" of up to {URL_CHARACTERS_MAX} characters each"
            )
    for url in map(_url, statement.peer_urls):
        if not url.tls or url.is_unix or not url.host:
            raise KvshimError(
                f"{url} is not a valid peer URL: other members must be able to reach it over TLS"
            )
    for text in statement.client_urls:
        _url(text)


def _url(text: str) -> Url:
    try:
        return parse_url(text)
    except ValueError as error:
        raise KvshimError(str(error)) from None
