"""The admin socket: a Unix socket in the data directory, through which commands call a node.

The socket has mode 0600: only the owner of the data directory can open it, so there is no other
authentication. A request is one line of JSON, `{"call": name, "arguments": {...}}`. The answer is
another line, `{"result": {...}}` or `{"error": "a sentence"}`; an error that a command acts on also
has a `"code"`. A connection takes several requests, one after the other. `kvshim.admin.calls` has
the table of calls.

This is the client, which blocks, and loads no event loop. `operator.admin_server` answers it.
`operator.abstract_socket` is used in kubeadm's pod, and where the directory cannot hold a socket.
"""

import errno
import json
import os
import pwd
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.admin.calls import COMMIT, AdminCall, CommitReply, Empty
from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import JsonObject, from_json, to_json
from kvshim.cluster.operator.abstract_socket import AbstractSocket
from raft.paths import exists

SOCKET_NAME: Final = "admin.sock"

NOT_BEGUN_CODE: Final = "not-begun"

ANSWER_BYTES_MAX: Final = 16 << 20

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
        request = json_line({"call": name, "arguments": arguments or {}})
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
            with reachable(self._path) as address:
                connection.connect(address)
        except FileNotFoundError, ConnectionRefusedError:
            directory = self._path.parent
            with suppress(OSError):
                AbstractSocket.derive(directory, directory.stat().st_uid).connect(connection)
                return
            AbstractSocket.read(directory).connect(connection)


def ask_to_commit(data_dir: Path, seconds: float = 5.0) -> CommitReply | None:
    """Have the node commit its store, before reading that file. None if no node answers."""
    with suppress(AdminError):
        return AdminClient(data_dir / SOCKET_NAME, seconds).call(COMMIT, Empty())
    return None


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


def _error(answer: JsonObject) -> AdminError:
    message = str(answer["error"])
    kind = NotBegun if answer.get("code") == NOT_BEGUN_CODE else AdminError
    steps = [Step(str(line)) for line in answer.get("steps", ())]
    return kind(str(answer.get("finding", message))).with_advice(steps)


def json_line(value: JsonObject) -> bytes:
    """A request or an answer, as it is on the socket."""
    return json.dumps(value, separators=(",", ":")).encode() + b"\n"


@contextmanager
def reachable(path: Path) -> Iterator[str]:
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
