"""Reports become JSON and back, also between versions that know different keys."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Annotated, Literal, NewType

import pytest

from kvshim.base.json_values import HEX, INLINE, OMIT_NONE, Key, from_json, to_json

Id = NewType("Id", int)


class Colour(Enum):
    RED = "red"


@dataclass(frozen=True, slots=True)
class Part:
    id: Id
    colour: Colour = Colour.RED
    owner: Annotated[int, HEX] = 0


@dataclass(frozen=True, slots=True)
class Report:
    destination: Annotated[str, Key("place")]
    parts: Sequence[Part] = ()
    seconds: float = 0.0
    leader: Id | None = None
    revision: Annotated[int | None, OMIT_NONE] = None
    sizes: Mapping[str, int] = field(default_factory=dict)
    role: Literal["voter", "spare"] = "voter"


def test_report_becomes_json_in_the_order_of_its_fields_and_back():
    report = Report("s3://b", (Part(Id(7), owner=26),), 1.5, sizes={"a": 1})
    text = json.dumps(to_json(report))
    assert text == (
        '{"place": "s3://b", "parts": [{"id": 7, "colour": "red", "owner": "1a"}],'
        ' "seconds": 1.5, "leader": null, "sizes": {"a": 1}, "role": "voter"}'
    )
    assert from_json(Report, json.loads(text)) == report
    assert to_json(Part(Id(7)))["owner"] == ""
    assert to_json(Report("", revision=0))["revision"] == 0


@dataclass(frozen=True, slots=True)
class Outer:
    name: str
    part: Annotated[Part, INLINE] = Part(Id(0))


def test_inline_field_shares_the_outer_object_and_may_be_absent():
    value = {"name": "a", "id": 7, "colour": "red", "owner": ""}
    assert to_json(Outer("a", Part(Id(7)))) == value
    assert from_json(Outer, value) == Outer("a", Part(Id(7)))
    assert from_json(Outer, {"name": "a"}) == Outer("a")


def test_missing_keys_get_defaults_and_unknown_keys_are_ignored():
    value = {"place": "x", "seconds": 2, "new": 1, "parts": [{"id": 1, "new": []}]}
    assert from_json(Report, value) == Report("x", (Part(Id(1)),), 2)


@pytest.mark.parametrize(
    ("value", "named"),
    [
        ([], "JSON object"),
        ({}, "place"),
        ({"place": None}, "place"),
        ({"place": "", "parts": "ab"}, "parts"),
        ({"place": "", "parts": [{"id": True}]}, "parts.id"),
        ({"place": "", "parts": [{"id": 1, "colour": []}]}, "parts.colour"),
        ({"place": "", "parts": [{"id": 1, "owner": "x"}]}, "parts.owner"),
        ({"place": "", "sizes": {"a": "1"}}, "sizes"),
        ({"place": "", "role": "king"}, "role"),
    ],
)
def test_invalid_value_is_refused_with_its_key(value, named):
    with pytest.raises(ValueError, match=named):
        from_json(Report, value)
