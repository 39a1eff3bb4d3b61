"""Values in CBOR. conformance/kubernetes reads those of a real API server."""

import random

import cbor2
import pytest

from kvshim.inspection.kubernetes.cbor import MAGIC
from kvshim.inspection.kubernetes.values import Decoder, Format

KEY = b"/registry/example.com/widgets/shop/a"


def stored(kind, data):
    head = {b"apiVersion": b"example.com/v1", b"kind": kind, b"metadata": {}}
    return MAGIC + cbor2.dumps(head | {b"data": data})


def test_byte_strings_are_text():
    value = Decoder().decode(KEY, stored(b"Widget", {b"a": ["ü".encode(), 1, 0.5, True, None]}))
    assert (value.format, value.content["data"]) == (
        Format.OBJECT,
        {"a": ["ü", 1, 0.5, True, None]},
    )


def test_a_secret_is_hidden_whole_or_damaged():
    secret = stored(b"Secret", {b"password": b"hunter2"})
    assert Decoder().field(KEY, secret, "data.password") == "(hidden)"
    assert Decoder().decode(KEY, secret[:-1]).content == "(hidden)"


@pytest.mark.parametrize(
    "value",
    [
        stored(b"Widget", 1) + b"\0",
        stored(b"Widget", float("nan")),
        stored(b"Widget", b"\xff"),
        stored(b"Widget", [cbor2.CBORTag(28, [1]), cbor2.CBORTag(29, 0)]),
        MAGIC + b"\x81" * 100_000,
    ],
    ids=["trailing byte", "nan", "not text", "shared value", "deep"],
)
def test_what_kubernetes_does_not_write_is_reported(value):
    assert Decoder().decode(KEY, value).warning.startswith("damaged")


def test_any_damage_is_decoded_or_reported(seed):
    chance = random.Random(seed)
    for _ in range(2000):
        value = bytearray(stored(b"Widget", {b"a": [b"text", 1 << 40, 0.1]}))
        for _ in range(2):
            value[chance.randrange(len(MAGIC), len(value))] = chance.randrange(256)
        found = Decoder().decode(KEY, bytes(value))
        assert isinstance(found.content, dict) or found.warning
