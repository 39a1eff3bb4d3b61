"""Custom resources as the API server stores them with the feature gate CBORServingAndStorage."""

import io
import json
from typing import Final

from kvshim.inspection.kubernetes.strict_json import MAX_DEPTH

MAGIC: Final = b"\xd9\xd9\xf7"

_TAGS: Final = (*range(262), 1004, 43000, 55799)
"""cbor2 interprets many of these, and some let a small value grow huge. Kubernetes stores none."""


def to_json(value: bytes) -> bytes:
    """The JSON form of a value that begins with `MAGIC`. Raises ValueError."""
    import cbor2

    stream = io.BytesIO(value.removeprefix(MAGIC))
    try:
        content = cbor2.CBORDecoder(
            stream,
            semantic_decoders=dict.fromkeys(_TAGS, _refuse_tag),
            max_depth=MAX_DEPTH,
            strict_hashable_types=True,
        ).decode()
        if stream.read(1) or not isinstance(content, dict):
            raise ValueError("not a single map")
        return json.dumps(_with_text(content), allow_nan=False).encode()
    except (cbor2.CBORError, TypeError) as error:
        raise ValueError("not what Kubernetes writes") from error


def _refuse_tag(*_: object) -> None:
    raise ValueError("a tag")


def _with_text(content: object) -> object:
    """Kubernetes writes all strings as bytes."""
    if isinstance(content, dict):
        return {_with_text(name): _with_text(each) for name, each in content.items()}
    if isinstance(content, list):
        return [_with_text(each) for each in content]
    return content.decode() if isinstance(content, bytes) else content
