"""Refuses a URL that would reach another server than its author meant. Pure."""

import re
from typing import Final
from urllib.parse import parse_qs, urlsplit

_PUBLIC_NAME: Final = re.compile(
    r"(.+\.)?(ntfy\.sh|fluxer\.app|revolt\.chat|stoat\.chat)|com\.lametric\.\w+", re.IGNORECASE
)
_QUERY_VALUE: Final = re.compile(r"[?&][^=&@]+=[^&]*")
_ENCODE: Final = "percent-encode the user name and the password (@ is %40, / is %2F)"


class UnclearServer(Exception):
    """The text says what to change, and does not quote the URL."""

    def __init__(self, advice: str = _ENCODE) -> None:
        super().__init__(f"its server is unclear: {advice}")


def refuse_cut_login(url: str) -> None:
    """A /, ? or # in a password ends the address early, so a part of the login becomes the host.

    A later @ shows that, unless it is in a parameter, begins a chat's name or follows a domain.
    """
    parts = urlsplit(url)
    rest = _QUERY_VALUE.sub("", url.partition(f"//{parts.netloc}")[2])
    has_stray_at = "@" in rest.replace("/@", "")
    is_plain_word = parts.hostname != "localhost" and not re.search("[.:]", parts.hostname or "")
    if has_stray_at and is_plain_word and ":" in parts.netloc:
        raise UnclearServer


def refuse_second_at(url: str) -> None:
    """Apprise takes what follows the first @ for the host."""
    if urlsplit(url).netloc.count("@") > 1:
        raise UnclearServer


def refuse_fallback(url: str, mode: str) -> None:
    """Apprise has chosen a service's public server, in this `mode`. The URL must ask for that.

    It does so by the server's name, by `mode=`, or by having a token where the host would be.
    """
    parts = urlsplit(url)
    query, host = parse_qs(parts.query.lower()), parts.netloc.rpartition("@")[2]
    is_web_address = parts.scheme in ("http", "https")  # Apprise knows those by their domains
    if is_web_address or _PUBLIC_NAME.fullmatch(host) or query.get("mode") == [mode]:
        return
    is_token = host != "localhost" and re.fullmatch(r"[^.:]+", host)
    # Any word is a valid topic, so a word before further topics may be a mistyped host.
    has_topics = parts.scheme.startswith("ntfy") and (parts.path.strip("/") or "to" in query)
    if has_topics or not is_token:
        raise UnclearServer(
            f"Apprise would use the service's public server. Check the host and the path, and"
            f" {_ENCODE}"
        )
