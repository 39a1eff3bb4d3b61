"""Encrypts backups in the format of `age`.

One key encrypts all of a cluster's backups. It comes from a key file written by `age-keygen`, or is
derived from a passphrase and the cluster's id. `age -d -i KEY` decrypts the files without kvshim.
"""

import codecs
import hashlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, Protocol

from kvshim.backup.layout.names import cluster_folder
from kvshim.backup.layout.passphrase_doubts import Doubt, doubt_about
from kvshim.base.errors import KvshimError
from kvshim.base.lazy import LazyModule, install_advice
from raft.paths import read_settings
from raft.text_files import NUL_BYTES, decode_text

if TYPE_CHECKING:
    import pyrage
else:
    pyrage = LazyModule("pyrage")

KEY_PREFIX: Final = "AGE-SECRET-KEY-1"
PUBLIC_PREFIX: Final = "age1"
PASSPHRASE_CHARACTERS_MIN: Final = 12

_FILE_SECONDS_MAX: Final = 10.0
_PASSPHRASE_BYTES: Final = 64 << 10
"""Existing backups are encrypted with a passphrase that ends this far into its file."""
_QUOTES: Final = ('""', "''", "\u201c\u201d", "\u201e\u201c", "\u2018\u2019", "\u201a\u2018")
_POST_QUANTUM_PREFIX: Final = "AGE-SECRET-KEY-PQ-1"
_HUMAN_PART: Final = "age-secret-key-"
_ALPHABET: Final = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_KEY_CHARACTERS: Final = 58
_GENERATOR: Final = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)


class KeyFileError(KvshimError):
    """The key cannot be used. The message says why, and never shows the key."""


class OnlyPublicKey(KeyFileError):
    """The file has the wrong half of an age key."""


class Cipher(Protocol):
    """Encrypts and decrypts bytes, and streams for files that are too large for memory."""

    name: str
    """Distinguishes keys without revealing anything about them."""

    def encrypt(self, data: bytes) -> bytes: ...

    def decrypt(self, data: bytes) -> bytes:
        """Raises `KeyFileError`."""
        ...

    def encrypt_file(self, source: BinaryIO, target: BinaryIO) -> None:
        """Raises `OSError` from reading and writing the files."""
        ...

    def decrypt_file(self, source: BinaryIO, target: BinaryIO) -> None:
        """Raises `KeyFileError`, and `OSError` from reading and writing the files."""
        ...


class AgeCipher:
    """Encryption with a secret key in the text form of `age`."""

    def __init__(self, key: str) -> None:
        """Raises `KeyFileError`."""
        try:
            self._identity = pyrage.x25519.Identity.from_str(key)
        except ImportError:
            raise _missing_library() from None
        except pyrage.IdentityError:
            raise KeyFileError(
                "invalid encryption key: copy the whole line that begins with AGE-SECRET-KEY-1"
            ) from None
        self.key = key
        self._recipient = self._identity.to_public()
        self.name = hashlib.sha256(str(self._recipient).encode()).hexdigest()[:8]

    def encrypt(self, data: bytes) -> bytes:
        return bytes(pyrage.encrypt(data, [self._recipient]))

    def decrypt(self, data: bytes) -> bytes:
        try:
            return bytes(pyrage.decrypt(data, [self._identity]))
        except pyrage.DecryptError as error:
            raise _cannot_decrypt(error) from None

    def encrypt_file(self, source: BinaryIO, target: BinaryIO) -> None:
        files = _Files(source, target)
        try:
            pyrage.encrypt_io(files, files, [self._recipient])
        except pyrage.EncryptError as error:
            raise (files.error or error) from None

    def decrypt_file(self, source: BinaryIO, target: BinaryIO) -> None:
        files = _Files(source, target)
        try:
            pyrage.decrypt_io(files, files, [self._identity])
        except (pyrage.DecryptError, OSError) as error:
            raise (files.error or _cannot_decrypt(error)) from None


class _Files:
    """Wraps the files that the library reads and writes, and remembers their errors.

    The library reports a full disk and a wrong key by the same kinds of errors.
    """

    def __init__(self, source: BinaryIO, target: BinaryIO) -> None:
        self._source = source
        self._target = target
        self.error: OSError | None = None

    def read(self, size: int = -1) -> bytes:
        try:
            return self._source.read(size)
        except OSError as error:
            self.error = error
            raise

    def write(self, data: bytes) -> int:
        try:
            return self._target.write(data)
        except OSError as error:
            self.error = error
            raise

    def flush(self) -> None:
        self._target.flush()


def new_backup_key() -> str:
    """A random key, as from `age-keygen`. Raises `KeyFileError`."""
    try:
        return str(pyrage.x25519.Identity.generate())
    except ImportError:
        raise _missing_library() from None


def _missing_library() -> KeyFileError:
    return KeyFileError(
        f"encryption needs a library that is not installed: {install_advice('backup')}"
    )


def keys_in(key_files: Iterable[Path]) -> Keyring:
    """The keys that decrypt backups. Raises `KeyFileError`."""
    found = list(map(read_keyring, key_files))
    return Keyring(
        (secret for keys in found for secret in keys.secrets),
        (doubt for keys in found for doubt in keys.doubts),
    )


async def read_key_file(path: Path) -> tuple[Keyring, int]:
    """`read_keyring` with a deadline, and the file's mode. Raises `KeyFileError`, `OSError`."""
    from kvshim.base.blocking_calls import BlockingCalls, CallTimeout  # `status` needs no asyncio

    try:
        return await BlockingCalls("backup key", path).run(
            lambda: (read_keyring(path), path.stat().st_mode), _FILE_SECONDS_MAX
        )
    except CallTimeout:
        raise KeyFileError(
            f"the backup key file {path} is not responding: check its disk or share"
        ) from None


async def keyring_in(key_file: str) -> Keyring:
    """The keys of `read_key_file`; none without a file."""
    if not key_file:
        return Keyring(())
    keys, _ = await read_key_file(Path(key_file))
    return keys


def read_keyring(path: Path) -> Keyring:
    """Read a key file. Raises `KeyFileError`.

    Returns its keys, and then its other lines as one passphrase. The first secret is used for new
    backups.
    """
    try:
        text = decode_text(data := read_settings(path))
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or error
        raise KeyFileError(f"cannot read the backup key file {path}: {reason}") from None
    return keyring_of(text, path, data)


def keyring_of(text: str, path: Path, data: bytes = b"") -> Keyring:
    """`read_keyring` for a file's text, and its `data` if not UTF-8. Raises `KeyFileError`."""
    data = data or text.encode(errors="surrogateescape")
    # 0.8.0 read these as UTF-16 or UTF-32, and so as another passphrase. It kept any other NUL.
    if 0 in data[:2] or data.startswith(codecs.BOM_UTF32_LE):
        raise KeyFileError(f"cannot read the backup key file {path}: {NUL_BYTES}")
    whole = _keyring(text, path)
    with suppress(ValueError, KeyFileError):
        if len(data) > _PASSPHRASE_BYTES:
            start = _keyring(decode_text(data[:_PASSPHRASE_BYTES]), path)
            return Keyring((*start.secrets, *whole.secrets), whole.doubts)
    return whole


def _keyring(text: str, path: Path) -> Keyring:
    stripped = enumerate(map(_stripped, text.splitlines()), 1)
    lines = {number: line for number, line in stripped if line and not line.startswith("#")}
    secrets = _secrets(path, list(lines.values()))
    where = f"in the backup key file {path}"
    doubts = (replace(each, text=f"{where}, {each.text}") for each in _doubts(lines))
    return Keyring(secrets, doubts)


def _stripped(line: str) -> str:
    """A line without white space and one pair of quotes. Frozen: keys are derived from it."""
    line = line.strip("\ufeff").strip()
    return line[1:-1].strip() if len(line) > 1 and line[0] + line[-1] in _QUOTES else line


def _secrets(path: Path, lines: list[str]) -> list[str]:
    if any(line.startswith(PUBLIC_PREFIX) for line in lines) and len(lines) == 1:
        raise OnlyPublicKey(
            f"{path} contains only a public key: kvshim needs the secret key (the line that begins "
            f"with {KEY_PREFIX}) to verify backups"
        )
    keys = [line for line in lines if line.upper().startswith(KEY_PREFIX)]
    passphrase = "\n".join(line for line in lines if line not in keys)
    secrets = [secret for secret in (*keys, passphrase) if len(secret) >= PASSPHRASE_CHARACTERS_MIN]
    if not secrets:
        raise KeyFileError(
            f"{path} contains neither a key nor a passphrase of at least "
            f"{PASSPHRASE_CHARACTERS_MIN} characters (lines that begin with # are comments)"
        )
    if keys and not _is_key(secrets[0]):
        raise KeyFileError(
            f"{path} contains an incomplete key: copy the whole line that begins with {KEY_PREFIX}"
        )
    return [secret for secret in secrets if secret not in keys or _is_key(secret)]


def _doubts(lines: dict[int, str]) -> Iterator[Doubt]:
    """Where the file may not mean what its author thinks. Names lines only by their numbers."""
    keys = [number for number, line in lines.items() if line.upper().startswith(KEY_PREFIX)]
    others = {number: line for number, line in lines.items() if number not in keys}
    if lines[first := min(lines)].upper().startswith(_POST_QUANTUM_PREFIX):
        yield Doubt(
            f"line {first} is a post-quantum key, which kvshim takes for a passphrase: put a key"
            " from `age-keygen -pq=false` at the top, and keep the other lines while backups need"
            " them"
        )
    elif not keys and (doubt := doubt_about(others)):
        advice = (
            "to change that, put a key from age-keygen at the top, and keep the other lines while"
            " backups need them"
        )
        yield replace(doubt, text=f"{doubt.text}: {advice}")
    elif keys and others and min(others) < keys[0]:
        yield Doubt(
            f"the key in line {keys[0]} encrypts, and line {min(others)} does not: move the key to"
            " the top, and keep a copy of it"
        )
    for number in keys:
        if not _is_key(lines[number]):
            yield Doubt(f"line {number} is not a valid key, and is ignored: copy that key again")


def _is_key(line: str) -> bool:
    """Check the checksum. A damaged older key must not block backups with the current one."""
    values = [_ALPHABET.find(letter) for letter in line.lower().removeprefix(f"{_HUMAN_PART}1")]
    return len(values) == _KEY_CHARACTERS and -1 not in values and _checksum(values) == 1


class Keyring:
    """Secrets that may decrypt backups."""

    def __init__(self, secrets: Iterable[str] = (), doubts: Iterable[Doubt] = ()) -> None:
        self.secrets = tuple(dict.fromkeys(secrets))
        self.doubts = tuple(dict.fromkeys(doubts))
        self.warnings = tuple(doubt.text for doubt in self.doubts)
        """About ambiguous key files."""
        self._ciphers: dict[tuple[str, int], AgeCipher] = {}

    def ciphers(self, cluster_id: int) -> Iterator[AgeCipher]:
        """The cipher of each secret. A passphrase is slow the first time. Raises `KeyFileError`."""
        for secret in self.secrets:
            if (secret, cluster_id) not in self._ciphers:
                self._ciphers[secret, cluster_id] = cipher_for(secret, cluster_id)
            yield self._ciphers[secret, cluster_id]

    def named(self, name: str, cluster_id: int) -> AgeCipher:
        """The cipher of this name; the first one if `name` is empty. Raises `KeyFileError`."""
        if not self.secrets:
            raise KeyFileError("the backup is encrypted: pass --key-file")
        for cipher in self.ciphers(cluster_id):
            if not name or cipher.name == name:
                return cipher
        given = ", ".join(cipher.name for cipher in self.ciphers(cluster_id))
        raise KeyFileError(
            f"the backup is encrypted with key {name}, but --key-file contains {given}: pass the "
            "matching key; `kvshim backup list` shows the key of each backup"
        )


def cipher_for(secret: str, cluster_id: int) -> AgeCipher:
    """The cipher for a cluster's backups. Slow for a passphrase. Raises `KeyFileError`."""
    return AgeCipher(
        secret if secret.upper().startswith(KEY_PREFIX) else key_of(secret, cluster_id)
    )


def key_of(passphrase: str, cluster_id: int) -> str:
    """Derive the key from a passphrase. Deliberately slow, to make guessing slow."""
    seed = hashlib.scrypt(
        passphrase.encode(),
        salt=b"kvshim backup, version 1\0" + cluster_folder(cluster_id).encode(),
        n=1 << 16,
        r=8,
        p=2,
        maxmem=128 << 20,
        dklen=32,
    )
    return _bech32(seed).upper()


def _cannot_decrypt(error: Exception) -> KeyFileError:
    return KeyFileError(f"cannot decrypt: the key is wrong or the file is damaged ({error})")


def _bech32(data: bytes) -> str:
    """Bech32 (BIP 173), the text form of `age` keys: groups of five bits and a checksum."""
    bits = int.from_bytes(data, "big") << (-len(data) * 8 % 5)
    groups = (len(data) * 8 + 4) // 5
    values = [bits >> 5 * (groups - 1 - index) & 31 for index in range(groups)]
    check = _checksum([*values, *[0] * 6]) ^ 1
    values += [check >> 5 * (5 - index) & 31 for index in range(6)]
    return f"{_HUMAN_PART}1{''.join(_ALPHABET[value] for value in values)}"


def _checksum(values: list[int]) -> int:
    human = [ord(letter) >> 5 for letter in _HUMAN_PART] + [0]
    human += [ord(letter) & 31 for letter in _HUMAN_PART]
    check = 1
    for value in [*human, *values]:
        top = check >> 25
        check = (check & 0x1FFFFFF) << 5 ^ value
        for index, generator in enumerate(_GENERATOR):
            check ^= generator if top >> index & 1 else 0
    return check
