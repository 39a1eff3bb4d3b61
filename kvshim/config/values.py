"""Parses values as Go's `flag` package does, so that kvshim accepts what etcd accepts.

Pure functions. Each raises ValueError with only the reason. The caller adds the name of the flag,
the variable or the key.
"""

import re
from collections.abc import Mapping

_TRUE = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_FALSE = frozenset({"0", "f", "F", "FALSE", "false", "False"})

_NANOSECONDS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,  # micro sign
    "μs": 1_000,  # Greek mu: Go takes both
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
_DURATION_PART = re.compile(r"(\d+\.?\d*|\.\d+)(ns|us|µs|μs|ms|s|m|h)")
_SIZE_UNITS = "KMGT"
_SIZE = re.compile(rf"(\d+(?:\.\d+)?) ?([{_SIZE_UNITS}])(i?)B?", re.IGNORECASE | re.ASCII)
_DIGITS = re.compile(r"[0-9][0-9a-zA-Z_]*")
_BASES = {"0x": 16, "0o": 8, "0b": 2}


def parse_bool(text: str) -> bool:
    """Parse a bool as Go's `strconv.ParseBool` does: 1, t, true and their opposites, not `yes`."""
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise ValueError("expected true or false")


def parse_int(text: str, low: int, high: int, expected: str = "a whole number") -> int:
    """Parse a whole number in Go's base-0 notation (0x, 0o, 0b, leading 0, underscores).

    `expected` describes the accepted values in the error.
    """
    sign, digits = (-1, text[1:]) if text.startswith("-") else (1, text.removeprefix("+"))
    base = _BASES.get(digits[:2].lower(), 10)
    if base == 10 and len(digits) > 1 and digits.startswith("0"):
        base = 8
    try:
        if not _DIGITS.fullmatch(digits):  # int() accepts spaces and digits of other scripts
            raise ValueError
        value = sign * int(digits, base)
    except ValueError:
        raise ValueError(f"expected {expected}") from None
    if not low <= value <= high:
        raise ValueError(f"expected a whole number from {low} to {high}")
    return value


def parse_size(text: str) -> int | None:
    """Parse bytes with a unit, as people and Kubernetes write them: 8Gi, 8GiB, 1.5GB, 500M.

    None if there is no unit, or if the size is not a whole number of bytes.
    """
    match = _SIZE.fullmatch(text)
    if match is None:
        return None
    number, unit, binary = match[1], match[2], match[3]
    unit_bytes = (1024 if binary else 1000) ** (_SIZE_UNITS.index(unit.upper()) + 1)
    size, rest = divmod(_scaled(number, len(number)) * unit_bytes, 10 ** len(number))
    return None if rest else size


def _scaled(number: str, places: int) -> int:
    """A decimal number times 10 to the power of `places`, exactly; it has no more decimals."""
    whole, _, decimals = number.partition(".")
    return int(whole + decimals.ljust(places, "0"))


def parse_duration(text: str) -> int:
    """Parse a duration such as `100ms`, `1.5h` or `5m0s` to nanoseconds. `0` needs no unit."""
    sign, rest = (-1, text[1:]) if text.startswith("-") else (1, text.removeprefix("+"))
    if rest == "0":
        return 0
    total, position = 0, 0
    for part in _DURATION_PART.finditer(rest):
        if part.start() != position:
            break
        total += _scaled(part[1], len(rest)) * _NANOSECONDS[part[2]]
        position = part.end()
    if position == 0 or position != len(rest):
        raise ValueError("expected a duration with a unit, such as 100ms, 5s or 10m")
    total //= int(10 ** len(rest))
    if total >= 2**63:
        raise ValueError("expected a duration below 292 years")
    return sign * total


def parse_strings(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list; an empty text is the empty list.

    White space around items is stripped: a name or path with it would never match.
    """
    return tuple(item.strip() for item in text.split(",")) if text else ()


def parse_gates(text: str, known: Mapping[str, bool]) -> dict[str, bool]:
    """Parse `Name=true,Other=false`. Raises ValueError for a name that is not in `known`."""
    gates: dict[str, bool] = {}
    for item in filter(None, text.split(",")):
        name, separator, value = (part.strip() for part in item.partition("="))
        if not separator:
            raise ValueError(f"missing bool value for {name}")
        if name not in known:
            raise ValueError(f"unrecognized feature gate: {name}")
        try:
            gates[name] = parse_bool(value)
        except ValueError as error:
            raise ValueError(f"{name}={value}: {error}") from None
    return gates
