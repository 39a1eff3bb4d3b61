"""Calls a heartbeat URL, with the standard library alone. Runs in the child process `worker`."""

import base64
import re
import time
from http.client import HTTPMessage
from typing import IO, Final
from urllib.parse import quote, unquote, urlsplit
from urllib.request import HTTPRedirectHandler, Request, build_opener

from kvshim.notifications.named_server import refuse_cut_login

_CALL_SECONDS_MAX: Final = 10.0
_RETRY_SECONDS: Final = 1.0
_BODY_BYTES_MAX: Final = 1024

_NOT_RECORDED: Final = (
    (rb"OK \(not found\)", "the service does not know this check: copy its URL again"),
    (rb"OK \(rate limited\)", "the service gets too many calls: give each member its own check"),
    (rb'\{.*"ok"\s*:\s*false', "the service has no such active monitor: copy its URL again"),
    (rb"<!doctype html|<html", "the answer is a web page: use the check's ping or push URL"),
)
"""Answers with status 200: of healthchecks.io, of Uptime Kuma, and of a dashboard or a login."""


class HeartbeatUrl:
    """One line of --heartbeat-url-file."""

    def __init__(self, url: str) -> None:
        """Raises `ValueError` for an invalid URL, and `UnclearServer`."""
        refuse_cut_login(url)
        parts = urlsplit(url)
        has_server = parts.hostname and parts.port != 0
        if parts.scheme not in ("http", "https") or not has_server or " " in url:
            raise ValueError
        login, _, host = parts.netloc.rpartition("@")
        address = quote(parts._replace(netloc=host).geturl(), safe="%/:?#[]@!$&'()*+,;=")
        self._request = Request(address, headers={"User-Agent": "kvshim"})
        if login:
            encoded = base64.b64encode(unquote(login).encode()).decode()
            self._request.add_unredirected_header("Authorization", f"Basic {encoded}")

    def call(self) -> str:
        """Returns why the service did not record the call, if so. Raises urllib's errors."""
        try:
            body = self._get()
        except OSError:
            time.sleep(_RETRY_SECONDS)
            body = self._get()
        for pattern, reason in _NOT_RECORDED:
            if re.match(pattern, body.lstrip(), re.IGNORECASE | re.DOTALL):
                return reason
        return ""

    def _get(self) -> bytes:
        with build_opener(_SamePage).open(self._request, timeout=_CALL_SECONDS_MAX) as answer:
            return bytes(answer.read(_BODY_BYTES_MAX))


class _SamePage(HTTPRedirectHandler):
    """Follows a redirect only if it keeps the host and the path, as from HTTP to HTTPS."""

    def redirect_request(  # noqa: PLR0917
        self, req: Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> Request | None:
        old, new = urlsplit(req.full_url), urlsplit(newurl)
        is_same = old.hostname == new.hostname and old.path.rstrip("/") == new.path.rstrip("/")
        if is_same and new.scheme in (old.scheme, "https"):
            return super().redirect_request(req, fp, code, msg, headers, newurl)
        return None
