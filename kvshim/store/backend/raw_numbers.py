"""Integers in the pages of a database (sqlite.org/fileformat.html)."""


def varint_at(data: bytes, start: int) -> tuple[int, int]:
    """A signed number of 64 bits, and where it ends. Raises `IndexError`."""
    if data[start] < 0x80:
        return data[start], start + 1
    number = 0
    for at in range(start, start + 8):
        number = number << 7 | data[at] & 0x7F
        if data[at] < 0x80:
            return number, at + 1
    number = number << 8 | data[start + 8]
    return number - (number >> 63 << 64), start + 9
