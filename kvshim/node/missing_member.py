"""Asks the machine of an unreachable member whether it has begun another cluster.

Such a node has lost its certificates, so nothing here is authenticated. The question goes to its
client port, if that has no TLS. Event loop.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final, Self
from urllib.parse import urlencode

from kvshim.config.url import Url, parse_url
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.serving.http.routes import HttpRequest
from raft.transport.resolver import Resolver, connect

PATH: Final = "/kvshim/missing-member"
YES: Final = HTTPStatus.CONFLICT

MESSAGE_BYTES_MAX: Final = 1024
ANSWER_SECONDS: Final = 2.0


@dataclass(frozen=True, slots=True)
class MemberQuestion:
    """Has the node `name`, which the asker's `cluster` lists, begun another cluster?"""

    cluster: str
    name: str
    has_leader: bool = False
    notifies: bool = False
    """The asker sends notifications."""

    @property
    def target(self) -> str:
        """The path and query of an HTTP request."""
        flags = {"leader": int(self.has_leader), "notifies": int(self.notifies)}
        return f"{PATH}?{urlencode({'cluster': self.cluster, 'name': self.name, **flags})}"

    @classmethod
    def of(cls, request: HttpRequest) -> Self:
        return cls(
            request.first("cluster"),
            request.first("name"),
            has_leader=request.first("leader") == "1",
            notifies=request.first("notifies") == "1",
        )


async def ask(resolver: Resolver, member: Member, question: MemberQuestion) -> bool:
    """Does a node at the member's client address answer yes?"""
    loop = asyncio.get_running_loop()
    with suppress(OSError, ValueError):
        if (url := plain_client_url(member)) is not None:
            request = f"GET {question.target} HTTP/1.1\r\nHost: {url.address}\r\n\r\n"
            async with asyncio.timeout(ANSWER_SECONDS):
                with await connect(resolver, url.host, url.port, ANSWER_SECONDS) as sock:
                    await loop.sock_sendall(sock, request.encode())
                    answer = await loop.sock_recv(sock, MESSAGE_BYTES_MAX)
                    return answer.startswith(b"HTTP/1.1 %d " % YES)
    return False


def plain_client_url(member: Member) -> Url | None:
    """Where this machine reaches the member's client port without TLS. Raises `ValueError`."""
    is_here = all(parse_url(url).is_local for url in member.peer_urls)
    for url in map(parse_url, member.client_urls):
        if not url.tls and not url.is_unix and (is_here or not url.is_local):
            return url
    return None
