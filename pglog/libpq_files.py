"""Checks that the files which libpq reads for a connection do not hang. Any thread.

psycopg holds the interpreter's lock while libpq reads the password file and the service file. On a
share that hangs, that would stop every thread. So a thread reads them first.
"""

import os
import threading
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from pglog.connection_string import setting, uses_service
from raft.hung_work import HungWork, hung_work
from raft.paths import is_file, read_settings

_TLS_FILES: Final = ("sslrootcert", "sslcert", "sslkey", "sslcrl")


def check_files(parameters: Mapping[str, str], seconds: float) -> None:
    """Raise `OSError` if a file does not respond in time. libpq reports all other problems."""
    for file in map(Path, _files(parameters, os.environ)):
        if not _responds(file, seconds):
            raise TimeoutError(f"{file} is not responding (check its disk or share)")


def _files(parameters: Mapping[str, str], environment: Mapping[str, str]) -> Iterator[str]:
    if uses_service(parameters, environment):
        yield environment.get("PGSERVICEFILE") or os.path.expanduser("~/.pg_service.conf")
    if not setting("password", parameters, environment):
        yield setting("passfile", parameters, environment) or os.path.expanduser("~/.pgpass")
    for name in _TLS_FILES:
        if (file := setting(name, parameters, environment)) not in ("", "system"):
            yield file


def _responds(file: Path, seconds: float) -> bool:
    hung = hung_work("libpq", file)
    if (abandon := hung.admit()) is None:
        return False
    thread = threading.Thread(target=_read, args=(file, hung), name="pglog-file", daemon=True)
    try:
        thread.start()
    except RuntimeError as error:  # the system has no more threads
        raise OSError(str(error)) from None
    thread.join(seconds)
    if thread.is_alive():
        abandon(thread.is_alive)
        return False
    return True


def _read(file: Path, hung: HungWork) -> None:
    with suppress(OSError):
        hung.follow_links()
        if is_file(file):  # a pipe can be read only once
            read_settings(file)
