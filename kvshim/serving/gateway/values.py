"""Splits a stream of JSON objects into objects as its bytes arrive. No I/O.

Only strings and brackets count here; the parser checks whether an object is well-formed.
"""

import re

from kvshim.base.errors import Code, RequestError

_OUTSIDE = re.compile(rb'["{}\[\]]')
_INSIDE = re.compile(rb'["\\]')
SPACE = b" \t\r\n"


class NotJson(RequestError):
    code = Code.INVALID_ARGUMENT


class ValueReader:
    """Holds at most one unfinished object, of at most `size_max` bytes."""

    def __init__(self, size_max: int) -> None:
        self._size_max = size_max
        self._data = bytearray()
        self._position = 0
        """How far `_data` has been scanned."""
        self._depth = 0
        self._is_string = False

    def read(self, data: bytes) -> list[bytes]:
        """The objects that `data` completes; NotJson for other data and oversized objects."""
        self._data += data
        values = []
        while (end := self._end()) is not None:
            values.append(bytes(self._data[:end]))
            del self._data[:end]
            self._position = 0
        if len(self._data) > self._size_max:
            raise NotJson("JSON value is too large")
        return values

    def _end(self) -> int | None:
        """Where the first object ends; None if it is unfinished."""
        data = self._data
        if not self._depth:
            del data[: len(data) - len(data.lstrip(SPACE))]
            if data and data[0] != ord("{"):
                raise NotJson(f"proto: syntax error: unexpected token {chr(data[0])}")
        while found := (_INSIDE if self._is_string else _OUTSIDE).search(data, self._position):
            byte, self._position = found[0], found.end()
            if byte == b'"':
                self._is_string = not self._is_string
            elif byte == b"\\":
                if self._position == len(data):
                    # The escaped character is not here yet: scan both when it is.
                    self._position -= 1
                    return None
                self._position += 1
            elif byte in b"{[":
                self._depth += 1
            else:
                self._depth -= 1
                if not self._depth:
                    return self._position
        self._position = len(data)
        return None
