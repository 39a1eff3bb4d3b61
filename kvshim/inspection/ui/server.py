"""HTTP on a loopback port: the page's files for anyone, and its data for a session."""

import io
import json
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl

from kvshim.base.errors import KvshimError
from kvshim.base.json_values import JsonObject
from kvshim.base.text import printable
from kvshim.inspection.ui.access import Access, is_own_request
from kvshim.inspection.ui.parameters import BadParameter, Parameters
from kvshim.inspection.ui.worker import Abandoned, Worker

ADDRESS: Final = "127.0.0.1"
CONNECTIONS_MAX: Final = 32
HEAD_BYTES_MAX: Final = 32 * 1024
"""Room for the cookies that other programs on localhost have set."""
SOCKET_SECONDS = 10.0
"""For receiving a request, and again for sending its response."""

_STATIC: Final = Path(__file__).with_name("static")
_JSON: Final = "application/json"
_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_HEADERS: Final = {
    # Trusted Types makes the browser refuse innerHTML and the like, whatever a later script tries.
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self';"
    " img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none';"
    " frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",  # with no-referrer, a POST would have `Origin: null`
    "X-Content-Type-Options": "nosniff",
}


@dataclass(frozen=True, slots=True)
class UiSite:
    """What a server answers, by the name after /api/."""

    access: Access
    worker: Worker
    questions: Mapping[str, Callable[[Parameters], JsonObject]]
    """They read the store, and wait for the worker."""
    reports: Mapping[str, Callable[[], JsonObject]]
    """They run on the connection's thread, so a long question does not delay them."""


@contextmanager
def listening(site: UiSite, port: int) -> Iterator[int]:
    """Serve on a thread, and give the port; 0 takes a free one. Raises `KvshimError`."""
    try:
        server = _Server(site, port)
    except OSError as error:
        raise KvshimError(
            f"cannot listen on {ADDRESS}:{port} ({error.strerror or error}): pass another --port,"
            " or omit it for a free one"
        ) from None
    with server:
        threading.Thread(target=server.serve_forever, name="ui", daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 4 * CONNECTIONS_MAX

    def __init__(self, site: UiSite, port: int) -> None:
        self.site = site
        self.files = {
            f"/{path.name}": (_TYPES[path.suffix], path.read_bytes())
            for path in _STATIC.iterdir()
            if path.suffix in _TYPES
        }
        self.files["/"] = self.files.pop("/index.html")
        self._slots = threading.Semaphore(CONNECTIONS_MAX)
        super().__init__((ADDRESS, port), _Handler)

    def verify_request(self, request: object, client_address: object) -> bool:
        return self._slots.acquire(blocking=False)

    def finish_request(self, request: Any, client_address: Any) -> None:  # noqa: ANN401
        try:
            with suppress(OSError, Abandoned):  # the client has left
                super().finish_request(request, client_address)
        finally:
            self._slots.release()


class _Handler(BaseHTTPRequestHandler):
    """One request for each connection. No request has a body."""

    server: _Server

    def setup(self) -> None:
        super().setup()
        self.rfile.close()
        self.rfile = io.BytesIO()

    def handle(self) -> None:
        head = _read_head(self.connection)
        self.connection.settimeout(SOCKET_SECONDS)
        if head is None:
            self.request_version, self.requestline = "HTTP/1.0", ""
            self._refuse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, "the request is too long")
        else:
            self.rfile = io.BytesIO(head)
            self.handle_one_request()

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        site, name = self.server.site, path.removeprefix("/api/")
        if not self._check_origin():
            return
        if path in self.server.files:
            self._send(HTTPStatus.OK, *self.server.files[path])
        elif name not in site.questions and name not in site.reports:
            self._refuse(HTTPStatus.NOT_FOUND, "there is no such page")
        elif not site.access.admits(self._token()):
            self._refuse(HTTPStatus.UNAUTHORIZED, "open the last link that `kvshim ui` printed")
        elif name in site.reports:
            self._answer(site.reports[name])
        else:
            question = partial(site.questions[name], Parameters(dict(parse_qsl(query))))
            self._answer(site.worker.submit(question, self._is_connected).result)

    def do_POST(self) -> None:
        if not self._check_origin():
            return
        if self.path != "/api/session":
            self._refuse(HTTPStatus.METHOD_NOT_ALLOWED, "this page is read-only")
        elif (session := self.server.site.access.redeem(self._token())) is None:
            self._refuse(
                HTTPStatus.UNAUTHORIZED,
                "this link was already used, or is from an earlier run: open the last link that"
                " `kvshim ui` printed",
            )
        else:
            self._answer(lambda: {"session": session})

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
        self._refuse(HTTPStatus(code), HTTPStatus(code).phrase.lower())

    def version_string(self) -> str:
        return "kvshim"

    def log_message(self, format: str, *args: object) -> None:
        """Any local user could fill the terminal."""

    def _check_origin(self) -> bool:
        if is_own_request(self.headers.get("Host", ""), self.headers.get("Origin")):
            return True
        self._refuse(HTTPStatus.FORBIDDEN, f"open this page as {ADDRESS} or localhost")
        return False

    def _token(self) -> str:
        return self.headers.get("Authorization", "").removeprefix("Bearer ")

    def _is_connected(self) -> bool:
        try:
            self.connection.settimeout(0)
            return bool(self.connection.recv(1, socket.MSG_PEEK))
        except OSError as error:
            return isinstance(error, BlockingIOError)
        finally:
            self.connection.settimeout(SOCKET_SECONDS)

    def _answer(self, compute: Callable[[], JsonObject]) -> None:
        try:
            body = json.dumps(compute(), separators=(",", ":"))
        except Abandoned:
            raise
        except BadParameter as error:
            self._refuse(HTTPStatus.BAD_REQUEST, str(error))
        except KvshimError as error:
            self._refuse(HTTPStatus.CONFLICT, str(error))
        except Exception as error:
            text = f"unexpected error, please report it: {type(error).__name__}: {error}"
            self._refuse(HTTPStatus.INTERNAL_SERVER_ERROR, text)
        else:
            self._send(HTTPStatus.OK, _JSON, body.encode())

    def _refuse(self, status: HTTPStatus, reason: str) -> None:
        self._send(status, _JSON, json.dumps({"error": printable(reason)}).encode())

    def _send(self, status: HTTPStatus, content_type: str, body: bytes) -> None:
        self.send_response(status)
        own = {"Content-Type": content_type, "Content-Length": str(len(body))}
        for name, value in (own | _HEADERS).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def _read_head(connection: socket.socket) -> bytes | None:
    """A request's line and headers; None if they are too long. Raises `OSError`."""
    head, until = b"", time.monotonic() + SOCKET_SECONDS
    while b"\r\n\r\n" not in head:
        if len(head) >= HEAD_BYTES_MAX:
            return None
        connection.settimeout(max(until - time.monotonic(), 0))
        if not (received := connection.recv(HEAD_BYTES_MAX - len(head))):
            raise ConnectionResetError
        head += received
    return head
