"""Renders /metrics with the same format, order and number syntax as Go's Prometheus client.

Scripts also parse these lines with grep and cut. So whole numbers have no decimal point, families
are sorted by name, and counters keep their names, with or without `_total`. Any thread.
"""

import math
from collections.abc import Iterable, Iterator
from functools import lru_cache

from kvshim.metrics.families import Family

WHOLE_BELOW = 1e6
"""Go writes an exponent from this value on."""

SERIES_REMEMBERED_MAX = 8_192


def render(families: Iterable[Family]) -> bytes:
    """The page in the text format, version 0.0.4."""
    shown = sorted(family for family in families if family.samples)
    return "".join([line for family in shown for line in _lines(family)]).encode()


def go_number(value: float) -> str:
    """A number as `strconv.FormatFloat(value, 'g', -1, 64)` writes it."""
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else ("+Inf" if value > 0 else "-Inf")
    if abs(value) < WHOLE_BELOW:
        whole = int(value)
        return str(whole) if whole == value else repr(float(value))
    text = repr(float(value))
    if "e" in text:
        return text
    digits, _, fraction = text.partition(".")
    sign, digits = ("-", digits[1:]) if digits[0] == "-" else ("", digits)
    mantissa = f"{digits[0]}.{digits[1:]}{fraction}".rstrip("0").rstrip(".")
    return f"{sign}{mantissa}e+{len(digits) - 1:02}"


def _lines(family: Family) -> Iterator[str]:
    name = family.name
    text = family.documentation.replace("\\", r"\\").replace("\n", r"\n")
    yield f"# HELP {name} {text}\n# TYPE {name} {family.type}\n"
    for sample in family.samples:
        series = _series(sample.name, tuple(sample.labels.items()))
        yield f"{series} {go_number(sample.value)}\n"


@lru_cache(maxsize=SERIES_REMEMBERED_MAX)
def _series(name: str, labels: tuple[tuple[str, str], ...]) -> str:
    """Name and labels of a series. Labels are sorted by name, with a bucket's bound at the end."""
    if not labels:
        return name
    ordered = sorted(labels, key=lambda label: (label[0] == "le", label[0]))
    return f"{name}{{{','.join([_label(key, value) for key, value in ordered])}}}"


def _label(key: str, value: str) -> str:
    escaped = value.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")
    return f'{key}="{escaped}"'
