"""Values that an API server with `--storage-compression-config` has stored."""

import pytest

from kvshim.inspection.kubernetes.compression import PLAIN_BYTES_MAX
from kvshim.inspection.kubernetes.values import Decoder, Format, Secrets
from tests.inspection.kubernetes.stored import as_json, as_protobuf, deflated, framed

KEY, SECRET_KEY = b"/registry/configmaps/shop/a", b"/registry/secrets/shop/a"
OBJECT = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"b": "c"}}
SECRET = OBJECT | {"kind": "Secret", "data": {"password": "aHVudGVyMg=="}}
PLAIN = as_protobuf(OBJECT)


@pytest.mark.parametrize("encode", [as_protobuf, as_json])
@pytest.mark.parametrize("compress", [deflated, framed])
def test_compressed_object_is_the_same_object(encode, compress):
    stored, decoder = compress(encode(OBJECT)), Decoder()
    value, plain = decoder.decode(KEY, stored), decoder.decode(KEY, encode(OBJECT))
    assert (value.format, value.content, value.warning) == (Format.OBJECT, OBJECT, "")
    assert (value.size, value.digest) == (len(stored), plain.digest)
    assert decoder.field(KEY, stored, "data.b") == "c"


@pytest.mark.parametrize("key", [SECRET_KEY, b"/other-prefix/secrets/shop/a"])
@pytest.mark.parametrize("damage", [b"", b"x"])
def test_compressed_secret_stays_hidden(key, damage):
    stored = deflated(as_protobuf(SECRET)) + damage
    hidden = Decoder().decode(key, stored).content
    assert hidden != Decoder(secrets=Secrets.SHOW).decode(key, stored).content
    assert "aHVudGVyMg" not in str(hidden)


@pytest.mark.parametrize(
    "stored",
    [
        framed(PLAIN)[:-1] + b"!",
        framed(b"")[:6],
        framed(PLAIN, algorithm=2),
        framed(b"", algorithm=1),
        framed(b"\x05not deflate", algorithm=1),
        framed(deflated(PLAIN)[9:-1], algorithm=1),
        framed(deflated(PLAIN)[9:] + b"more", algorithm=1),
        deflated(PLAIN, length=0),
        deflated(PLAIN, length=len(PLAIN) + 1),
        deflated(bytes(PLAIN_BYTES_MAX + 1)),
    ],
    ids=lambda stored: stored[4:12].hex(),
)
def test_frame_that_cannot_be_read_is_shown_as_bytes_with_a_warning(stored):
    value = Decoder(secrets=Secrets.SHOW).decode(KEY, stored)
    assert (value.format, bool(value.warning)) == (Format.BYTES, True)
