"""The request and the reply with which a member fetches what `kvshim setup` manages."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class SetupRequest:
    """With a certificate request (DER, in hexadecimal), it also asks for a client's certificate."""

    csr: str = ""
    client_name: str = ""


@dataclass(frozen=True, slots=True)
class SetupReply:
    """It holds secrets, so it is never logged."""

    settings: Mapping[str, str]
    """By flag; empty for one that is not set."""
    files: Mapping[str, str] = field(repr=False)
    """The content of each managed file, by its flag."""
    credentials: Mapping[str, str] = field(repr=False)
    """The node's variables for its object store."""
    certificate: str = ""
    """DER, in hexadecimal."""
    changes: Sequence[str] = field(default=(), repr=False)
    """Those of its `SettingsVersion`; none if it has no `settings.version`."""
