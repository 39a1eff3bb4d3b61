"""The ways from front ends to the primary: a list of hosts, a TCP proxy, or PgBouncer."""

import asyncio
import os
import shutil
import signal
import threading
from collections.abc import Coroutine, Sequence
from pathlib import Path
from typing import Any

import psycopg

from tests.pglog.relay import Relay
from tests.support.ports import free_ports
from tests.support.process import Server, accepts
from tests.support.waiting import wait_until
from tests.system.database_histories.model import Route

PGBOUNCER = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")
NAME = "kvshim"
"""Of the role and of its database."""


def _url(*ports: int) -> str:
    return f"postgresql://{NAME}@{','.join(f'127.0.0.1:{port}' for port in ports)}/{NAME}"


class Hosts:
    """The URL lists every port that a server may have."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.url = _url(*ports)

    def lead_to(self, port: int) -> None:
        """Send new connections, or new transactions, to this running server."""

    def cut(self) -> None:
        """Close the connections that still lead to another server."""

    def close(self) -> None:
        pass


class Proxy(Hosts):
    """Like a name in DNS: open connections stay with their server."""

    def __init__(self, port: int) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._relay = self._run(Relay(port).start())
        super().__init__([self._relay.port])

    def lead_to(self, port: int) -> None:
        self._relay.server_port = port

    def cut(self) -> None:
        async def cut() -> None:
            self._relay.cut()

        self._run(cut())

    def close(self) -> None:
        self._run(self._relay.stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(30)


class PgBouncer(Hosts):
    """In transaction mode: the server changes under open connections."""

    def __init__(self, port: int, directory: Path) -> None:
        self._port = free_ports(1)[0]
        super().__init__([self._port])
        self._settings = directory / "pgbouncer.ini"
        self._write_settings(port)
        self._server = Server(directory / "pgbouncer.log")
        user = ["-u", "nobody"] if os.getuid() == 0 else []
        self._server.spawn([PGBOUNCER, *user, self._settings])
        self._server.wait_started(lambda: accepts(self._port))

    def lead_to(self, port: int) -> None:
        self._write_settings(port)
        self._server.send_signal(signal.SIGHUP)
        wait_until(lambda: self._target() == port, 30, self._server.tail)

    def close(self) -> None:
        self._server.kill()

    def _target(self) -> int:
        console = f"postgresql://{NAME}@127.0.0.1:{self._port}/pgbouncer"
        with psycopg.connect(console, autocommit=True) as connection:
            rows = connection.execute("show databases").fetchall()
        return next(row[2] for row in rows if row[0] == NAME)

    def _write_settings(self, port: int) -> None:
        users = self._settings.with_name("users")
        users.write_text(f'"{NAME}" ""\n')
        self._settings.write_text(
            f"[databases]\n{NAME} = host=127.0.0.1 port={port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self._port}\nunix_socket_dir =\n"
            f"auth_type = trust\nauth_file = {users}\nstats_users = {NAME}\n"
            "pool_mode = transaction\ndefault_pool_size = 40\nserver_login_retry = 1\n"
            "log_connections = 0\nlog_disconnections = 0\n"
        )


def open_route(route: Route, ports: Sequence[int], primary_port: int, directory: Path) -> Hosts:
    """`directory` must be readable for all users."""
    match route:
        case Route.HOSTS:
            return Hosts(ports)
        case Route.PROXY:
            return Proxy(primary_port)
        case Route.PGBOUNCER:
            return PgBouncer(primary_port, directory)
