"""Values that the API server encrypted. conformance/kubernetes reads those of a real one."""

import base64

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from kvshim.inspection.kubernetes.encryption import BadEncryptionConfig, EncryptionConfig
from kvshim.inspection.kubernetes.values import Decoder, Format, Secrets
from tests.inspection.kubernetes.stored import deflated
from tests.support.messages import says, wording

KEY = b"/registry/secrets/shop/db"
PLAIN = (
    b'{"apiVersion":"v1","kind":"Secret","metadata":{"name":"db"},'
    b'"data":{"password":"aHVudGVyMg=="}}'
)
RIGHT, WRONG = bytes(range(32)), bytes(32)
# PLAIN, sealed with RIGHT by golang.org/x/crypto/nacl/secretbox.
SEALED = base64.b64decode(
    "ZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXp72uxwNgdzZwWw1g0Yu/5MBHmb+LlT4Kubw5RM+hW+gW4PiBSFj88lf4Q2YMdv"
    "6Lvt3E3YOiJS74WRd2MDIimmR6/xw30wvBs7YcMuKPnW/xAiqXYW6kwp+cr4cIAk4dexNd/bcsO4LXvf/LQaWpuY"
)
PROVIDERS = ["aesgcm", "aescbc", "secretbox"]


def encrypted(provider, plain=PLAIN):
    padding = 16 - len(plain) % 16
    cbc = Cipher(algorithms.AES(RIGHT), modes.CBC(bytes(16))).encryptor()
    data = {
        "aesgcm": bytes(12) + AESGCM(RIGHT).encrypt(bytes(12), plain, KEY),
        "aescbc": bytes(16) + cbc.update(plain + bytes([padding]) * padding),
        "secretbox": SEALED,
    }
    return f"k8s:enc:{provider}:v1:007:".encode() + data[provider]


def config(provider, *secrets, name="007"):
    keys = ", ".join(f"{{name: {name}, secret: {base64.b64encode(s).decode()}}}" for s in secrets)
    providers = f"[{{identity: {{}}}}, {{{provider}: {{keys: [{keys}]}}}}]"
    return f"kind: EncryptionConfiguration\nresources: [{{providers: {providers}}}]"


def decoder(text, secrets=Secrets.SHOW):
    return Decoder(encryption=EncryptionConfig.parse(text), secrets=secrets)


@pytest.mark.parametrize("provider", ["aesgcm", "aescbc"])
def test_the_right_key_opens_a_value_that_was_compressed_first(provider):
    value = decoder(config(provider, RIGHT)).decode(KEY, encrypted(provider, deflated(PLAIN)))
    assert value.content["data"] == {"password": "aHVudGVyMg=="}


@pytest.mark.parametrize("provider", PROVIDERS)
def test_the_right_key_opens_a_value_and_a_secret_stays_hidden(provider):
    text, stored = config(provider, WRONG, RIGHT), encrypted(provider)
    assert decoder(text).field(KEY, stored, "data.password") == "aHVudGVyMg=="
    assert decoder(text, Secrets.HIDE).field(KEY, stored, "data.password") == "(hidden)"


@pytest.mark.parametrize("provider", PROVIDERS)
def test_a_wrong_missing_or_absent_key_is_said(provider):
    cases = [
        (decoder(config(provider, WRONG)), wording("kubernetes.wrong_key")),
        (decoder(config(provider, RIGHT, name="other")), wording("kubernetes.missing_key")),
        (Decoder(), wording("kubernetes.no_keys")),
    ]
    for each, message in cases:
        value = each.decode(KEY, encrypted(provider))
        assert (value.format, value.content) == (Format.ENCRYPTED, None)
        assert says(value.warning, message)
        assert f"{provider}, key 007" in value.warning


@pytest.mark.parametrize("provider", PROVIDERS)
def test_a_truncated_value_stays_encrypted(provider):
    stored, opener = encrypted(provider), decoder(config(provider, RIGHT))
    formats = {opener.decode(KEY, stored[:end]).format for end in range(8, len(stored))}
    assert formats == {Format.ENCRYPTED}


def test_a_value_of_a_key_service_is_named():
    value = decoder(config("aesgcm", RIGHT)).decode(KEY, b"k8s:enc:kms:v2:vault:\x01")
    assert "kms, plugin vault" in value.warning


@pytest.mark.parametrize(
    "text",
    [
        "secret: hunter2: [",
        "hunter2",
        b"\xff hunter2",
        config("aesgcm", RIGHT).replace("secret: ", "secret: hunter2"),
        config("secretbox", bytes(16)),
    ],
)
def test_an_invalid_file_is_refused_without_quoting_it(text):
    with pytest.raises(BadEncryptionConfig) as raised:
        EncryptionConfig.parse(text)
    assert "hunter2" not in str(raised.value)
