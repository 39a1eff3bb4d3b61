"""The admin socket for kubeadm's pod, and for file systems that cannot hold one, such as exFAT.

The node listens in Linux's abstract namespace instead, under a random name that it writes to
`admin.json`. Such a socket has no file mode, and every process in the network namespace can reach
it. So both sides check the other's user, and the client sends the secret from `admin.json` as its
first line: root in a container on the host's network has no access to the data directory.

A node that cannot or must not write to the directory derives both from what it finds there.
"""

import errno
import hashlib
import hmac
import json
import os
import secrets
import socket
import struct
import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Self

from kvshim.base.files import write_text_durably

ADDRESS_NAME: Final = "admin.json"

_ONLY_LINUX: Final = "abstract sockets are only supported on Linux"

_CREDENTIALS: Final = struct.Struct("iII")
"""`struct ucred`: process, user and group."""


@dataclass(frozen=True, slots=True)
class AbstractSocket:
    """The content of `admin.json`; `uid` is the user of the node."""

    name: str
    uid: int
    secret: str

    @classmethod
    def create(cls, listener: socket.socket, directory: Path) -> Self:
        """Bind the listener, and write the file. Raises `OSError`, `StorageError`."""
        if sys.platform != "linux":
            raise OSError(errno.ENOTSUP, _ONLY_LINUX)
        name, secret = f"kvshim-{secrets.token_hex(16)}", secrets.token_hex(32)
        made = cls(name, os.geteuid(), secret)
        listener.bind(f"\0{made.name}")
        # The id tells the node's directory from a copy. Versions up to 0.6.0 do not write it.
        content = {**asdict(made), "directory_id": _id_of(directory)}
        write_text_durably(directory / ADDRESS_NAME, json.dumps(content) + "\n")
        return made

    @classmethod
    def read(cls, directory: Path) -> Self:
        """Raises `OSError`; `FileNotFoundError` also for a damaged or copied file."""
        here = _id_of(directory)
        try:
            kept = json.loads((directory / ADDRESS_NAME).read_bytes())
            found = cls(str(kept["name"]), int(kept["uid"]), str(kept["secret"]))
        except ValueError, KeyError, TypeError:
            raise FileNotFoundError from None
        if kept.get("directory_id", here) != here:
            raise FileNotFoundError
        return found

    @classmethod
    def derive(cls, directory: Path, uid: int) -> Self:
        """The address for a directory that is a copy of the node's. Raises `OSError`."""
        from kvshim.store.backend.member_file import MEMBER_NAME  # slow to import, for `status`

        here, note = _id_of(directory), (directory / MEMBER_NAME).read_bytes()
        return cls(f"kvshim-copy-{here}", uid, hashlib.sha256(note).hexdigest())

    def connect(self, connection: socket.socket) -> None:
        """Connect to the node and send the secret. Raises `OSError`."""
        if os.geteuid() not in (0, self.uid):
            raise PermissionError
        connection.connect(f"\0{self.name}")
        if _peer_uid(connection) != self.uid:
            raise ConnectionRefusedError  # another user has taken the name of a crashed node
        connection.sendall(f"{self.secret}\n".encode())

    def admits_user(self, connection: socket.socket) -> bool:
        """Is the client root, or the node's user?"""
        return _peer_uid(connection) in (0, self.uid)

    def is_secret(self, line: bytes) -> bool:
        """Is this line the secret that the client must send first?"""
        return hmac.compare_digest(line, f"{self.secret}\n".encode())


def _id_of(directory: Path) -> str:
    """The same through links and bind mounts."""
    found = directory.stat()
    return f"{found.st_dev}:{found.st_ino}"


def _peer_uid(connection: socket.socket) -> int:
    if sys.platform == "linux":
        found = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        return int(_CREDENTIALS.unpack(found)[1])
    raise OSError(errno.ENOTSUP, _ONLY_LINUX)
