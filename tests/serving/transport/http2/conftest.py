"""Runs tests written for the grpcio transport on this one too: clients see the same."""

import pytest

from kvshim.serving.transport.http2.server import Http2Server
from tests.serving.transport import serving


@pytest.fixture(autouse=True)
def _own_transport(monkeypatch: pytest.MonkeyPatch) -> None:
    """Have `tests.serving.transport.serving` start this transport's server."""
    monkeypatch.setattr(serving, "GrpcioServer", Http2Server)
