"""Builds libpq's connection string. By default the server's certificate is verified."""

import os
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from psycopg import ProgrammingError
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from pglog import url_file
from raft.interface import LogError
from raft.paths import is_file
from raft.reread import Reread
from raft.system_cas import system_bundle

LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")

_URL_FILE: Final = re.compile(rf"(.*)[?&]{url_file.PARAMETER}=([^&]*)")

TCP_SECONDS: Final = 5
"""The kernel closes a connection after this time without an acknowledgement."""


def parse(address: str) -> dict[str, str]:
    """Parse a URL or a connection string of libpq.

    Raises `LogError`, whose text never quotes the address, since it may contain a password.
    """
    own = {}
    if names_file := _URL_FILE.fullmatch(address):
        address, own = names_file[1], {url_file.PARAMETER: unquote(names_file[2])}
    try:
        found = conninfo_to_dict(address)
    except ProgrammingError, UnicodeError:
        raise LogError(
            "the address of the database cannot be read: expected"
            " postgresql://USER@HOST:PORT/DATABASE, with libpq parameters only"
        ) from None
    parameters = {name: str(value) for name, value in found.items() if value is not None}
    host, numeric = (setting(name, parameters, os.environ) for name in ("host", "hostaddr"))
    if numeric and not host and not uses_service(parameters, os.environ):
        parameters["host"] = numeric  # libpq verifies a certificate only against `host`
    return parameters | own


def with_defaults(
    parameters: Mapping[str, str], environment: Mapping[str, str] = os.environ
) -> str:
    """Return a connection string with defaults for options unset in the address and environment.

    A service file may set any option, so no TLS defaults are added if one is used.
    """
    chosen = {
        "fallback_application_name": "kvshim",
        "keepalives_idle": "2",
        "keepalives_interval": "1",
        "keepalives_count": "3",
        "tcp_user_timeout": str(TCP_SECONDS * 1_000),
        **parameters,
    }
    if file := chosen.pop(url_file.PARAMETER, ""):
        chosen |= _credentials(Path(file)).get()
    if "," in setting("host", chosen, environment):
        chosen.setdefault("target_session_attrs", "read-write")
    if not uses_service(chosen, environment):
        chosen |= _tls_defaults(chosen, environment)
    return make_conninfo(**chosen)


@cache
def _credentials(file: Path) -> Reread[dict[str, str]]:
    """While the file hangs, connections use what it said last."""
    return Reread([file], {}, lambda _: _current_credentials(file))


def _current_credentials(file: Path) -> dict[str, str]:
    """Read the current user and password from the file; empty while it is being replaced."""
    try:
        found = parse(url_file.read_url(file)) if is_file(file) else {}  # a pipe is read once
    except OSError, ValueError, LogError:
        return {}
    if "password" not in found:
        return {}
    return {name: found[name] for name in ("user", "password") if name in found}


def _tls_defaults(chosen: Mapping[str, str], environment: Mapping[str, str]) -> dict[str, str]:
    host, address, mode, roots = (
        setting(name, chosen, environment)
        for name in ("host", "hostaddr", "sslmode", "sslrootcert")
    )
    defaults = {}
    is_local = all(map(_is_local, f"{host},{address}".split(",")))
    if not mode and (roots == "system" or not is_local):
        mode = defaults["sslmode"] = "verify-full"
    if roots:
        wants_system_roots = roots == "system" and mode == "verify-full"
    else:
        wants_system_roots = mode.startswith("verify") and not _has_own_roots()
    # libpq's own value "system" would refer to a directory of psycopg's wheel.
    if wants_system_roots and (file := system_bundle()):
        defaults["sslrootcert"] = file
    return defaults


def uses_service(chosen: Mapping[str, str], environment: Mapping[str, str]) -> bool:
    return "service" in chosen or "PGSERVICE" in environment


def setting(name: str, chosen: Mapping[str, str], environment: Mapping[str, str]) -> str:
    """Return a parameter, falling back to its environment variable."""
    return chosen.get(name, environment.get(f"PG{name.upper()}", ""))


def _has_own_roots() -> bool:
    """Does libpq's default file exist? A container's user may have no home directory."""
    return os.path.exists(os.path.expanduser("~/.postgresql/root.crt"))


def _is_local(host: str) -> bool:
    return not host or host.startswith(("/", "@")) or host in LOCAL_HOSTS
