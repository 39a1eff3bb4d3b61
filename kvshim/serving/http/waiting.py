"""Health pages and admin socket of a member that waits for other members or a store. Event loop.

They use the node's regular addresses, and report that the member is alive but not ready.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Final

from kvshim.base.errors import ClusterHasNoLeader, KvshimError
from kvshim.cluster.operator.admin_server import AdminServer
from kvshim.cluster.operator.admin_socket import NOT_BEGUN_CODE, SOCKET_NAME
from kvshim.config.model import Config
from kvshim.logs import Logger
from kvshim.metrics.registry import Metrics
from kvshim.serving.http.health import HealthPages
from kvshim.serving.http.routes import Router
from kvshim.serving.http.server import HttpServer
from kvshim.serving.transport.tls.clients import resolve_client_tls

_REASON: Final = "waiting for all members of --initial-cluster"


@asynccontextmanager
async def health_pages(
    config: Config, directory: Path, logger: Logger, reason: str = _REASON
) -> AsyncIterator[None]:
    """Serve the health pages inside the block. Raises `StartupError`."""
    urls = (*config.listen_client_urls, *config.listen_metrics_urls)
    tls = None
    if any(url.tls for url in urls):
        tls = resolve_client_tls(config.client_tls, directory, urls, logger)
    pages = HealthPages(_Leaderless(reason), Metrics(config.metrics).health, logger)
    server = HttpServer(Router(pages.routes(), logger), tls, logger)
    try:
        for url in urls:
            server.bind(url)
        await server.start()
        yield
    finally:
        await server.stop()


def admin_socket(
    directory: Path, missing: Callable[[], Mapping[str, str]], logger: Logger
) -> AbstractAsyncContextManager[None]:
    """Refuse every admin call with an error that lists the missing members."""

    def refusal() -> str:
        waited_for = "; ".join(f"{member}: {reason}" for member, reason in missing().items())
        return f"the cluster has not begun; this member is {_REASON}: {waited_for}"

    return refusing_socket(directory, refusal, logger, code=NOT_BEGUN_CODE)


@asynccontextmanager
async def refusing_socket(
    directory: Path, refusal: Callable[[], str | KvshimError], logger: Logger, *, code: str = ""
) -> AsyncIterator[None]:
    """Refuse every admin call inside the block."""
    server = AdminServer(directory / SOCKET_NAME, (), logger, refusal, refusal_code=code)
    await server.start()
    try:
        yield
    finally:
        await server.stop()


class _Leaderless:
    """The health of a member that has no cluster yet."""

    def __init__(self, reason: str) -> None:
        self._reason = reason

    async def linearizable_read(self) -> None:
        raise ClusterHasNoLeader

    async def serializable_read(self) -> None:
        """Succeed: a member without a cluster has nothing to read."""

    def alarms(self) -> Sequence[int]:
        return ()

    def has_leader(self) -> bool:
        return False

    def why_leaderless(self) -> str:
        return self._reason

    def is_learner(self) -> bool:
        return False
