"""A small S3 server on loopback, with the peculiarities of real ones as options."""

import base64
import hashlib
import os
import re
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest

URL = "s3://bucket"
_PAGE_FILES = 1000
_COUNTING = threading.Lock()
_CHECKSUM = "x-amz-checksum-sha256"


@dataclass
class MockS3:
    """The bucket's files, its behaviour, and the number of requests of each kind."""

    files: dict[str, bytes] = field(default_factory=dict)
    requests: Counter[str] = field(default_factory=Counter)
    order: Callable[[list[str]], list[str]] = sorted
    offsets: str = "obeyed"
    """Or "ignored", or "of files": obeyed only if a file has that name."""
    cut_requests: set[tuple[str, int]] = field(default_factory=set)
    """Kinds and numbers of the requests whose answer breaks off."""
    refusals: dict[str, tuple[int, str] | tuple[int, str, str]] = field(default_factory=dict)
    """Status, code and perhaps message of the answer to all requests of a kind."""
    signer: str = ""
    """If set, the only KEY_ID/REGION that may sign a request."""
    rewrite_seconds: float = 0.0
    """A second write of a file within this time is refused, as by Cloudflare R2."""
    written_at: dict[str, float] = field(default_factory=dict)
    undeletable: dict[str, tuple[str, str]] = field(default_factory=dict)
    """Code and message by name."""
    checksums: str = "optional"
    """Or "required", as with Object Lock, or "refused"."""
    conditions: str = "obeyed"
    """Or "ignored", or "refused"."""
    ranges: str = "obeyed"
    """Or "ignored", "status 200", "no header" or "short"."""
    silence: threading.Event | None = None
    """No request is answered until this is set."""
    parts: dict[int, bytes] = field(default_factory=dict)
    listings: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    """The names of the listings that have further pages, by prefix and offset."""
    watch: Callable[[str, str, int], None] = lambda *_: None
    """Called with the kind, the name and the bytes of both bodies of each request."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def handle_request(self):
        self.s3: MockS3 = self.server.s3
        url = urlsplit(self.path)
        self.query = dict(parse_qsl(url.query, keep_blank_values=True))
        self.name = unquote(url.path).removeprefix("/bucket").lstrip("/")
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        kinds = {"list-type": "list", "delete": "bulk_delete", "uploads": "begin_upload"}
        self.kind = next((kinds[key] for key in self.query if key in kinds), self.command.lower())
        with _COUNTING:
            self.s3.requests[self.kind] += 1
        if self.s3.silence is not None:
            self.s3.silence.wait(60)
        if self.kind in self.s3.refusals:
            self.refuse(*self.s3.refusals[self.kind])
        elif self.s3.signer and (code := self.signature_error()):
            self.refuse(403, code)
        elif self.kind == "list" and self.name:
            self.refuse(404, "NoSuchBucket")
        elif self.kind == "put" and self.s3.rewrite_seconds and not self.admit_write():
            self.refuse(429, "TooManyRequests")
        else:
            getattr(self, f"on_{self.kind}")()

    do_GET = do_PUT = do_POST = do_HEAD = do_DELETE = handle_request

    def signature_error(self) -> str:
        key, _, region = re.search(r"Credential=(\S+)", self.headers["Authorization"])[1].split(
            "/"
        )[:3]
        if not self.s3.signer.startswith(f"{key}/"):
            return "InvalidAccessKeyId"
        return "" if self.s3.signer == f"{key}/{region}" else "AuthorizationHeaderMalformed"

    def admit_write(self) -> bool:
        now, last = time.monotonic(), self.s3.written_at.get(self.path)
        if is_admitted := last is None or now - last >= self.s3.rewrite_seconds:
            self.s3.written_at[self.path] = now
        return is_admitted

    def answer(self, status: int, body: bytes | str = b"", **headers: str):
        data = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        usual = {"Content_Length": len(data), "ETag": "1", "Last_Modified": self.date_time_string()}
        for name, value in (usual | headers).items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        if (self.kind, self.s3.requests[self.kind]) in self.s3.cut_requests:
            data, self.close_connection = data[: len(data) // 2], True
        data = b"" if self.command == "HEAD" else data
        self.s3.watch(self.kind, self.name, len(self.body) + len(data))
        self.wfile.write(data)

    def refuse(self, status: int, code: str, message: str = ""):
        self.answer(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>")

    def on_list(self):
        prefix, offset = self.query.get("prefix", ""), self.query.get("start-after", "")
        start = int(self.query.get("continuation-token", 0))
        end = start + _PAGE_FILES
        names = self.s3.listings[prefix, offset] if start else self.names_from(prefix, offset)
        rows = []
        if "delimiter" in self.query:
            inside = {name.removeprefix(prefix).partition("/")[:2] for name in names}
            names = sorted(prefix + name for name, slash in inside if not slash)
            rows += (
                f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"
                for name, slash in sorted(inside)
                if slash and not start
            )
        rows += (
            f"<Contents><Key>{name}</Key><Size>{len(data)}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for name in names[start:end]
            if (data := self.s3.files.get(name)) is not None
        )
        if end < len(names):
            self.s3.listings[prefix, offset] = names
            rows.append(f"<NextContinuationToken>{end}</NextContinuationToken>")
        self.answer(200, f"<ListBucketResult>{''.join(rows)}</ListBucketResult>")

    def names_from(self, prefix: str, offset: str) -> list[str]:
        names = self.s3.order([name for name in list(self.s3.files) if name.startswith(prefix)])
        if self.s3.offsets == "obeyed":
            return [name for name in names if name > offset]
        if self.s3.offsets == "of files" and offset in names:
            return names[names.index(offset) + 1 :]
        return names

    def on_bulk_delete(self):
        rows = []
        for name in re.findall("<Key>(.*?)</Key>", self.body.decode()):
            if name in self.s3.undeletable:
                cause = "<Code>{}</Code><Message>{}</Message>".format(*self.s3.undeletable[name])
                rows.append(f"<Error><Key>{name}</Key>{cause}</Error>")
            else:
                self.s3.files.pop(name, None)
                rows.append(f"<Deleted><Key>{name}</Key></Deleted>")
        self.answer(200, f"<DeleteResult>{''.join(rows)}</DeleteResult>")

    def on_delete(self):
        if self.name in self.s3.undeletable:
            return self.refuse(403, *self.s3.undeletable[self.name])
        self.s3.files.pop(self.name, None)
        return self.answer(204)

    def on_begin_upload(self):
        if self.s3.checksums == "refused" and "x-amz-checksum-algorithm" in self.headers:
            return self.refuse(501, "NotImplemented")
        self.s3.parts.clear()
        return self.answer(200, "<Result><UploadId>1</UploadId></Result>")

    def on_put(self):
        checksum = self.headers.get(_CHECKSUM)
        if self.s3.checksums == "required" and not checksum:
            kind = "Part" if "partNumber" in self.query else "Object"
            return self.refuse(
                400,
                "InvalidRequest",
                f"Content-MD5 OR x-amz-checksum- HTTP header is required for Put {kind} requests"
                " with Object Lock parameters",
            )
        if self.s3.checksums == "refused" and checksum:
            return self.refuse(501, "NotImplemented")
        if checksum and base64.b64decode(checksum) != hashlib.sha256(self.body).digest():
            return self.refuse(400, "BadDigest")
        if "If-None-Match" in self.headers and self.s3.conditions != "ignored":
            return self.put_if_absent()
        if "partNumber" in self.query:
            self.s3.parts[int(self.query["partNumber"])] = self.body
        else:
            self.s3.files[self.name] = self.body
        return self.answer(200, **({_CHECKSUM: checksum} if checksum else {}))

    def put_if_absent(self):
        if self.s3.conditions == "refused":
            return self.refuse(501, "NotImplemented")
        with _COUNTING:
            exists = self.name in self.s3.files
            self.s3.files.setdefault(self.name, self.body)
        return self.refuse(412, "PreconditionFailed") if exists else self.answer(200)

    def on_post(self):
        self.s3.files[self.name] = b"".join(part for _, part in sorted(self.s3.parts.items()))
        self.answer(200, "<Result><ETag>1</ETag></Result>")

    def on_get(self):
        if self.name not in self.s3.files:
            return self.refuse(404, "NoSuchKey")
        data = self.s3.files[self.name]
        wanted = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        if not wanted or self.s3.ranges == "ignored":
            return self.answer(200, data)
        first, last = int(wanted[1]), int(wanted[2] or len(data) - 1)
        if self.s3.ranges == "short":
            last = (first + last) // 2
        header = {"Content_Range": f"bytes {first}-{last}/{len(data)}"}
        status = 200 if self.s3.ranges == "status 200" else 206
        part = data[first : last + 1]
        return self.answer(status, part, **({} if self.s3.ranges == "no header" else header))

    on_head = on_get


class _Server(ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, *_):
        """Clients close connections whose answer they do not want."""


@contextmanager
def mock_s3(monkeypatch: pytest.MonkeyPatch, tls: ssl.SSLContext | None = None) -> Iterator[MockS3]:
    """Serve `URL` inside the block, and point the environment at it."""
    with _Server(("127.0.0.1", 0), _Handler) as server:
        server.s3 = MockS3()
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test-id")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test-secret")
        monkeypatch.setenv(
            "AWS_ENDPOINT_URL", f"http{'s' * bool(tls)}://127.0.0.1:{server.server_port}"
        )
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.s3
        finally:
            if server.s3.silence is not None:
                server.s3.silence.set()
            server.shutdown()
