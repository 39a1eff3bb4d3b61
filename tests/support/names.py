"""Host names for tests: a stand-in for this process's resolver, and a real name server."""

import socket
import struct
import threading
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

import pytest

from raft.transport.resolver import PEER_NAMES

_HEADER_BYTES = 12
_RECORD_TYPES = {4: 1, 6: 28}
"""A and AAAA, by the version of IP."""


class Names:
    """Replaces `getaddrinfo`. Lookups hang while `answers` is clear. Spaces separate addresses."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **hosts: str) -> None:
        self.hosts, self.is_down = hosts, False
        self.asked: list[str] = []
        self.answers = threading.Event()
        self.answers.set()
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self)
        monkeypatch.setattr(PEER_NAMES, "_names", {})  # the answers of earlier tests

    def __call__(self, host: str, port: int, flags: int = 0, **options: Any) -> Any:
        try:
            return self._real(host, port, flags=flags | socket.AI_NUMERICHOST, **options)
        except socket.gaierror:
            if flags & socket.AI_NUMERICHOST:
                raise
        self.asked.append(host)
        if not self.answers.wait(60) or self.is_down:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if host not in self.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [self._real(each, port, **options)[0] for each in self.hosts[host].split()]


class NameServer:
    """Answers from `records` (RFC 1035) until the process ends. For a private network namespace."""

    def __init__(self, host: str, records: dict[str, str]) -> None:
        self.host, self.records, self.is_silent = host, records, False
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((host, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            query, asker = self._socket.recvfrom(512)
            if not self.is_silent:
                with suppress(OSError):
                    self._socket.sendto(self._answer(query), asker)

    def _answer(self, query: bytes) -> bytes:
        labels, at = [], _HEADER_BYTES
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode().lower())
            at += 1 + length
        wanted, record = int.from_bytes(query[at + 1 : at + 3]), b""
        host = self.records.get(".".join(labels))
        if host and _RECORD_TYPES[ip_address(host).version] == wanted:
            packed = ip_address(host).packed
            record = struct.pack("!HHHIH", 0xC000 | _HEADER_BYTES, wanted, 1, 0, len(packed))
            record += packed
        flags = 0x8180 if host else 0x8183  # the latter is NXDOMAIN
        header = query[:2] + struct.pack("!5H", flags, 1, bool(record), 0, 0)
        return header + query[_HEADER_BYTES : at + 5] + record
