"""Runs an operation of `kvshim.pki.operations` in a short-lived child process. Any thread; blocks.

The library `cryptography` brings a second OpenSSL, takes 11 MiB and cannot be unloaded. A node
needs it only for moments: at its first start, to admit a member, and to renew a certificate.
Arguments and results are Python literals and pass through pipes, so that keys appear neither in
the process list nor in a file.
"""

import ast
import subprocess
import sys
from collections.abc import Callable
from typing import Final, cast

from kvshim.base.child_process import python_command, python_replaced
from kvshim.base.spawner import spawn
from kvshim.pki.certificates import PkiError

CHILD_SECONDS_MAX: Final = 30.0
"""The child takes a tenth of a second, and a few seconds on a small machine with a cold cache."""


def in_child[*Arguments, Result](
    operation: Callable[[*Arguments], Result], *arguments: *Arguments
) -> Result:
    """The operation's result. Raises its `PkiError`, or one that says why the child failed.

    A process that has loaded the library anyway, such as a command, needs no child.
    """
    if "cryptography.x509" in sys.modules:
        return operation(*arguments)
    return cast(Result, run_child(operation.__name__, arguments))


def run_child(name: str, arguments: tuple[object, ...]) -> object:
    """Run the operation with this name in a new process. Raises `PkiError`."""
    try:
        with spawn(python_command("kvshim.pki.worker")) as child:
            try:
                request = ascii((name, arguments)).encode()
                stdout, stderr = child.communicate(request, CHILD_SECONDS_MAX)
            finally:
                child.kill()  # no effect after its exit
    except subprocess.TimeoutExpired:
        raise _failed(f"it did not finish within {CHILD_SECONDS_MAX:g} seconds") from None
    except OSError as error:
        raise _failed(f"cannot run {sys.executable}: {error.strerror or error}") from None
    if child.returncode:
        last_line = stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise _failed(last_line or f"it exited with code {child.returncode}")
    try:  # a `sitecustomize` module may have printed before
        refusal, result = ast.literal_eval(stdout.rpartition(b"\n")[2].decode())
    except ValueError, SyntaxError, TypeError:
        raise _failed("its answer cannot be read") from None
    if refusal:
        raise PkiError(refusal)
    return result


def _failed(reason: str) -> PkiError:
    return PkiError(f"the child process for certificates failed: {python_replaced() or reason}")
