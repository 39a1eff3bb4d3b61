"""HTTP requests and responses as values, and the table of handlers.

Texts and status codes are those of Go's `net/http`, which etcd answers with. Event loop only;
handlers are coroutines and must not block.
"""

import json
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from urllib.parse import parse_qs

from kvshim.logs import LogEvent, Logger
from kvshim.serving.transport.http_exchange import Exchange

TEXT = "text/plain; charset=utf-8"
JSON = "application/json"


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """`path` is as sent, without the query; `query` has every value of each name."""

    method: str
    path: str
    query: Mapping[str, tuple[str, ...]]
    accept_encoding: str = ""

    @classmethod
    def of(cls, method: str, target: str, accept_encoding: str = "") -> HttpRequest:
        """Split a request target; ValueError if the query has too many fields."""
        path, _, query = target.partition("?")
        fields = parse_qs(query, keep_blank_values=True, max_num_fields=QUERY_FIELDS_MAX)
        by_name = {name: tuple(values) for name, values in fields.items()}
        return cls(method, path, by_name, accept_encoding)

    @property
    def accepts_gzip(self) -> bool:
        """Does Accept-Encoding name gzip, with a weight above 0 (RFC 9110, 12.5.3)?"""
        for coding in self.accept_encoding.lower().split(","):
            name, _, weight = coding.partition(";")
            if name.strip() == "gzip":
                return weight.strip().rstrip("0.") != "q="
        return False

    def first(self, name: str) -> str:
        """The first value of a query field; empty without one."""
        return self.query.get(name, ("",))[0]


QUERY_FIELDS_MAX = 64


@dataclass(frozen=True, slots=True)
class HttpResponse:
    status: int
    content_type: str
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)


def ok_text(text: str) -> HttpResponse:
    return HttpResponse(200, TEXT, text.encode())


def ok_json(value: object) -> HttpResponse:
    """Without spaces, as Go encodes."""
    return HttpResponse(200, JSON, compact_json(value).encode())


def error_text(status: int, text: str, headers: Mapping[str, str] | None = None) -> HttpResponse:
    """Go's `http.Error`: the text, one newline, and no guessing of its type."""
    return HttpResponse(
        status,
        TEXT,
        f"{text}\n".encode(),
        {"X-Content-Type-Options": "nosniff", **(headers or {})},
    )


def compact_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


type Handler = Callable[[HttpRequest], Awaitable[HttpResponse]]
type Routes = Mapping[str, Handler]
"""Handlers by exact path."""


class Router:
    """Answers GET and HEAD of known paths, and all other requests with Go's errors."""

    def __init__(self, routes: Routes, log: Logger) -> None:
        self._routes = dict(routes)
        self._log = log

    async def respond(self, request: HttpRequest) -> HttpResponse:
        """Never raises, except for cancellation. The caller drops the body of a HEAD."""
        handler = self._routes.get(request.path)
        if handler is None:
            return error_text(404, "404 page not found")
        if request.method not in ("GET", "HEAD"):
            return error_text(405, "Method Not Allowed", {"Allow": "GET"})
        try:
            return await handler(request)
        except Exception as error:  # a bug in one page must not end the server
            self._log.error(LogEvent.HANDLER_FAILED, method=request.path, exc_info=error)
            return error_text(500, "Internal Server Error")


async def reply(exchange: Exchange, response: HttpResponse) -> None:
    """Send a whole response; a HEAD gets the length but no body."""
    headers = [
        ("Content-Type", response.content_type),
        ("Content-Length", str(len(response.body))),
        ("Date", http_date(time.time())),
        *response.headers.items(),
    ]
    await exchange.begin(response.status, headers)
    if response.body and exchange.request.method != "HEAD":
        await exchange.send(response.body)


def http_date(seconds: float) -> str:
    """A time in the form of RFC 9110, 5.6.7. Unlike `strftime`, `asctime` ignores the locale."""
    weekday, month, day, clock, year = time.asctime(time.gmtime(seconds)).split()
    return f"{weekday}, {day:0>2} {month} {year} {clock} GMT"
