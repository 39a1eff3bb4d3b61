"""The key `/bootstrap/HASH`, which K3s encrypts with its token, and the sealed copy of that token.

See docs/design/k3s.md.
"""

import hashlib
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from kvshim.backup.layout.encryption import Cipher, KeyFileError, Keyring
from kvshim.base.errors import KvshimError
from kvshim.base.kubernetes_folders import SEALED_TOKEN_KEY
from kvshim.base.types import KeyValue
from kvshim.cluster.operator.admin_socket import ask_to_commit
from kvshim.store.backend.paged_reader import PagedReader, store_in

_PREFIX: Final = b"/bootstrap/"


def password_in(token: str) -> str:
    """K3s uses only the last part of `K10CA-HASH::USER:PASSWORD`."""
    return token.split("::", 1)[-1].partition(":")[2] if token.startswith("K10") else token


def hash_of(token: str) -> str:
    return hashlib.sha256(password_in(token).encode(errors="surrogateescape")).hexdigest()[:12]


def sealed(token: str, cipher: Cipher, cluster_id: int) -> bytes:
    """The value of `SEALED_TOKEN_KEY`. A stored format."""
    return f"{hash_of(token)} {cluster_id:x}\n".encode() + cipher.encrypt(token.encode())


@dataclass(frozen=True, slots=True)
class K3sBootstrap:
    """One state of both keys. All is empty before K3s's first start."""

    token_hash: str = ""
    digest: str = ""
    """It changes with each rotation: of the token, of the CAs, or of the key for Secrets."""
    revision: int = 0
    record: bytes = field(default=b"", repr=False)
    """The sealed token, which may be an earlier one."""

    @classmethod
    def read(cls, values: Callable[[bytes], Iterable[KeyValue]]) -> Self:
        """From the keys by their prefix. During a rotation, K3s has two."""
        newest = max(values(_PREFIX), key=lambda pair: pair.mod_revision, default=None)
        if newest is None:
            return cls()
        record = next((pair.value for pair in values(SEALED_TOKEN_KEY)), b"")
        token_hash = newest.key.removeprefix(_PREFIX).decode(errors="replace")
        digest = hashlib.sha256(newest.key + newest.value).hexdigest()
        return cls(token_hash, digest, newest.mod_revision, record)

    @classmethod
    def in_file(cls, store: Path) -> Self:
        """Raises `KvshimError`."""
        with closing(PagedReader(store)) as reader:
            return cls.read(reader.with_prefix)

    @classmethod
    def of_node(cls, data_dir: Path) -> Self:
        """The node may be stopped. Empty if its store cannot be read."""
        with suppress(KvshimError, OSError):
            ask_to_commit(data_dir)
            if (path := store_in(data_dir)) is not None:
                return cls.in_file(path)
        return cls()

    @property
    def key(self) -> bytes:
        return _PREFIX + self.token_hash.encode()

    @property
    def is_sealed(self) -> bool:
        """Is the record of this token?"""
        return self.record.startswith(f"{self.token_hash} ".encode())

    def accepts(self, token: str) -> bool:
        return bool(token) and hash_of(token) == self.token_hash

    def unsealed(self, keys: Keyring) -> str:
        """The record's token; empty if it is not this one, or no key opens it."""
        head, _, body = self.record.partition(b"\n")
        with suppress(ValueError):  # any client can write the record
            for cipher in keys.ciphers(int(head[13:], 16)) if self.is_sealed else ():
                with suppress(KeyFileError):
                    token = cipher.decrypt(body).decode()
                    return token if self.accepts(token) else ""
        return ""
