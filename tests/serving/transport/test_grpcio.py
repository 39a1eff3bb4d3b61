"""The shared tests of calls, servers and TLS, on the grpcio transport."""

from tests.serving.transport import call_cases, server_cases, tls_cases
from tests.serving.transport.tls_cases import authority

__all__ = ["authority"]

globals().update(
    {
        name: test
        for module in (call_cases, server_cases, tls_cases)
        for name, test in vars(module).items()
        if name.startswith("test_")
    }
)
