"""TLS options of a listener, checked at start, and its current key pair.

Renewed files are used from the next handshake on, as in etcd. Files that do not fit together, such
as a half-done renewal, or that hang, leave the previous pair in use. `CurrentKeyPair` may be called
on any thread.
"""

import os
import ssl
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn, Self

from kvshim.base.errors import StartupError
from kvshim.config.ciphers import OPENSSL_NAMES
from kvshim.config.model import TlsFlags, TlsVersion
from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import decode_file
from kvshim.pki.served import Served, ServedCertificates
from raft.paths import exists, read_settings
from raft.reread import Reread
from raft.system_cas import system_bundle

_MISMATCHES = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")
"""OpenSSL's reasons for a key of another certificate; the last one for a key of another type."""
_UNKNOWN_KEY_TYPES = ("X509_LIB", "UNKNOWN_CERTIFICATE_TYPE")
"""Its reasons for a readable certificate whose public key it cannot decode, or not use in TLS."""

Warn = Callable[[str], None]
"""Called with a message about renewed files that cannot be used."""


@dataclass(frozen=True, slots=True)
class TlsOptions:
    """etcd's TLS flags for one side. The caller has turned `--auto-tls` into a pair of files."""

    cert_file: Path
    key_file: Path
    trusted_ca_file: Path | None = None
    client_cert_auth: bool = False
    allowed_hostnames: tuple[str, ...] = ()
    allowed_common_names: tuple[str, ...] = ()
    crl_file: Path | None = None
    min_version: TlsVersion = TlsVersion.TLS12
    max_version: TlsVersion | None = None
    cipher_suites: tuple[str, ...] = ()
    awaits_ca: bool = False
    """The CA's file may come later; until then every client is refused."""
    served: ServedCertificates | None = None
    """Is told which certificate is in use, and which are refused."""

    @classmethod
    def of(cls, flags: TlsFlags, cert: Path, key: Path, served: ServedCertificates | None) -> Self:
        return cls(
            cert,
            key,
            trusted_ca_file=flags.trusted_ca_file,
            client_cert_auth=flags.client_cert_auth,
            allowed_hostnames=flags.allowed_hostnames,
            allowed_common_names=flags.allowed_cns,
            crl_file=flags.crl_file,
            min_version=flags.min_version,
            max_version=flags.max_version,
            cipher_suites=flags.cipher_suites,
            served=served,
        )

    @property
    def requires_client_certificate(self) -> bool:
        """In etcd naming a CA is enough to demand certificates from clients."""
        return self.client_cert_auth or self.trusted_ca_file is not None


@dataclass(frozen=True, slots=True)
class KeyPair:
    """PEM bytes. `client_ca` is None if clients need no certificate, empty while it is unknown."""

    certificate: bytes
    private_key: bytes
    client_ca: bytes | None


def load_key_pair(options: TlsOptions) -> KeyPair:
    """Read and check all files. Every StartupError names the file."""
    certificate = _read(options.cert_file, "TLS certificate")
    private_key = _read(options.key_file, "TLS key")
    _check_certificates(certificate, options.cert_file, "TLS certificate")
    _check_key(options)
    return KeyPair(certificate, private_key, _client_ca(options))


def expiry_warning(options: TlsOptions, now: datetime | None = None) -> str | None:
    """A warning if the certificate is expired or not valid yet. As in etcd, it is served anyway."""
    now = now or datetime.now(UTC)
    try:
        validity = decode_file(options.cert_file).validity
    except OSError, PkiError:
        return None  # `load_key_pair` reports that
    begin, end = (datetime.fromtimestamp(t, UTC) for t in (validity.not_before, validity.not_after))
    if end < now:
        return f"the certificate {options.cert_file} expired at {end}"
    if begin > now:
        return f"the certificate {options.cert_file} is not valid before {begin}"
    return None


def openssl_ciphers(suites: Sequence[str]) -> str:
    """OpenSSL's list of the given TLS 1.2 suites, in their order; empty leaves the default.

    TLS 1.3 suites are always enabled, as in Go.
    """
    names = (OPENSSL_NAMES.get(suite) for suite in suites)
    return ":".join(name for name in names if name and not name.startswith("TLS_"))


def _client_ca(options: TlsOptions) -> bytes | None:
    if not options.requires_client_certificate:
        return None
    if options.trusted_ca_file is not None:
        if options.awaits_ca and not exists(options.trusted_ca_file):
            return b""
        data = _read(options.trusted_ca_file, "trusted CA file")
        _check_certificates(data, options.trusted_ca_file, "trusted CA file")
        return data
    system = system_bundle()
    if system is None:
        raise StartupError(
            "--client-cert-auth requires --trusted-ca-file, because this system has no CA bundle"
        )
    return _read(Path(system), "system's CA bundle")


def _read(path: Path, what: str) -> bytes:
    try:
        return read_settings(path)
    except FileNotFoundError:
        raise StartupError(f"the {what} {path} does not exist") from None
    except PermissionError:
        raise StartupError(f"no permission to read the {what} {path}") from None
    except OSError as error:
        raise StartupError(f"cannot read the {what} {path}: {error.strerror}") from error


def _check_certificates(data: bytes, path: Path, what: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_verify_locations(cadata=data.decode("ascii", "ignore"))
    except ValueError, ssl.SSLError:
        raise StartupError(f"the {what} {path} does not contain a valid PEM certificate") from None


def _check_key(options: TlsOptions) -> None:
    path = options.key_file

    def refuse_passphrase() -> NoReturn:
        raise StartupError(f"the TLS key {path} is encrypted: provide a key without a passphrase")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # the context that serves judges the key's strength
    try:
        context.load_cert_chain(options.cert_file, path, refuse_passphrase)
    except OSError as error:
        if getattr(error, "reason", None) in _MISMATCHES:
            raise StartupError(
                f"the TLS key {path} does not match the certificate {options.cert_file}"
            ) from None
        if getattr(error, "reason", None) in _UNKNOWN_KEY_TYPES:
            raise StartupError(
                f"the TLS certificate {options.cert_file} has a type of key that"
                f" {ssl.OPENSSL_VERSION} cannot use (ML-DSA needs OpenSSL 3.5): reissue it and its"
                " CA with RSA or ECDSA keys; for kubeadm, set encryptionAlgorithm to ECDSA-P256"
            ) from None
        raise StartupError(f"the TLS key {path} does not contain a valid PEM private key") from None


FileStamp = tuple[int, ...]


@dataclass(frozen=True, slots=True)
class _Loaded:
    stamps: list[FileStamp]
    pair: KeyPair
    context: ssl.SSLContext | None
    failure: str = ""
    """Why newer files are not in use."""


class CurrentKeyPair:
    """The pair on disk. After a change of its files, each call reads it until that succeeds."""

    def __init__(
        self,
        options: TlsOptions,
        warn: Warn,
        build: Callable[[KeyPair], ssl.SSLContext] | None = None,
    ) -> None:
        """`build` makes each new pair's context on any thread, or raises `StartupError`."""
        self._options = options
        self._warn = warn
        self._build = build
        files = (options.cert_file, options.key_file, options.trusted_ca_file)
        self._files = [file for file in files if file is not None]
        self._lock = threading.RLock()
        self._failure = ""
        self._loaded = Reread(self._files, self._load(), self._reload)
        if options.served is not None:
            options.served.add(self._served)

    def get(self) -> KeyPair:
        """The pair for the next handshake."""
        return self._current().pair

    def context(self) -> ssl.SSLContext:
        """What `build` has made of that pair."""
        context = self._current().context
        assert context is not None
        return context

    def _current(self) -> _Loaded:
        with self._lock:
            loaded = self._loaded.get()
            error = loaded.failure
            if self._loaded.hangs:
                error = f"{self._options.cert_file}, its key or its CA file is not responding"
            failure = f"{error}; still using the previous certificate" if error else ""
            if failure and failure != self._failure:
                self._warn(failure)
            self._failure = failure
            return loaded

    def _served(self) -> Served:
        with self._lock:
            pair, ca_file = self.get(), self._options.trusted_ca_file
            trusted = pair.client_ca if ca_file and pair.client_ca else b""
            file = self._options.cert_file
            return Served(file, pair.certificate, self._failure, ca_file, trusted)

    def _load(self) -> _Loaded:
        stamps, pair = self._stat(), load_key_pair(self._options)
        return _Loaded(stamps, pair, None if self._build is None else self._build(pair))

    def _reload(self, previous: _Loaded) -> _Loaded:
        if self._stat() == previous.stamps:
            return replace(previous, failure="")
        try:
            return self._load()
        except (StartupError, OSError) as error:
            return replace(previous, failure=str(error))

    def _stat(self) -> list[FileStamp]:
        return [file_stamp(file) for file in self._files]


def file_stamp(path: Path) -> FileStamp:
    """Changes with the file, also if a copy keeps its date. Empty if the file cannot be found."""
    try:
        info = os.stat(path)
    except OSError:
        return ()
    return (info.st_mtime_ns, info.st_ctime_ns, info.st_size, info.st_ino)
