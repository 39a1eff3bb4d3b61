"""Paths into an object: `spec.containers[0].image`, `metadata.labels["app.kubernetes.io/name"]`."""

import json
import re
from functools import lru_cache
from typing import Any, Final

Path = tuple[str | int, ...]

_BARE: Final = r"""[^.\[\]"'\s*]+"""
_STEP: Final = re.compile(
    rf"""(?:^|\.)(?P<bare>{_BARE})"""
    r"""|\[(?P<index>-?[0-9]{1,9})\]"""
    r"""|\[(?P<json>"(?:[^"\\]|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*")\]"""
    r"""|\['(?P<quoted>[^']*)'\]"""
)


class BadPath(ValueError):
    """The message is for the user."""


@lru_cache(maxsize=256)
def parse_path(text: str) -> Path:
    """The steps of a path. It may begin with `.` or `$.`, as in jq and JSONPath."""
    rest = re.sub(r"^\$(?=[.\[]|$)", "", text)
    steps: list[str | int] = []
    position = 1 if rest == "." else 0
    while position < len(rest):
        step = _STEP.match(rest, position)
        if step is None:
            raise BadPath(
                f"invalid path {text!r}: write it like spec.containers[0].image "
                'or metadata.labels["app.kubernetes.io/name"]'
            )
        if step["index"]:
            steps.append(int(step["index"]))
        elif step["json"]:
            steps.append(json.loads(step["json"], strict=False))
        else:
            steps.append(step["bare"] or step["quoted"])
        position = step.end()
    return tuple(steps)


@lru_cache(maxsize=256)
def format_path(path: Path) -> str:
    """The text that `parse_path` reads as these steps."""
    text = ""
    for step in path:
        if isinstance(step, str) and step != "$" and re.fullmatch(_BARE, step):
            text += f".{step}" if text else step
        else:
            text += f"[{json.dumps(step, ensure_ascii=False)}]"
    return text


def lookup(content: object, path: Path) -> Any:  # noqa: ANN401 - JSON
    """What JSON holds at a path, or None."""
    for step in path:
        if isinstance(content, dict):
            content = content.get(step)
        elif isinstance(content, list) and isinstance(step, int):
            content = content[step] if -len(content) <= step < len(content) else None
        else:
            return None
    return content
