"""The child process that sends one message or heartbeat to some URLs, all at once.

It reads a line of JSON: `urls`, `heartbeat`, `seconds`, and `message`, without which it only checks
the URLs. For each URL it prints `[position, failure]`; the failure is empty after a success. The
errors of libraries and servers may quote a URL, so they are only classified, and never passed on.
"""

from __future__ import annotations

import base64
import json
import logging
import os
import re
import signal
import ssl
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias
from urllib.parse import quote, unquote, urlsplit

_Send: TypeAlias = Callable[[Mapping[str, str]], str]

_HEARTBEAT_SECONDS_MAX: Final = 10.0
_RETRY_SECONDS: Final = 1.0

_REASONS: Final = (
    (r"(?:error=|HTTP Error )([1-5]\d\d)\b", "the server answered with HTTP status"),
    (r"CERTIFICATE_VERIFY_FAILED", "the TLS certificate cannot be verified"),
    (r"\[SSL|STARTTLS", "the TLS handshake failed"),
    (r"Errno -\d", "the host name cannot be resolved"),
    (r"Connection refused", "the connection was refused"),
    (r"unreachable|No route", "the network or the host is unreachable"),
    (r"timed out", "the server did not answer in time"),
    (r"\(([45]\d\d), b", "the mail server answered with code"),
)


def main() -> None:
    job = json.loads(sys.stdin.readline())
    signal.alarm(int(job["seconds"]) + 1)  # also ends the child of a node that was killed
    os.nice(5)
    _choose_authorities()
    for position, url in enumerate(job["urls"]):
        try:
            send = _heartbeat(url) if job["heartbeat"] else _service(url)
        except ValueError:
            kind = "an http:// or https:// URL" if job["heartbeat"] else "a valid Apprise URL"
            _report(position, f"it is not {kind}")
            continue
        if job["message"] is None:
            _report(position, "")
        else:
            threading.Thread(target=_send, args=(position, send, job["message"])).start()
    sys.stdin.read()  # Apprise cannot start its threads once the main thread has ended


def _choose_authorities() -> None:
    """Trust the system's CAs, which its operator maintains, or else those that Apprise brings."""
    files = [ssl.get_default_verify_paths().cafile, "/etc/ssl/certs/ca-certificates.crt"]
    if found := next((file for file in files if file and os.path.isfile(file)), None):
        os.environ.setdefault("REQUESTS_CA_BUNDLE", found)
        os.environ.setdefault("SSL_CERT_FILE", found)
        return
    with suppress(ImportError):
        import certifi

        os.environ.setdefault("SSL_CERT_FILE", certifi.where())


def _send(position: int, send: _Send, message: Mapping[str, str]) -> None:
    try:
        _report(position, send(message))
    except Exception as error:
        _report(position, _reason(str(error)))


def _report(position: int, failure: str) -> None:
    os.write(sys.stdout.fileno(), json.dumps([position, failure]).encode() + b"\n")


def _reason(error: str) -> str:
    for pattern, reason in _REASONS:
        if found := re.search(pattern, error):
            return " ".join((reason, *found.groups()))
    return "the service did not accept the request"


def _service(url: str) -> _Send:
    """Raises `ValueError` for an invalid URL."""
    import apprise

    asset = apprise.AppriseAsset(
        app_id="kvshim", app_desc="kvshim", image_url_mask="", image_url_logo=""
    )
    services = apprise.Apprise(asset=asset)
    if not re.match(r"\w+://", url) or not services.add(url):
        raise ValueError
    if "overflow=" not in url:  # a service would reject a long message at every attempt
        for service in services:
            service.overflow_mode = apprise.OverflowMode.SPLIT
    logging.getLogger("apprise").setLevel(logging.DEBUG)

    def send(message: Mapping[str, str]) -> str:
        result = services.notify(
            message["body"], message["title"], message["kind"], "text", log_level=logging.DEBUG
        )
        if result:
            return ""
        errors = (each.message for each in result.logs() if "payload" not in each.message.lower())
        return _reason("\n".join(errors))

    return send


def _heartbeat(url: str) -> _Send:
    """Raises `ValueError` for an invalid URL."""
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0 or " " in url:
        raise ValueError
    login, _, host = parts.netloc.rpartition("@")
    address = quote(parts._replace(netloc=host).geturl(), safe="%/:?#[]@!$&'()*+,;=")
    request = urllib.request.Request(address, headers={"User-Agent": "kvshim"})
    if login:
        encoded = base64.b64encode(unquote(login).encode()).decode()
        request.add_unredirected_header("Authorization", f"Basic {encoded}")
    call = partial(urllib.request.urlopen, request, timeout=_HEARTBEAT_SECONDS_MAX)

    def send(_message: Mapping[str, str]) -> str:
        try:
            call().close()
        except OSError:
            time.sleep(_RETRY_SECONDS)
            call().close()
        return ""

    return send


if __name__ == "__main__":
    main()
