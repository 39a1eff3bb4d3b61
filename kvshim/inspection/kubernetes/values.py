"""Any stored value as something that can be shown. No value raises an exception."""

import base64
import hashlib
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import Any

from kvshim.inspection.kubernetes import cbor, protobuf
from kvshim.inspection.kubernetes.compression import CannotDecompress, decompress
from kvshim.inspection.kubernetes.encryption import (
    ENCRYPTED,
    CannotDecrypt,
    EncryptionConfig,
    describe,
)
from kvshim.inspection.kubernetes.keys import DEFAULT_PREFIX, resource_prefix
from kvshim.inspection.kubernetes.masking import hide, mask_secret
from kvshim.inspection.kubernetes.paths import lookup, parse_path
from kvshim.inspection.kubernetes.strict_json import parse_json
from kvshim.inspection.kubernetes.table import table


class Format(StrEnum):
    OBJECT = auto()
    """A Kubernetes object, stored as protobuf, JSON or CBOR. The content is a dict."""
    JSON = auto()
    """Any other JSON object or array."""
    TEXT = auto()
    BYTES = auto()
    """The content is base64."""
    ENCRYPTED = auto()
    """The content is None, and the warning names the provider and the key."""


class Secrets(Enum):
    HIDE = auto()
    SHOW = auto()


@dataclass(frozen=True, slots=True)
class Value:
    format: Format
    content: Any
    """Always fit for `json.dumps`. Values share parts, so copy it before changing it."""
    size: int
    """Stored bytes."""
    warning: str = ""
    """Why the content is not the whole value, as a phrase to print after the object's name."""
    digest: bytes = b""
    """Tells two values apart whose content is incomplete, or differs only in its formatting."""


class Decoder:
    """Decodes values with the user's keys, and hides Secrets unless asked not to."""

    def __init__(
        self,
        *,
        encryption: EncryptionConfig | None = None,
        secrets: Secrets = Secrets.HIDE,
        prefix: bytes = DEFAULT_PREFIX,
    ) -> None:
        self._encryption = encryption
        self._hiding = secrets is Secrets.HIDE
        self._secrets_prefix = resource_prefix("secrets", prefix=prefix)

    def showing_secrets(self) -> Decoder:
        """A decoder with the same keys, which hides nothing."""
        return Decoder(encryption=self._encryption, secrets=Secrets.SHOW)

    def decode(self, key: bytes, value: bytes) -> Value:
        try:
            plain = self._decrypt(key, value)
        except CannotDecrypt as error:
            warning = f"encrypted ({describe(value)}): {error}"
            return Value(Format.ENCRYPTED, None, len(value), warning, _digest(value))
        try:
            plain = decompress(plain)
        except CannotDecompress as error:
            if self._hiding:  # nothing shows that it is not a Secret
                return Value(Format.TEXT, hide(plain), len(value), str(error), _digest(plain))
            return Value(Format.BYTES, _base64(plain), len(value), str(error), _digest(plain))
        form, content, warning = _parse(plain)
        if self._hiding and form is Format.OBJECT:
            if content["kind"] == "Secret" or key.startswith(self._secrets_prefix):
                mask_secret(content)
        elif self._hiding and (key.startswith(self._secrets_prefix) or _names_secret(plain)):
            form, content = Format.TEXT, hide(plain)  # a damaged Secret still holds its values
        return Value(form, content, len(value), warning, _digest(plain))

    def field(self, key: bytes, value: bytes, path: str) -> Any:  # noqa: ANN401 - JSON
        """What `decode` has at a path, or None; much faster for built-in objects.

        Raises `BadPath`. It does not notice damage or unknown fields outside the path.
        """
        steps = parse_path(path)
        if steps and value.startswith(protobuf.MAGIC) and not key.startswith(self._secrets_prefix):
            try:
                envelope = protobuf.unwrap(value)
                if envelope.kind != "Secret":
                    return protobuf.read_path(envelope, steps)
            except protobuf.DAMAGE:
                return None
        return lookup(self.decode(key, value).content, steps)

    def _decrypt(self, key: bytes, value: bytes) -> bytes:
        if not value.startswith(ENCRYPTED):
            return value
        if self._encryption is not None:
            return self._encryption.decrypt(key, value)
        if value.startswith(ENCRYPTED + b"kms:"):
            raise CannotDecrypt("only the API server can decrypt it")
        raise CannotDecrypt("pass --encryption-config to read it")


def _parse(value: bytes) -> tuple[Format, Any, str]:
    if value.startswith(cbor.MAGIC):
        try:
            value = cbor.to_json(value)
        except ValueError:
            return _damaged(value)
    if value.startswith(protobuf.MAGIC):
        try:
            content, unknown = protobuf.to_object(protobuf.unwrap(value))
        except protobuf.DAMAGE:
            return _damaged(value)
        return Format.OBJECT, content, _unknown_warning(unknown) if unknown else ""
    if value[:64].lstrip().startswith((b"{", b"[")):
        try:
            content = parse_json(value)
        except ValueError:
            pass
        else:
            return Format.OBJECT if _is_object(content) else Format.JSON, content, ""
    try:
        if b"\0" not in value:
            return Format.TEXT, value.decode(), ""
    except UnicodeDecodeError:
        pass
    return Format.BYTES, _base64(value), ""


def _damaged(value: bytes) -> tuple[Format, str, str]:
    warning = "damaged: it begins like a Kubernetes object, but cannot be decoded"
    return Format.BYTES, _base64(value), warning


def _base64(value: bytes) -> str:
    return base64.b64encode(value).decode()


def _is_object(content: object) -> bool:
    return (
        isinstance(content, dict)
        and isinstance(content.get("apiVersion"), str)
        and isinstance(content.get("kind"), str)
        and isinstance(content.get("metadata"), dict)
    )


def _names_secret(value: bytes) -> bool:
    """Whether a value that is not a valid object was a Secret, under whatever key."""
    if value.startswith(protobuf.MAGIC):
        return b"Secret" in value[:32]
    return (b"Secret" if value.startswith(cbor.MAGIC) else b'"kind":"Secret"') in value


def _unknown_warning(unknown: list[str]) -> str:
    more = f" and {len(unknown) - 1} more" if len(unknown) > 1 else ""
    return (
        f"incomplete: kvshim has the types of Kubernetes {table().kubernetes}, which lack "
        f"{unknown[0]}{more}; if the cluster is newer, upgrade kvshim"
    )


def _digest(value: bytes) -> bytes:
    return hashlib.sha256(value).digest()
