"""Sends to one line of --notify-file through Apprise. Runs in the child process `worker`.

A line may have several targets, such as chats, and a long message has several pieces. Each piece
that a target takes yields a receipt, with which a later attempt skips it.
"""

import hashlib
import logging
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import apprise
from apprise.utils.parse import parse_urls

from kvshim.notifications.named_server import refuse_cut_login, refuse_fallback, refuse_second_at

_PUBLIC_MODES: Final = ("cloud", "official", "t2bot")


class NotAccepted(Exception):
    """The text is Apprise's log, which may quote the URL."""


class Receipts:
    """The receipts of one line for one message."""

    def __init__(self, earlier: Iterable[str], on_new: Callable[[str], None]) -> None:
        self._known = set(earlier)
        self._on_new = on_new

    def has(self, *part: object) -> bool:
        """Whether this part has been delivered."""
        return _digest(part) in self._known

    def add(self, *part: object) -> None:
        """Record that this part has been delivered."""
        self._known.add(_digest(part))
        self._on_new(_digest(part))


class AppriseLine:
    """The services of one line; Apprise allows several URLs on it."""

    def __init__(self, line: str, receipts: Receipts) -> None:
        """Raises `ValueError` for an invalid URL, and `UnclearServer`."""
        asset = apprise.AppriseAsset(
            app_id="kvshim",
            app_desc="kvshim",
            image_url_mask="",
            image_url_logo="",
            http_redirects=False,
        )
        self._services = apprise.Apprise(asset=asset)
        if not re.match(r"\w+://", line):
            raise ValueError
        for url in parse_urls(line):  # type: ignore[no-untyped-call]
            service = apprise.Apprise.instantiate(url, asset=asset)
            if service is None:
                refuse_cut_login(url)  # for its advice
                raise ValueError
            _require_named_server(url, service)
            if "overflow=" not in url:  # a service would reject a long message at every attempt
                service.overflow_mode = apprise.OverflowMode.SPLIT
            _skip_delivered(url, service, receipts)
            self._services.add(service)
        logging.getLogger("apprise").setLevel(logging.DEBUG)

    def send(self, message: Mapping[str, str]) -> None:
        """Raises `NotAccepted` unless all targets have the message."""
        result = self._services.notify(
            message["body"], message["title"], message["kind"], "text", log_level=logging.DEBUG
        )
        if not result:
            logged = (entry.message for entry in result.logs())
            raise NotAccepted("\n".join(text for text in logged if "payload" not in text.lower()))


def _require_named_server(url: str, service: apprise.NotifyBase) -> None:
    forms: Iterable[str] = service.templates
    has_host = ["{host}" in form for form in forms]
    if not any(has_host):
        return  # it has one server, which the scheme names
    if not url.lower().startswith("rocket"):  # Apprise expects the / in Rocket.Chat's webhooks
        refuse_cut_login(url)
    refuse_second_at(url)
    mode = getattr(service, "mode", "")
    has_public_server = not all(has_host)
    if has_public_server and (mode in _PUBLIC_MODES or not service.host):
        refuse_fallback(url, mode)


def _skip_delivered(url: str, service: Any, receipts: Receipts) -> None:  # noqa: ANN401
    """A plugin asks `is_delivered` for each target, but Apprise forgets the answers at its exit."""
    send = service.send

    def send_piece(body: str, title: str = "", **options: object) -> bool:
        piece = (url, title, body)
        if receipts.has(piece):
            return True

        def part(key: object, per_message: bool = False) -> object:  # noqa: FBT001, FBT002
            return (url if per_message else piece, key)

        service.is_delivered = lambda *args, **named: receipts.has(part(*args, **named))
        service.mark_delivered = lambda *args, **named: receipts.add(part(*args, **named))
        try:
            is_sent = bool(send(body=body, title=title, **options))
        finally:
            del service.is_delivered, service.mark_delivered
        if is_sent:
            receipts.add(piece)
        return is_sent

    service.send = send_piece


def _digest(part: object) -> str:
    return hashlib.sha256(repr(part).encode()).hexdigest()
