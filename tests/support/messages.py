"""Assertions on kvshim's own messages, whose wording stands only in `messages.toml`.

    assert says(stderr, wording("config_file.empty", path=path))
    with pytest.raises(ConfigError, match=pattern(wording("flags.name_empty", "--name"))):

In an expected text, `…` stands for any text. `tests/project/test_wordings.py` keeps the golden file
true to the source.
"""

import re
import string
import tomllib
from pathlib import Path

ANY = "…"
GOLDEN = Path(__file__).with_suffix(".toml")
WORDINGS = {
    f"{subject}.{cause}": text
    for subject, causes in tomllib.loads(GOLDEN.read_text(encoding="utf-8")).items()
    for cause, text in causes.items()
}


def wording(cause: str, /, *named: str, **values: object) -> str:
    """The message of `cause`, with `values` in its placeholders and `…` in the others.

    `named` are the flags, files and commands that the message must name, however it is worded.
    """
    if cause not in WORDINGS:
        raise AssertionError(f"{cause} is not in {GOLDEN.name}")
    template = WORDINGS[cause]
    places = {name: ANY for _, name, _, _ in string.Formatter().parse(template) if name}
    if unknown := values.keys() - places.keys():
        raise AssertionError(f"{cause} has no placeholder {sorted(unknown)}: {template}")
    text = template.format_map(places | values)
    for name in named:
        if not re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", text):
            raise AssertionError(f"{cause} does not name {name}: {template}")
    return text


def pattern(*expected: str) -> str:
    """A regular expression that finds any of the texts."""
    return f"(?s:{'|'.join(map(_regex, expected))})"


def says(text: str | bytes | BaseException, *expected: str) -> bool:
    """Whether `text` contains any of `expected`, which may be folded or in a JSON string there."""
    if isinstance(text, bytes | bytearray):
        text = text.decode(errors="replace")
    elif isinstance(text, BaseException):
        text = str(text)
    plain = re.sub(r"\n *", " ", text).replace('\\"', '"')
    return any(re.search(pattern(*expected), form) for form in (text, plain))


def without_progress(output: str) -> str:
    """A command in a process of its own may be slow enough to say that it still works."""
    line = r"[^\r\n]*".join(map(re.escape, wording("waiting.still").split(ANY)))
    return re.sub(rf"{line}\n", "", output)


def _regex(expected: str) -> str:
    first, *rest = (re.escape(piece).replace(r"\ ", " ") for piece in expected.split(ANY))
    if not rest:
        return first
    # Atomic groups and the anchor keep a search that fails in a long log from backtracking.
    middle = "".join(f"(?>.*?{piece})" for piece in rest[:-1])
    return (first or r"\A") + f"{middle}.*?{rest[-1]}"
