"""Reads the text that people write: settings, tokens, URLs and queries. Any thread.

Text is UTF-8, unless a byte order mark says that it is UTF-16. Nothing is guessed. This is in
`raft` because `pglog` needs it too.
"""

import errno
from pathlib import Path
from typing import Final

import webencodings

from raft.paths import read_settings

QUOTES: Final = "\"'\u201c\u201d\u201e\u2018\u2019\u201a"
"""Straight ones, and those into which web pages and word processors turn them."""

NUL_BYTES: Final = "it contains NUL bytes, so it is not UTF-8 text: save the file as UTF-8"


def decode_text(data: bytes, errors: str = "strict") -> str:
    """The text without its byte order mark. Raises `ValueError`, which names the invalid line."""
    try:
        text: str = webencodings.decode(data, webencodings.UTF8, errors)[0]
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ValueError(
            f"line {line} is not valid {error.encoding.upper()}: save the file as UTF-8"
        ) from None
    return text


def read_text(path: Path, errors: str = "strict") -> str:
    """The text of `read_settings`. Raises `OSError`, with EILSEQ if the file is not text."""
    try:
        text = decode_text(read_settings(path), errors)
    except ValueError as reason:
        raise OSError(errno.EILSEQ, str(reason), str(path)) from None
    if "\0" in text:
        raise OSError(errno.EILSEQ, NUL_BYTES, str(path))
    return text


def is_quoted(text: str) -> bool:
    return len(text) > 1 and text[0] in QUOTES and text[-1] in QUOTES


def unquoted(text: str) -> str:
    """The text without surrounding white space and one pair of quotes.

    A quote at only one end stays: it may belong to a password.
    """
    text = text.strip()
    return text[1:-1].strip() if is_quoted(text) else text
