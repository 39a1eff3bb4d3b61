"""The settings that grpcio reads from the environment, once, when it is imported.

Call `prepare` before anything imports grpc. This module imports nothing of grpc.
"""

import os
import sys
from collections.abc import Sequence

from kvshim.base.errors import StartupError
from kvshim.serving.transport.tls.options import openssl_ciphers

CIPHERS_VARIABLE = "GRPC_SSL_CIPHER_SUITES"
VERBOSITY_VARIABLE = "GRPC_VERBOSITY"


def prepare(cipher_suites: Sequence[str]) -> None:
    """Set the ciphers of `--cipher-suites`, and keep gRPC core from writing to stderr.

    Its lines (one for each failed handshake) are not structured and would break up JSON logs. An
    operator who sets GRPC_VERBOSITY still gets them. Raises StartupError if grpc is already
    imported.
    """
    os.environ.setdefault(VERBOSITY_VARIABLE, "NONE")
    ciphers = openssl_ciphers(cipher_suites)
    if not ciphers:
        return
    if "grpc" in sys.modules and os.environ.get(CIPHERS_VARIABLE) != ciphers:
        raise StartupError("cannot apply --cipher-suites: the grpc library is already loaded")
    os.environ[CIPHERS_VARIABLE] = ciphers


def check_prepared(cipher_suites: Sequence[str]) -> None:
    """Raise StartupError unless grpc was imported with these suites."""
    ciphers = openssl_ciphers(cipher_suites)
    if ciphers and os.environ.get(CIPHERS_VARIABLE) != ciphers:
        raise StartupError("cannot apply --cipher-suites: the grpc library is already loaded")
