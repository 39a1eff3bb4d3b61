"""`/version`, `/metrics` and `/debug/vars`. Event loop; the metrics are rendered on a thread."""

import asyncio
import gzip
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from kvshim.metrics.registry import CONTENT_TYPE, Metrics
from kvshim.serving.http.routes import (
    JSON,
    HttpRequest,
    HttpResponse,
    Routes,
    compact_json,
    ok_json,
)

GZIP_LEVEL = 6
"""The default of zlib and of Go. Python's is the slowest level."""


@dataclass(frozen=True, slots=True)
class Versions:
    """The values of `/version`."""

    server: str
    cluster: str
    storage: str


def version_routes(versions: Callable[[], Versions]) -> Routes:
    async def version(_request: HttpRequest) -> HttpResponse:
        now = versions()
        return ok_json(
            {"etcdserver": now.server, "etcdcluster": now.cluster, "storage": now.storage}
        )

    return {"/version": version}


def debug_routes(read: Callable[[], Awaitable[Mapping[str, object]]]) -> Routes:
    """`/debug/vars` in the format of Go's `expvar`: a name a line, in order."""

    async def page(_request: HttpRequest) -> HttpResponse:
        shown = sorted((await read()).items())
        lines = [f'"{name}": {compact_json(value)}' for name, value in shown]
        body = "{\n" + ",\n".join(lines) + "\n}\n"
        return HttpResponse(200, f"{JSON}; charset=utf-8", body.encode())

    return {"/debug/vars": page}


def metrics_routes(metrics: Metrics) -> Routes:
    def render(request: HttpRequest) -> HttpResponse:
        body, headers = metrics.render(), {"Vary": "Accept-Encoding"}
        if request.accepts_gzip:
            body, headers["Content-Encoding"] = gzip.compress(body, GZIP_LEVEL, mtime=0), "gzip"
        return HttpResponse(200, CONTENT_TYPE, body, headers)

    async def page(request: HttpRequest) -> HttpResponse:
        # Rendering takes some ten milliseconds: too long for the event loop.
        return await asyncio.to_thread(render, request)

    return {"/metrics": page}
