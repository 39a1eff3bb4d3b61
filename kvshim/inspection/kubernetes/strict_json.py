"""Parses stored JSON, and refuses what later steps could not write as JSON, YAML or UTF-8."""

import json
import math
import re
from typing import Any, Final

MAX_DEPTH: Final = 120
"""Printing and comparing recurse. The deepest schemas of custom resources have about half this."""

_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")


def parse_json(data: bytes) -> Any:  # noqa: ANN401 - JSON
    """Raises ValueError, also for NaN, infinity, half a surrogate pair and deep nesting."""
    text = data.decode()
    try:
        content = _DECODER.decode(text)
    except RecursionError:
        raise ValueError("nested too deeply") from None
    if text.count("{") + text.count("[") > MAX_DEPTH:
        check_depth(content)
    if _SURROGATE.search(text):
        json.dumps(content, ensure_ascii=False).encode()
    return content


def _finite(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError("not a finite number")
    return number


def check_depth(content: object) -> None:
    """Raises ValueError if `content` has more than `MAX_DEPTH` levels."""
    level: list[Any] = [content] if isinstance(content, dict | list) else []
    for _ in range(MAX_DEPTH):
        level = [
            child
            for parent in level
            for child in (parent.values() if type(parent) is dict else parent)
            if type(child) is dict or type(child) is list
        ]
        if not level:
            return
    raise ValueError("nested too deeply")


_DECODER: Final = json.JSONDecoder(parse_float=_finite, parse_constant=_finite)
