"""A server with one unary method, which may answer without a task, and the outcome of its calls."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from kvshim.base.rpc import Unary, UnaryHandler
from kvshim.config.model import MetricsLevel
from kvshim.metrics.registry import Metrics
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.options import ServerOptions
from tests.serving.transport.http2.connections import UNARY
from tests.serving.transport.serving import LOCAL, RANGE, LogBook


class Served(NamedTuple):
    port: int
    server: Http2Server
    metrics: Metrics
    log: LogBook


@asynccontextmanager
async def served(handler: UnaryHandler) -> AsyncIterator[Served]:
    log, metrics = LogBook(), Metrics(MetricsLevel.BASIC)
    method = Unary(UNARY, RANGE, handler)
    server = Http2Server([method], ServerOptions(listen_urls=(LOCAL,)), metrics.calls, log)
    [url] = server.bind()
    await server.start()
    try:
        yield Served(url.port, server, metrics, log)
    finally:
        await server.stop(0)


def handled(metrics: Metrics) -> dict[str, float]:
    """How many calls ended, by status code."""
    return {
        sample.labels["grpc_code"]: sample.value
        for family in metrics.registry.collect()
        for sample in family.samples
        if sample.name == "grpc_server_handled_total" and sample.value
    }
