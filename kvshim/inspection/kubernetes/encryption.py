"""Opens values that the API server encrypted at rest, with its EncryptionConfiguration.

A value is `k8s:enc:<provider>:v1:<key name>:` and then, by provider:

    aesgcm      a nonce of 12 bytes, the ciphertext and its tag; it authenticates the etcd key too
    aescbc      an IV of 16 bytes and the padded ciphertext; nothing is authenticated
    secretbox   a nonce of 24 bytes, a tag of 16 and the ciphertext

The keys of the provider `kms` stay in the key service, so its values can only be named.
"""

import base64
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from kvshim.config.yaml_text import as_strings, read_yaml
from kvshim.inspection.kubernetes import cbor, compression
from kvshim.inspection.kubernetes.paths import lookup

ENCRYPTED: Final = b"k8s:enc:"


class BadEncryptionConfig(ValueError):
    """The message is for the user, and never quotes the file."""


class CannotDecrypt(Exception):
    """The message is for the user."""


def describe(value: bytes) -> str:
    """How a value that begins with `ENCRYPTED` was encrypted: `aesgcm, key k1`."""
    parts = value[:300].decode(errors="replace").split(":", 5)
    if len(parts) < 6:
        return "unknown provider"
    return f"{parts[2]}, {'plugin' if parts[2] == 'kms' else 'key'} {parts[4]}"


@dataclass(frozen=True, slots=True)
class _Key:
    provider: str
    prefix: bytes
    secret: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class EncryptionConfig:
    """All keys of the file. A value names its key, so the file's lists of resources are unused."""

    keys: tuple[_Key, ...]

    @classmethod
    def parse(cls, text: str) -> EncryptionConfig:
        """Read the file of kube-apiserver's `--encryption-provider-config`, as YAML or JSON."""
        try:
            document = as_strings(read_yaml(text, lambda _key, _value: None))
        except ValueError as reason:
            raise BadEncryptionConfig(f"invalid YAML: {reason}") from None
        if lookup(document, ("kind",)) != "EncryptionConfiguration":
            raise BadEncryptionConfig(
                "not an EncryptionConfiguration: "
                "pass the file of kube-apiserver's --encryption-provider-config"
            )
        return cls(tuple(_keys(document)))

    def decrypt(self, key: bytes, value: bytes) -> bytes:
        """The plain value of an etcd key. Raises `CannotDecrypt`."""
        from cryptography.exceptions import InvalidTag

        candidates = [each for each in self.keys if value.startswith(each.prefix)]
        for each in candidates:
            try:
                return _PROVIDERS[each.provider](each.secret, value[len(each.prefix) :], key)
            except InvalidTag, ValueError:
                continue
        if candidates:
            raise CannotDecrypt("the key of that name in --encryption-config does not decrypt it")
        if value.startswith(ENCRYPTED + b"kms:"):
            raise CannotDecrypt("only the API server can decrypt it")
        raise CannotDecrypt("--encryption-config has no such key; pass the file of that time")


def _keys(document: object) -> Iterator[_Key]:
    for resources in _items(document, "resources"):
        for providers in _items(resources, "providers"):
            for provider in _PROVIDERS:
                for key in _items(lookup(providers, (provider,)), "keys"):
                    yield _key(provider, str(lookup(key, ("name",))), lookup(key, ("secret",)))


def _items(parent: object, name: str) -> list[Any]:
    found = lookup(parent, (name,))
    return found if isinstance(found, list) else []


def _key(provider: str, name: str, encoded: object) -> _Key:
    try:
        secret = base64.b64decode("".join(str(encoded).split()), validate=True)
    except ValueError:
        secret = b""
    sizes = (32,) if provider == "secretbox" else (16, 24, 32)
    if len(secret) not in sizes:
        expected = " or ".join(map(str, sizes))
        raise BadEncryptionConfig(
            f"the secret of the {provider} key {name!r} is not {expected} bytes in base64"
        )
    return _Key(provider, ENCRYPTED + f"{provider}:v1:{name}:".encode(errors="replace"), secret)


def _aesgcm(secret: bytes, data: bytes, key: bytes) -> bytes:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM(secret).decrypt(data[:12], data[12:], key)


def _aescbc(secret: bytes, data: bytes, _: bytes) -> bytes:
    from cryptography.hazmat.primitives import ciphers, padding

    cipher = ciphers.Cipher(ciphers.algorithms.AES(secret), ciphers.modes.CBC(data[:16]))
    decryptor, unpadder = cipher.decryptor(), padding.PKCS7(128).unpadder()
    plain = unpadder.update(decryptor.update(data[16:]) + decryptor.finalize())
    plain += unpadder.finalize()
    # One wrong key in 256 gives valid padding, so check that the result begins like an object.
    if not plain.startswith((b"k8s\0", b'{"', cbor.MAGIC, compression.MAGIC)):
        raise ValueError("wrong key")
    return plain


def _secretbox(secret: bytes, data: bytes, _: bytes) -> bytes:
    from nacl.exceptions import CryptoError
    from nacl.secret import SecretBox

    try:
        return SecretBox(secret).decrypt(data)
    except CryptoError:
        raise ValueError("wrong key") from None


_PROVIDERS: Final[dict[str, Callable[[bytes, bytes, bytes], bytes]]] = {
    "aesgcm": _aesgcm,
    "aescbc": _aescbc,
    "secretbox": _secretbox,
}
