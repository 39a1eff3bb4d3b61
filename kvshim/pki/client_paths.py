"""The names of a client's files, for code that need not load what issues them."""

from pathlib import Path
from typing import Final, NamedTuple

_CA: Final = "ca.crt"
_CERTIFICATE: Final = "client.crt"
_KEY: Final = "client.key"
FILE_NAMES: Final = (_CA, _CERTIFICATE, _KEY)


class ClientFiles(NamedTuple):
    ca: Path
    certificate: Path
    key: Path

    @classmethod
    def in_folder(cls, folder: Path) -> ClientFiles:
        return cls(folder / _CA, folder / _CERTIFICATE, folder / _KEY)
