"""Reads flags, environment and config file as etcd does, into one frozen `Config`.

The names below are what most other packages need. They are loaded on first use, since most
commands import only a small module of this package.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvshim.config.ciphers import OPENSSL_NAMES
    from kvshim.config.errors import ConfigError, UsageError
    from kvshim.config.loading import HelpWanted, LoadedConfig, Outcome, VersionWanted, load
    from kvshim.config.model import (
        NO_QUOTA,
        AuthConfig,
        AutoCompaction,
        BackupConfig,
        ClientTls,
        ClusterState,
        CompactionMode,
        Config,
        LogConfig,
        LogFormat,
        LogLevel,
        LogRotation,
        MetricsLevel,
        PeerTls,
        QuotaPolicy,
        SetupFor,
        SignedTokenConfig,
        TlsVersion,
        TokenKind,
        TransportKind,
        WithoutQuorum,
    )
    from kvshim.config.settings import NoticeKind, SettingWarning
    from kvshim.config.url import Scheme, Url, parse_url
else:

    def __getattr__(name: str) -> object:
        if name in __all__:
            for module in ("errors", "ciphers", "url", "settings", "model", "loading"):
                if name in (found := vars(import_module(f"{__name__}.{module}"))):
                    return globals().setdefault(name, found[name])
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "NO_QUOTA",
    "OPENSSL_NAMES",
    "AuthConfig",
    "AutoCompaction",
    "BackupConfig",
    "ClientTls",
    "ClusterState",
    "CompactionMode",
    "Config",
    "ConfigError",
    "HelpWanted",
    "LoadedConfig",
    "LogConfig",
    "LogFormat",
    "LogLevel",
    "LogRotation",
    "MetricsLevel",
    "NoticeKind",
    "Outcome",
    "PeerTls",
    "QuotaPolicy",
    "Scheme",
    "SettingWarning",
    "SetupFor",
    "SignedTokenConfig",
    "TlsVersion",
    "TokenKind",
    "TransportKind",
    "Url",
    "UsageError",
    "VersionWanted",
    "WithoutQuorum",
    "load",
    "parse_url",
]
