"""Addresses, pings, limits, TLS and stopping, by the same tests as for grpcio."""

import asyncio
import contextlib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc

from kvshim.config.model import TlsVersion
from kvshim.metrics.registry import Metrics
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.server import Http2Server
from tests.serving.transport import server_cases as server
from tests.serving.transport import tls_cases as tls
from tests.serving.transport.serving import RANGE, SERVICE, LogBook, Served, serving, unary
from tests.serving.transport.tls_cases import authority
from tests.support.authority import Authority
from tests.support.messages import wording
from tests.support.waiting import async_wait_until

OF_GRPCIO_ALONE = {
    "test_the_defaults_of_server_options_are_etcds",
    "test_flags_that_grpcio_cannot_obey_are_refused_by_name",
    "test_cipher_suites_that_come_after_grpc_was_loaded_are_refused",
    "test_cipher_suites_are_obeyed",
    "test_only_allowed_hostnames_are_served",
}
__all__ = ["authority"]

globals().update(
    {
        name: story
        for module in (server, tls)
        for name, story in vars(module).items()
        if name.startswith("test_") and name not in OF_GRPCIO_ALONE
    }
)


async def test_the_lowest_version_of_tls_is_obeyed(authority: Authority):
    suite = "ECDHE-ECDSA-AES128-GCM-SHA256"
    for version, chosen in ((TlsVersion.TLS12, suite), (TlsVersion.TLS13, None)):
        options = tls.options_for(authority.issue("server"), min_version=version)
        async with serving(options) as served:
            port = served.urls[0].port
            assert await asyncio.to_thread(tls.tls12_cipher, port, suite) == chosen
            async with tls.secure_channel(served, authority) as channel:
                assert (await unary(channel, b"four", timeout=5)).count == 4


async def test_cipher_suites_are_obeyed(authority: Authority):
    suites = ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",)
    async with serving(tls.options_for(authority.issue("server"), cipher_suites=suites)) as served:
        port = served.urls[0].port
        for name, chosen in (
            ("ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-AES256-GCM-SHA384"),
            ("ECDHE-ECDSA-AES128-GCM-SHA256", None),
        ):
            assert await asyncio.to_thread(tls.tls12_cipher, port, name) == chosen


async def test_a_client_that_does_not_finish_its_handshake_is_cut_off(authority: Authority):
    options = tls.options_for(authority.issue("server"))
    limits = Http2Limits(handshake_seconds_max=0.3)
    server = Http2Server([], options, Metrics().calls, LogBook(), limits)
    [url] = server.bind()
    await server.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", url.port)
    async with asyncio.timeout(5):
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read() == b""
    writer.close()
    await server.stop(0)


async def test_a_large_response_over_tls_waits_for_its_client(authority: Authority):
    async with (
        serving(tls.options_for(authority.issue("server"))) as served,
        tls.secure_channel(served, authority) as channel,
    ):
        call = channel.stream_stream(SERVICE + "Bidi", RANGE.SerializeToString)
        stream = call()
        await stream.write(RANGE(key=b"flood"))
        for _ in range(100):
            assert len(await stream.read()) == 100_000
        stream.cancel()
        await async_wait_until(lambda: served.handlers.cancelled == ["bidi"], 5)


async def test_clients_with_a_wrong_or_no_certificate_are_logged(
    authority: Authority, tmp_path: Path
):
    (tmp_path / "other").mkdir()
    foreign = Authority(tmp_path / "other", "stranger").issue("client")
    expired = authority.issue("expired", not_after=datetime.now(UTC) - timedelta(hours=1))
    options = tls.options_for(authority.issue("server"), trusted_ca_file=authority.ca_file)
    async with serving(options) as served:
        for client, reason in (
            (expired, wording("client_certificate.not_accepted", reason="certificate has expired")),
            (
                foreign,
                wording("client_certificate.not_accepted", reason="unable to get local issuer"),
            ),
            (None, wording("client_certificate.missing")),
        ):
            async with tls.secure_channel(served, authority, client) as channel:
                assert (await tls.refused(channel)).code() == grpc.StatusCode.UNAVAILABLE
            assert refusals(served)[-1].startswith(reason)
        before = refusals(served)
        _, writer = await asyncio.open_connection("127.0.0.1", served.urls[0].port)
        writer.close()
        await tls.refused(served.channel)
        assert refusals(served) == [*before, wording("connection.not_tls")]


async def test_clients_with_a_refused_certificate_are_disconnected_after_the_handshake(
    authority: Authority,
):
    """As with etcd: an answer would make the client give up."""
    welcome = authority.issue("welcome", ["*.example.org"])
    other = authority.issue("other", ["api.example.com"])
    revoked = authority.issue("revoked", ["api.example.org"])
    options = tls.options_for(
        authority.issue("server"),
        trusted_ca_file=authority.ca_file,
        allowed_hostnames=("api.example.org",),
        crl_file=authority.revoke(revoked),
    )
    async with serving(options) as served:
        async with tls.secure_channel(served, authority, welcome) as channel:
            assert (await unary(channel, b"four", timeout=5)).count == 4
        for client, reason in (
            (other, wording("client_certificate.name_not_allowed")),
            (revoked, wording("client_certificate.revoked")),
        ):
            async with tls.secure_channel(served, authority, client) as channel:
                assert (await tls.refused(channel)).code() == grpc.StatusCode.UNAVAILABLE
            assert refusals(served)[-1] == reason


def refusals(served: Served) -> list[str]:
    """The logged reasons, each with the client's address."""
    rejections = [
        (level, fields) for level, event, fields in served.log.lines if "rejected" in event
    ]
    assert all(level == "warn" and fields["address"] == "127.0.0.1" for level, fields in rejections)
    return [fields["reason"] for _, fields in rejections]
