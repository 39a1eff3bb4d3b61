"""Hides the values of Secrets, so that no output can forget to."""

import hashlib
import re
from typing import Any, Final

# Tools copy the whole Secret into an annotation: kubectl's last-applied-configuration, and the
# like of Rancher, kapp and OpenShift.
_COPYING_ANNOTATION: Final = re.compile(r"applied|original|token-secret", re.IGNORECASE)
_COPY: Final = re.compile(r'"(data|stringData)"\s*:')

HIDDEN: Final = "(hidden)"


class Hidden(str):
    """Prints as `(hidden)`. Its digest lets a diff say that the value has changed."""

    digest: bytes


def hide(value: object) -> Hidden:
    hidden = Hidden(HIDDEN)
    hidden.digest = hashlib.sha256(ascii(value).encode()).digest()
    return hidden


def mask_secret(secret: dict[str, Any]) -> None:
    """Replace a Secret's values, and the annotations that repeat them. Their names stay.

    Only the top level is changed, since other values may share what is below it.
    """
    for field in secret.keys() & {"data", "stringData"}:
        data = secret[field]
        if isinstance(data, dict):
            secret[field] = {name: hide(value) for name, value in data.items()}
        else:
            secret[field] = hide(data)
    metadata = secret.get("metadata")
    annotations = metadata.get("annotations") if isinstance(metadata, dict) else None
    if isinstance(annotations, dict):
        copies = {
            name: hide(value)
            for name, value in annotations.items()
            if _COPYING_ANNOTATION.search(name) or _COPY.search(str(value))
        }
        secret["metadata"] = {**secret["metadata"], "annotations": annotations | copies}
