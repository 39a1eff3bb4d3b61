"""The node's side of the admin socket, whose protocol `operator.admin_socket` has. Event loop."""

import asyncio
import errno
import json
import os
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.admin.calls import STATUS, AdminHandler
from kvshim.advice.detection import is_kubeadm_pod
from kvshim.base.advice import lines
from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError, RequestError, StorageError
from kvshim.base.json_values import JsonObject, from_json, to_json
from kvshim.base.shortage import is_shortage
from kvshim.cluster.operator.abstract_socket import ADDRESS_NAME, AbstractSocket
from kvshim.cluster.operator.admin_socket import json_line, reachable
from kvshim.logs import LogEvent, Logger

REQUEST_BYTES_MAX: Final = 64 << 10
CONNECTIONS_MAX: Final = 16
IDLE_TIMEOUT_SECONDS: Final = 30.0


def _unknown_call() -> str:
    return "the running version of kvshim does not support this command"


class AdminServer:
    """Listens on `path` and answers each call by the handler of its name."""

    def __init__(
        self,
        path: Path,
        handlers: Iterable[AdminHandler],
        log: Logger,
        refusal: Callable[[], str | KvshimError] = _unknown_call,
        *,
        refusal_code: str = "",
    ) -> None:
        """`refusal` is the error of a call without a handler. Of two handlers, the last wins."""
        self._path = path
        self._handlers = {handler.call.name: handler for handler in handlers}
        self._refusal = refusal
        self._refusal_code = refusal_code
        self._log = log
        self._server: asyncio.Server | None = None
        self._abstract: AbstractSocket | None = None
        self._is_read_only = False
        self._connections: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        """Listen on the path, replacing any socket left by a crashed node.

        The caller holds the lock of the data directory, so no other node uses that socket. If no
        socket can be made at all, that is logged: clients are served without one.
        """
        binds = [self._bind_file, self._bind_abstract]
        if is_kubeadm_pod():
            # From 1.38, an upgrade opens every file of the directory to copy it, and fails on a
            # socket. The pod has the host's network, so commands on the host still reach it.
            binds.reverse()
        self._is_read_only = False
        await self._listen(binds)

    async def start_read_only(self) -> None:
        """Listen without writing to the directory. Its secret is weaker, so only status works."""
        self._is_read_only = True
        await self._listen([self._bind_derived])

    async def _listen(self, binds: Iterable[Callable[[socket.socket], None]]) -> None:
        for bind in binds:
            self._abstract = None
            self._remove_files()
            listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            try:
                bind(listener)
                self._server = await asyncio.start_unix_server(
                    self._serve, sock=listener, limit=REQUEST_BYTES_MAX
                )
                return
            except (OSError, StorageError) as error:
                listener.close()
                reason = str(error)
        self._log.warn(LogEvent.NO_ADMIN_SOCKET, path=str(self._path), reason=reason)

    def _bind_file(self, listener: socket.socket) -> None:
        with reachable(self._path) as address:
            listener.bind(address)
        # Clients cannot connect before `listen`, so the mode is set in time.
        self._path.chmod(0o600)
        if self._path.stat().st_mode & 0o077:
            raise PermissionError(errno.EPERM, "the file system ignores file modes")

    def _bind_abstract(self, listener: socket.socket) -> None:
        self._abstract = AbstractSocket.create(listener, self._path.parent)

    def _bind_derived(self, listener: socket.socket) -> None:
        self._abstract = AbstractSocket.derive(self._path.parent, os.geteuid())
        listener.bind(f"\0{self._abstract.name}")

    def _remove_files(self) -> None:
        if self._is_read_only:
            return
        for path in (self._path, self._path.with_name(ADDRESS_NAME)):
            with suppress(OSError):
                path.unlink()

    async def stop(self) -> None:
        """Close the socket and cancel the calls in progress."""
        if self._server is None:
            return
        self._server.close()
        await cancel_and_wait(*self._connections)
        self._server = self._abstract = None
        self._remove_files()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        try:
            if len(self._connections) >= CONNECTIONS_MAX:
                return
            self._connections.add(task)
            if await self._admits(reader, writer):
                await self._answer_requests(reader, writer)
        except ConnectionError, TimeoutError:
            pass
        except asyncio.CancelledError:
            pass  # `stop` cancels this task, and only `stop` awaits it
        finally:
            self._connections.discard(task)
            writer.close()

    async def _admits(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        if self._abstract is None:
            return True
        if not self._abstract.admits_user(writer.get_extra_info("socket")):
            return False
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                return self._abstract.is_secret(await reader.readline())
        except ValueError:  # longer than the limit
            return False

    async def _answer_requests(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        while True:
            try:
                async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                    line = await reader.readline()
            except ValueError:  # longer than the limit, so the next request cannot be found
                writer.write(json_line({"error": "the request is too long"}))
                await writer.drain()
                return
            if not line.endswith(b"\n"):
                return
            writer.write(json_line(await self._answer(line)))
            async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                await writer.drain()

    async def _answer(self, line: bytes) -> JsonObject:
        try:
            request = json.loads(line)
            name, arguments = request["call"], request.get("arguments", {})
            handler = self._handlers.get(name)
        except KeyError, ValueError, TypeError, AttributeError, RecursionError:
            return {"error": "invalid request: expected one line of JSON"}
        if not isinstance(arguments, dict):
            return {"error": "invalid request: the arguments are not a JSON object"}
        if handler is None:
            code = {"code": self._refusal_code} if self._refusal_code else {}
            return {**_refusal_of(self._refusal()), **code}
        if self._is_read_only and name != STATUS.name:
            return {"error": "the node's data directory was moved: run `kvshim status`"}
        try:
            values = from_json(handler.call.request, arguments)
        except ValueError as error:
            return {"error": f"invalid request: {error}"}
        try:
            return {"result": to_json(await handler.answer(values))}
        except (KvshimError, RequestError) as error:
            return _refusal_of(error)
        except Exception as error:
            if is_shortage(error):
                return {"error": f"the node cannot do this right now: {error}"}
            self._log.error(LogEvent.HANDLER_FAILED, method=f"admin {name}", error=repr(error))
            return {"error": "internal error: see the node's log for details"}


def _refusal_of(error: str | KvshimError | RequestError) -> JsonObject:
    if isinstance(error, KvshimError) and error.steps:
        return {"error": str(error), "finding": error.finding, "steps": lines(error.steps)}
    return {"error": str(error)}
