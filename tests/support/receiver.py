"""A server on loopback that receives notifications and heartbeats."""

import base64
import json
import threading
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self

from tests.support.waiting import wait_until

SECRET = "s3cr3t-t0ken"
"""Part of each URL. It must appear in no log, status, error or message."""


@dataclass(frozen=True)
class Received:
    title: str
    body: str

    @property
    def event(self) -> str:
        """problem, reminder, resolved, repaired or test."""
        return self.title.partition(":")[0].removeprefix("kvshim ")


class Receiver(ThreadingHTTPServer):
    """Takes the JSON of a webhook or of ntfy, and a heartbeat's GET, inside a `with` block."""

    def __init__(self, directory: Path, host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), _Handler)
        self.messages: list[Received] = []
        self.heartbeats = 0
        self.status = 200
        """With any other, requests only count as `refused`."""
        self.refused = 0
        self.body: bytes | None = None
        self.redirects: dict[str, tuple[int, str]] = {}
        """The status and the new location, by path."""
        self.logins: list[str] = []
        self.topics: list[str] = []
        self.refused_topics: set[str] = set()
        self.address = f"{host}:{self.server_port}"
        self.url = f"json://{self.address}/{SECRET}?rto=60"
        directory.mkdir(parents=True, exist_ok=True)
        self.notify_file = directory / "notify.urls"
        self.notify_file.write_text(f"{self.url}\n")
        self.heartbeat_file = directory / "heartbeat.url"
        self.heartbeat_file.write_text(f"http://{self.address}/{SECRET}\n")

    def flags(self, delay: str = "2s") -> list[str]:
        """The flags of a node that sends its messages here."""
        return [f"--notify-file={self.notify_file}", f"--notify-delay={delay}"]

    def of(self, event: str, text: str = "") -> list[Received]:
        """The messages of one event whose body contains `text`."""
        return [each for each in self.messages if each.event == event and text in each.body]

    def repairs(self) -> list[Received]:
        """The messages about a repair, alone or as the end of a problem."""
        return [*self.of("repaired"), *self.of("resolved", "\nRepaired: ")]

    def wait(self, event: str, text: str = "", seconds: float = 60) -> Received:
        """Wait for such a message, and return the first."""
        return wait_until(lambda: self.of(event, text), seconds, lambda: str(self.messages))[0]

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def handle(self) -> None:
        with suppress(ConnectionError, ValueError):  # the sender was killed
            super().handle()

    def do_GET(self) -> None:
        status = self._status()
        self.server.heartbeats += status == 200
        self._answer(status)

    def do_POST(self) -> None:
        sent = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        topic = sent.get("topic", "")
        status = 403 if topic in self.server.refused_topics else self._status()
        if status == 200:
            self.server.topics.append(topic)
            self.server.messages.append(Received(sent["title"], sent["message"]))
        self._answer(status)

    def _status(self) -> int:
        redirect = self.server.redirects.get(self.path)
        return redirect[0] if redirect else self.server.status

    def _answer(self, status: int) -> None:
        if login := self.headers.get("Authorization"):
            self.server.logins.append(base64.b64decode(login.removeprefix("Basic ")).decode())
        self.server.refused += status != 200
        self.send_response(status, self.path)  # as servers do that quote the URL in an error
        if redirect := self.server.redirects.get(self.path):
            self.send_header("Location", redirect[1])
        self.end_headers()
        body = self.server.body
        self.wfile.write(json.dumps({"error": self.path}).encode() if body is None else body)

    def log_message(self, *_: object) -> None:
        pass
