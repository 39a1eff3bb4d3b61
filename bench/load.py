"""Builds the load generator, runs it against a server, and parses its results.

Blocking; owns the child processes it starts.
"""

import json
import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.support.certs import CertFiles

ROOT = Path(__file__).resolve().parent.parent
MODULE_DIR = ROOT / "conformance" / "etcd"
LOADGEN = ROOT / "build" / "loadgen"
WRITES = ("create", "update", "delete")

Phase = dict[str, Any]
Flags = Mapping[str, int | float | str]


class LoadError(Exception):
    """The load generator could not be built, or got a wrong response from a server."""


def build() -> None:
    """Build the load generator. Go's build cache makes repeated builds fast."""
    command = ["go", "build", "-mod=readonly", "-trimpath", "-buildvcs=false", "-ldflags=-s -w"]
    command += ["-o", str(LOADGEN), "./cmd/loadgen"]
    environment = {**os.environ, "CGO_ENABLED": "0"}
    LOADGEN.parent.mkdir(exist_ok=True)
    try:
        subprocess.run(command, cwd=MODULE_DIR, env=environment, check=True)
    except FileNotFoundError:
        raise LoadError("no `go` in PATH; the load generator needs Go 1.27 or newer") from None
    except subprocess.CalledProcessError as failure:
        raise LoadError(f"go failed with exit code {failure.returncode}") from None


def run(
    phases: Sequence[str],
    flags: Flags,
    client_urls: str,
    server_pid: int,
    tls: CertFiles | None = None,
) -> dict[str, Phase]:
    """Run these phases once, and return the results of each. Raises LoadError.

    Flags have the load generator's names, and durations use Go's syntax ("5s").
    """
    arguments = command(phases, flags, client_urls, server_pid)
    if tls is not None:
        arguments += tls_flags(tls)
    done = subprocess.run(arguments, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LoadError(done.stderr.strip() or f"loadgen exited with code {done.returncode}")
    found: dict[str, Phase] = json.loads(done.stdout)["phases"]
    return found


def command(phases: Sequence[str], flags: Flags, client_urls: str, server_pid: int) -> list[str]:
    """Return the load generator's command line."""
    named = {"endpoints": client_urls, "server-pid": server_pid, "phases": ",".join(phases)}
    return [str(LOADGEN), *(f"--{name}={value}" for name, value in {**named, **flags}.items())]


def tls_flags(tls: CertFiles) -> list[str]:
    """Return the flags with which the load generator connects over TLS."""
    return [f"--cacert={tls.ca_cert}", f"--cert={tls.client_cert}", f"--key={tls.client_key}"]


def cpu_us(phases: Mapping[str, Phase], *names: str) -> float:
    """Return the server's CPU time per operation across these phases, in microseconds."""
    seconds = sum(phases[name]["server_cpu_seconds"] for name in names)
    return float(1e6 * seconds / sum(phases[name]["operations"] for name in names))


def together_per_second(phases: Mapping[str, Phase], *names: str) -> float:
    """Return the operations per second across these phases."""
    operations = sum(phases[name]["operations"] for name in names)
    return float(operations / sum(phases[name]["seconds"] for name in names))
