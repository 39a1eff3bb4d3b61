"""The child process that sends one message or heartbeat to some URLs, all at once.

It reads a line of JSON: `urls`, `receipts`, `heartbeat`, `seconds`, and `message`, without which it
only checks the URLs. For each URL it prints `[position, "receipt", receipt]` as targets take the
message, and then `[position, failure]`; the failure is empty after a success. The errors of
libraries and servers may quote a URL, so they are only classified, and never passed on.
"""

import json
import os
import re
import signal
import ssl
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvshim.notifications.heartbeat import HeartbeatUrl
from kvshim.notifications.named_server import UnclearServer
from raft.system_cas import system_bundle, system_folder

type _Send = Callable[[], str | None]
"""Returns or raises the failure."""

_FORMS: Final = (
    ": its scheme must name the service, as in ntfys://HOST/TOPIC, gotifys://HOST/TOKEN or, for a "
    "webhook, jsons://HOST/PATH, each without the last s for a server without TLS"
)

_REASONS: Final = (
    (
        r"(?:error=|HTTP Error )30[12378]\b",
        "the server redirects the request: use the URL that it redirects to",
    ),
    (r"(?:error=|HTTP Error )([1-5]\d\d)\b", "the server answered with HTTP status"),
    (r"ntfy.*error=([45]\d\d)\d\d\b", "the server answered with HTTP status"),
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
    _allow_plain_private_cas()
    for position, url in enumerate(job["urls"]):
        try:
            send = _prepare(job, position, url)
        except UnclearServer as error:
            _report(position, str(error))
            continue
        except ValueError:
            kind = "an http:// or https:// URL" if job["heartbeat"] else "a valid Apprise URL"
            forms = "" if job["heartbeat"] else _FORMS
            _report(position, f"it is not {kind}{forms}")
            continue
        if job["message"] is None:
            _report(position, "")
        else:
            threading.Thread(target=_send, args=(position, send)).start()
    sys.stdin.read()  # Apprise cannot start its threads once the main thread has ended


def _choose_authorities() -> None:
    """Trust the system's CAs, which its operator maintains, or else those that Apprise brings."""
    os.environ["SSL_CERT_DIR"] = system_folder()
    if bundle := system_bundle():
        os.environ["SSL_CERT_FILE"] = bundle
        os.environ.setdefault("REQUESTS_CA_BUNDLE", bundle)
    with suppress(ImportError):
        import certifi

        if bundle:
            certifi.where = lambda: bundle  # some of Apprise's plugins ask only this
        os.environ.setdefault("SSL_CERT_FILE", certifi.where())


def _allow_plain_private_cas() -> None:
    """Verify certificates as curl and Go do: many private CAs lack the extensions of RFC 5280.

    `ssl` and urllib3 make each new context strict, and Apprise's plugins have no option against
    that. So no context of this process takes the flag.
    """
    flags = vars(ssl.SSLContext)["verify_flags"]

    def set_flags(context: ssl.SSLContext, value: int) -> None:
        flags.fset(context, value & ~ssl.VERIFY_X509_STRICT)

    ssl.SSLContext.verify_flags = flags.setter(set_flags)


def _prepare(job: Mapping[str, Any], position: int, url: str) -> _Send:
    if job["heartbeat"]:
        return HeartbeatUrl(url).call
    from kvshim.notifications.apprise_line import AppriseLine, Receipts

    earlier = job["receipts"].get(url, ())
    line = AppriseLine(url, Receipts(earlier, partial(_report, position, "receipt")))
    return partial(line.send, job["message"])


def _send(position: int, send: _Send) -> None:
    try:
        _report(position, send() or "")
    except Exception as error:
        _report(position, _reason(str(error)))


def _report(position: int, *words: str) -> None:
    os.write(sys.stdout.fileno(), json.dumps([position, *words]).encode() + b"\n")


def _reason(error: str) -> str:
    for pattern, reason in _REASONS:
        if found := re.search(pattern, error):
            return " ".join((reason, *found.groups()))
    return "the service did not accept the request"


if __name__ == "__main__":
    main()
