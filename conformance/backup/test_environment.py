"""Environments of operators: endpoints, private CAs, proxies, and variables with quotes."""

import uuid
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest

from conformance.backup.relay import ConnectionFault, http_answer, relay_to
from conformance.backup.stores import ObjectServer, moto_with_tls, running
from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.destination.opening import open_destination
from tests.support.certs import CertFiles, write_certs
from tests.support.messages import pattern, wording

SetVariables = Callable[[Mapping[str, str]], None]


@pytest.fixture(scope="module")
def certs(tmp_path_factory: pytest.TempPathFactory) -> CertFiles:
    return write_certs(tmp_path_factory.mktemp("certs"))


@pytest.fixture(scope="module")
def private_ca_server(
    certs: CertFiles, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ObjectServer]:
    """A server with TLS, by a private CA."""
    with running(moto_with_tls(certs), tmp_path_factory.mktemp("private")) as started:
        yield started


async def open_new_place(server: ObjectServer) -> Destination:
    return await open_destination(f"{server.url}/{uuid.uuid4()}")


async def check_round_trip(server: ObjectServer) -> None:
    place = await open_new_place(server)
    await place.put("c/5", b"five")
    assert await place.get("c/5") == b"five"


@pytest.mark.parametrize("name", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
async def test_s3_endpoint_has_three_variables(
    name: str, server: Callable[[str], ObjectServer], set_variables: SetVariables
):
    moto = server("moto")
    variables = dict(moto.variables())
    address = variables.pop("AWS_ENDPOINT_URL")
    set_variables({**variables, name: address})
    await check_round_trip(moto)


async def test_object_store_variables_may_have_quotes_and_comments(
    server: Callable[[str], ObjectServer], set_variables: SetVariables
):
    moto = server("moto")
    written = {name: f' "{value}"\r\n' for name, value in moto.variables().items()}
    set_variables({**written, "AWS_SESSION_TOKEN": "", "AWS_ENDPOINT": "", "AWS_PROFILE": " "})
    await check_round_trip(moto)


@pytest.mark.parametrize("name", ["AWS_CA_BUNDLE", "SSL_CERT_FILE"])
async def test_object_store_with_a_private_ca_works_by_a_variable(
    name: str,
    private_ca_server: ObjectServer,
    certs: CertFiles,
    set_variables: SetVariables,
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    set_variables(private_ca_server.variables())
    with pytest.raises(
        DestinationError, match=pattern(wording("object_store.unknown_ca", ca="AWS_CA_BUNDLE"))
    ):
        await check_round_trip(private_ca_server)
    monkeypatch.setenv(name, str(certs.ca_cert))
    await check_round_trip(private_ca_server)


async def test_object_store_with_an_unusable_ca_names_it(
    private_ca_server: ObjectServer, set_variables: SetVariables, tmp_path: Path
):
    set_variables({**private_ca_server.variables(), "AWS_CA_BUNDLE": str(tmp_path / "ca.pem")})
    with pytest.raises(
        DestinationError,
        match=pattern(
            wording("object_store.ca_bundle_unreadable", "AWS_CA_BUNDLE", path="…ca.pem")
            + ": No such file"
        ),
    ):
        await check_round_trip(private_ca_server)
    (tmp_path / "ca.pem").write_text("no certificate")
    with pytest.raises(DestinationError, match="No certificates found"):
        await check_round_trip(private_ca_server)


async def test_object_store_reports_http_and_https_mixed_up(
    private_ca_server: ObjectServer,
    server: Callable[[str], ObjectServer],
    set_variables: SetVariables,
):
    moto = server("moto")
    variables = moto.variables()
    set_variables(variables | {"AWS_ENDPOINT_URL": f"https://127.0.0.1:{moto.port}"})
    with pytest.raises(
        DestinationError, match=pattern(wording("object_store.no_tls", endpoint="AWS_ENDPOINT_URL"))
    ):
        await check_round_trip(moto)
    set_variables(variables | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{private_ca_server.port}"})
    with pytest.raises(DestinationError, match=r"s3://backups/\S+ [a-z]"):
        await check_round_trip(moto)


async def test_object_store_uses_a_proxy_except_for_excluded_hosts(
    private_ca_server: ObjectServer,
    certs: CertFiles,
    set_variables: SetVariables,
    monkeypatch: pytest.MonkeyPatch,
):
    set_variables({**private_ca_server.variables(), "AWS_CA_BUNDLE": str(certs.ca_cert)})
    for name in ("NO_PROXY", "no_proxy", "HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"):
        monkeypatch.delenv(name, raising=False)
    async with relay_to(private_ca_server.port) as relay:
        relay.set_fault(ConnectionFault(is_proxy=True))
        monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{relay.port}")
        await check_round_trip(private_ca_server)
        assert set(relay.requests) == {f"CONNECT 127.0.0.1:{private_ca_server.port} HTTP/1.1"}
        relay.requests.clear()
        monkeypatch.setenv("NO_PROXY", "10.0.0.0/8,127.0.0.1")
        await check_round_trip(private_ca_server)
        assert relay.requests == []
        monkeypatch.delenv("NO_PROXY")
        relay.set_fault(ConnectionFault(answer=http_answer("407 Proxy Authentication Required")))
        with pytest.raises(DestinationError, match=pattern(wording("object_store.proxy_password"))):
            await check_round_trip(private_ca_server)


@pytest.mark.parametrize(("style", "path"), [("false", "/backups/x/c/5"), ("true", "/x/c/5")])
async def test_s3_bucket_may_be_in_the_path_or_the_host_name(
    style: str, path: str, server: Callable[[str], ObjectServer], set_variables: SetVariables
):
    moto = server("moto")
    async with relay_to(moto.port) as relay:
        relay.set_fault(ConnectionFault(answer=http_answer("200 OK", "", 'ETag: "1"')))
        variables = moto.variables(relay.port)
        set_variables({**variables, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST": style})
        place = await open_destination(f"{moto.url}/x")
        await place.put("c/5", b"five")
        assert relay.requests == [f"PUT {path} HTTP/1.1"]


async def test_azure_reports_a_wrong_key(
    server: Callable[[str], ObjectServer], set_variables: SetVariables
):
    azurite = server("azurite")
    set_variables({**azurite.variables(), "AZURE_STORAGE_KEY": "d3Jvbmcga2V5"})
    with pytest.raises(
        DestinationError, match=pattern(wording("object_store.access_denied") + " (403 Auth")
    ):
        await check_round_trip(azurite)
