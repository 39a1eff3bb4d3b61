"""An object store's refusal is given its true cause, and no secret."""

import os
import re
import ssl
import subprocess

import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.opening import open_destination
from tests.backup.mock_s3 import URL, mock_s3
from tests.support.messages import says, wording

CAP = "Cannot download file, download bandwidth or transaction (Class B) cap exceeded."


async def refusal_of(request: str, argument: object = "name") -> str:
    with pytest.raises(DestinationError) as refusal:
        await getattr(await open_destination(URL), request)(argument)
    return str(refusal.value)


def self_signed(folder, *options: str, address="127.0.0.1") -> ssl.SSLContext:
    certificate, key = folder / "store.crt", folder / "store.key"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=store"
    files = ["-out", certificate, "-keyout", key, "-addext", f"subjectAltName=IP:{address}"]
    subprocess.run([*request.split(), *files, *options], check=True, capture_output=True)
    (context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(certificate, key)
    return context


@pytest.mark.long
async def test_self_signed_certificate_that_is_a_ca_is_cured_as_advised(tmp_path, monkeypatch):
    async def try_with(*options: str, address: str = "127.0.0.1") -> str:
        with mock_s3(monkeypatch, self_signed(tmp_path, *options, address=address)):
            monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "store.crt"))
            return await refusal_of("get")

    said = await try_with("-addext", "basicConstraints=CA:TRUE")
    assert says(said, wording("object_store.certificate_is_ca", ca="AWS_CA_BUNDLE"))
    advised = re.search("`(.+)`", said)[1].split()
    assert "NoSuchKey" in await try_with(*advised)
    said = await try_with(*advised, address="127.0.0.2")
    assert says(said, wording("object_store.certificate_is_invalid"))


async def test_cap_of_the_provider_is_named(monkeypatch):
    with mock_s3(monkeypatch) as s3:
        s3.refusals = dict.fromkeys(
            ("get", "head", "bulk_delete", "delete"), (403, "AccessDenied", CAP)
        )
        assert says(await refusal_of("get"), wording("object_store.cap_exceeded"))
        assert " cap " in await refusal_of("exists")
        assert " cap " in await refusal_of("delete", ["name"])


@pytest.mark.parametrize("name", ["AWS_ENDPOINT_URL", "AWS_CA_BUNDLE", "AWS_REGION"])
async def test_second_assignment_in_a_variable_is_not_shown(monkeypatch, name):
    with mock_s3(monkeypatch):
        monkeypatch.setenv(name, f"{os.getenv(name, 'value')} AWS_SECRET_ACCESS_KEY=hidden")
        assert "hidden" not in await refusal_of("get")
