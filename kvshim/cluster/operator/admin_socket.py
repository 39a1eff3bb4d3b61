"""The admin socket: a Unix socket in the data directory, through which commands call a node.

The socket has mode 0600: only the owner of the data directory can open it, so there is no other
authentication. A request is one line of JSON, `{"call": name, "arguments": {...}}`. The answer is
another line, `{"result": {...}}` or `{"error": "a sentence"}`; an error that a command acts on also
has a `"code"`. A connection takes several requests, one after the other. `kvshim.admin.calls` has
the table of calls.

The server runs on the event loop; the client blocks, for commands that have no loop.
`operator.abstract_socket` is used in kubeadm's pod, and where the directory cannot hold a socket.
"""

import asyncio
import errno
import json
import os
import pwd
import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.admin.calls import STATUS, AdminCall, AdminHandler
from kvshim.advice.detection import is_kubeadm_pod
from kvshim.base.advice import Step, lines
from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError, RequestError, StorageError
from kvshim.base.json_values import JsonObject, from_json, to_json
from kvshim.base.shortage import is_shortage
from kvshim.cluster.operator.abstract_socket import ADDRESS_NAME, AbstractSocket
from kvshim.logs import LogEvent, Logger
from raft.paths import exists

SOCKET_NAME: Final = "admin.sock"

NOT_BEGUN_CODE: Final = "not-begun"

REQUEST_BYTES_MAX: Final = 64 << 10
ANSWER_BYTES_MAX: Final = 16 << 20
CONNECTIONS_MAX: Final = 16
IDLE_TIMEOUT_SECONDS: Final = 30.0

_SOCKET_PATH_BYTES_MAX: Final = 100
"""Linux allows 107 bytes; a longer path goes through the directory's file descriptor."""


class AdminError(KvshimError):
    """The node cannot be reached, or refuses the call. The message is one sentence."""


class NoAnswer(AdminError):
    """No node answers on the socket."""


class NotRunning(NoAnswer):
    """Nothing listens on the socket: the node is stopped, or still starting."""


class NotBegun(AdminError):
    """The member is waiting for the other initial members."""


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
        with _reachable(self._path) as address:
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
                writer.write(_line({"error": "the request is too long"}))
                await writer.drain()
                return
            if not line.endswith(b"\n"):
                return
            writer.write(_line(await self._answer(line)))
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


class AdminClient:
    """Calls the node that runs on a data directory. Blocks."""

    def __init__(self, path: Path, timeout_seconds: float = 30.0) -> None:
        """`path` is the path of the socket, `<data-dir>/admin.sock`."""
        self._path = path
        self._timeout_seconds = timeout_seconds

    def call[Request, Reply](self, call: AdminCall[Request, Reply], request: Request) -> Reply:
        """The node's reply. Raises `AdminError` if the node fails the call or cannot be reached."""
        result = self.call_json(call.name, to_json(request))
        try:
            return from_json(call.reply, result)
        except ValueError as error:
            raise AdminError(
                f"cannot read the node's response ({error}): run this command with the same version"
                " of kvshim as the node"
            ) from None

    def call_json(self, name: str, arguments: JsonObject | None = None) -> JsonObject:
        """Like `call`, with the values as they are on the socket."""
        request = _line({"call": name, "arguments": arguments or {}})
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
                connection.settimeout(self._timeout_seconds)
                self._connect(connection)
                connection.sendall(request)
                with connection.makefile("rb") as answers:
                    line = answers.readline(ANSWER_BYTES_MAX)
        except FileNotFoundError:
            raise NotRunning(_no_node_text(self._path.parent)) from None
        except ConnectionRefusedError:  # by the abstract socket, which `_connect` tries last
            raise NotRunning(
                f"{_no_node_text(self._path.parent)}; if it is running and this is a container,"
                " give the container the node's network"
            ) from None
        except PermissionError:
            raise AdminError(
                f"only {owners_of(self._path.parent)} may send commands to the node on "
                f"{self._path.parent}: run this command with sudo"
            ) from None
        except TimeoutError:
            raise NoAnswer(
                f"the node on {self._path.parent} did not respond within {self._timeout_seconds:g} "
                "seconds: check whether its process is suspended, overloaded or out of descriptors,"
                " or its disk hangs"
            ) from None
        except OSError as error:
            reason = error.strerror or str(error)
            raise AdminError(f"cannot connect to the node at {self._path}: {reason}") from None
        return _result(line)

    def _connect(self, connection: socket.socket) -> None:
        try:
            with _reachable(self._path) as address:
                connection.connect(address)
        except FileNotFoundError, ConnectionRefusedError:
            directory = self._path.parent
            with suppress(OSError):
                AbstractSocket.derive(directory, directory.stat().st_uid).connect(connection)
                return
            AbstractSocket.read(directory).connect(connection)


def _no_node_text(directory: Path) -> str:
    if not exists(directory):
        return f"data directory {directory} does not exist: pass the --data-dir of a running node"
    return (
        f"no node is running on data directory {directory}, or it is still starting: check its "
        "log, or pass a different --data-dir"
    )


def owners_of(directory: Path) -> str:
    """The users that may open the admin socket: root, and the owner of the data directory."""
    try:
        number = directory.stat().st_uid
    except OSError:
        return "the user who runs the node and root"
    if number == 0:
        return "root"
    try:
        return f"{pwd.getpwuid(number).pw_name} and root"
    except KeyError:
        return f"user {number} and root"


def _result(line: bytes) -> JsonObject:
    try:
        answer = json.loads(line)
        if "error" in answer:
            raise _error(answer)
        result: JsonObject = answer["result"]
    except ValueError, KeyError, TypeError:
        raise AdminError("the node closed the connection without responding") from None
    return result


def _refusal_of(error: str | KvshimError | RequestError) -> JsonObject:
    if isinstance(error, KvshimError) and error.steps:
        return {"error": str(error), "finding": error.finding, "steps": lines(error.steps)}
    return {"error": str(error)}


def _error(answer: JsonObject) -> AdminError:
    message = str(answer["error"])
    kind = NotBegun if answer.get("code") == NOT_BEGUN_CODE else AdminError
    steps = [Step(str(line)) for line in answer.get("steps", ())]
    return kind(str(answer.get("finding", message))).with_advice(steps)


def _line(value: JsonObject) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode() + b"\n"


@contextmanager
def _reachable(path: Path) -> Iterator[str]:
    """An address of the socket that is short enough for the system, valid inside the block."""
    if len(os.fsencode(path)) <= _SOCKET_PATH_BYTES_MAX:
        yield str(path)
        return
    if sys.platform != "linux":
        raise OSError(errno.ENAMETOOLONG, "the path is too long for a socket")
    # O_PATH needs no read permission, but a Python that was built for an old glibc lacks it.
    directory = os.open(path.parent, getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)
