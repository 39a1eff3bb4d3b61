"""Empties a running server through the JSON gateway, which is faster than a new server."""

import json
from contextlib import suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Final
from urllib.parse import urlsplit

from kvshim.base.json_values import JsonObject

_SECONDS_MAX: Final = 5.0
_EVERY_KEY: Final = {"key": "AA==", "range_end": "AA=="}  # etcd's convention: from \0, to \0


class ClearError(Exception):
    """The server cannot be emptied: it is stopped, or requires TLS or a login."""


class _NotFoundError(ClearError):
    """The object of a call no longer exists."""


def clear(endpoint: str) -> None:
    """Delete all keys, leases, users and roles, and disarm alarms. Raises `ClearError`."""
    url = urlsplit(endpoint)
    if url.scheme != "http":
        raise ClearError("it requires TLS for clients")
    connection = HTTPConnection(url.hostname or "", url.port, timeout=_SECONDS_MAX)
    try:
        _clear(connection)
    except (OSError, HTTPException, ValueError) as error:
        raise ClearError(str(error)) from error
    finally:
        connection.close()


def _clear(connection: HTTPConnection) -> None:
    alarms = _call(connection, "maintenance/alarm", action="GET").get("alarms", ())
    for alarm in alarms:
        _call(connection, "maintenance/alarm", action="DEACTIVATE", **alarm)
    for lease in _call(connection, "lease/leases").get("leases", ()):
        with suppress(_NotFoundError):  # it has just expired
            _call(connection, "lease/revoke", ID=lease["ID"])
    for user in _call(connection, "auth/user/list").get("users", ()):
        _call(connection, "auth/user/delete", name=user)
    for role in _call(connection, "auth/role/list").get("roles", ()):
        _call(connection, "auth/role/delete", role=role)
    emptied = _call(connection, "kv/deleterange", **_EVERY_KEY)
    if alarms:  # old revisions count towards the quota
        revision = emptied["header"]["revision"]
        _call(connection, "kv/compaction", revision=revision, physical=True)


def _call(connection: HTTPConnection, method: str, **fields: object) -> JsonObject:
    connection.request("POST", f"/v3/{method}", json.dumps(fields))
    response = connection.getresponse()
    body = response.read()
    if response.status != HTTPStatus.OK:
        error = _NotFoundError if response.status == HTTPStatus.NOT_FOUND else ClearError
        raise error(f"{method}: {body.decode(errors='replace')}")
    answer: JsonObject = json.loads(body)
    return answer
