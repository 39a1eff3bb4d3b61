"""Translates kine's PostgreSQL URL for libpq, so that both reach the same table. Pure."""

import re
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote_plus

from kvshim.base.errors import KvshimError
from kvshim.config.datastore_url import check_datastore_url

DEFAULT_DATABASE: Final = "kubernetes"

DRIVER_PARAMETERS: Final = (
    "binary_parameters",
    "default_query_exec_mode",
    "description_cache_capacity",
    "statement_cache_capacity",
)
"""Options of kine's Go drivers, which libpq refuses. They are common with a connection pooler."""

_URL: Final = re.compile(
    r"(?P<scheme>[^/]*/{0,2})(?:(?P<login>[^/?]*)@)?(?P<hosts>[^/?]*)/?(?P<database>[^?]*)"
    r"\??(?P<query>.*)",
    re.DOTALL,
)
"""Matches any text. In Go the last @ before the path ends the password; in libpq the first."""


@dataclass(frozen=True, slots=True)
class KineUrl:
    """A URL for libpq, and the `search_path` that it cannot carry; empty for the role's default."""

    for_libpq: str = field(repr=False)
    search_path: str


def parse_kine_url(url: str) -> KineUrl:
    """Raises `KvshimError`, whose message quotes no part of the URL."""
    parts = _URL.fullmatch(url)
    assert parts is not None
    login = f"{parts['login'].replace('@', '%40')}@" if parts["login"] else ""
    # kine, unlike libpq, folds the database's name to lower case.
    database = (parts["database"] or DEFAULT_DATABASE).lower()
    kept, search_path = [], ""
    for pair in filter(None, parts["query"].split("&")):
        name, _, value = pair.partition("=")
        if name == "search_path":
            search_path = unquote_plus(value)
        elif name not in DRIVER_PARAMETERS:
            kept.append(pair.replace("+", "%20"))
    for_libpq = f"{parts['scheme']}{login}{parts['hosts']}/{database}?{'&'.join(kept)}"
    try:
        check_datastore_url(for_libpq)
    except ValueError as error:
        raise KvshimError(f"invalid kine database URL: {error}") from None
    return KineUrl(for_libpq, search_path)
