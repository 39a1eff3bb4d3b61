"""Starts k0s's etcd without k0s, which has no flag for that."""

import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.base.text import shell
from kvshim.machine.kubernetes.steps import BY_HAND, ENDPOINT, MigrationError
from kvshim.machine.kubernetes.units import UnitCommand
from raft.paths import exists

ETCD_UNIT: Final = "k0s-old-etcd"
STOP_ETCD: Final = f"! systemctl -q is-active {ETCD_UNIT} || systemctl stop {ETCD_UNIT}"

_GROUP: Final = 0
"""k0s installs its programs as root:root 0750, and runs them with that group."""
_ARCHITECTURE: Final = "ETCD_UNSUPPORTED_ARCH"
"""Without this variable, etcd refuses to run on 32-bit Arm."""
_VERSION_SECONDS_MAX: Final = 60
_FILES: Final = {
    "trusted-ca-file": "ca.crt",
    "cert-file": "server.crt",
    "key-file": "server.key",
    "peer-trusted-ca-file": "ca.crt",
    "peer-cert-file": "peer.crt",
    "peer-key-file": "peer.key",
}


def etcd_command(k0s_dir: Path, controller: UnitCommand, settings: Mapping[str, str]) -> str:
    """`settings` are the user's own flags for etcd. Raises `MigrationError` if it could not run."""
    data, program = k0s_dir / "etcd", k0s_dir / "bin/etcd"
    if not exists(program):  # a k0s without embedded programs
        program = Path(shutil.which("etcd", path=controller.variable("PATH") or None) or program)
    architecture = controller.variable(_ARCHITECTURE)
    variables = {_ARCHITECTURE: architecture} if architecture else {}
    _try_program(program, data, variables)
    flags = {name: str(k0s_dir / "pki/etcd" / file) for name, file in _FILES.items()}
    flags |= {name: settings[name] for name in (*_FILES, "quota-backend-bytes") if name in settings}
    lines = [
        f"systemd-run --collect --unit={ETCD_UNIT}",
        f'--uid="$(stat -L -c %U {shell(data)})" --gid={_GROUP}',
        *(shell(f"--setenv={name}={value}") for name, value in variables.items()),
        shell(program, f"--data-dir={data}"),
        '--name="$(hostname)" --initial-cluster-state=existing',
        f"--{{listen,advertise}}-client-urls={ENDPOINT}",
        "--listen-peer-urls=https://0.0.0.0:2380 --{,peer-}client-cert-auth",
        *(shell(f"--{name}={value}") for name, value in flags.items()),
    ]
    return " \\\n  ".join(lines)


def _try_program(program: Path, data: Path, variables: Mapping[str, str]) -> None:
    """systemd-run succeeds even if the program cannot start, and the API is down by then."""
    with os_errors_as(MigrationError, f"cannot read {data}"):
        user = data.stat().st_uid
    try:
        subprocess.run(
            [str(program), "--version"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=variables,
            user=user,
            group=_GROUP,
            extra_groups=[],
            timeout=_VERSION_SECONDS_MAX,
            check=True,
        )
    except (OSError, subprocess.SubprocessError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise MigrationError(
            f"the steps must run {program} as the owner of {data}, with root's group, which fails"
            f" ({reason}): check it with `namei -l {shell(program)}`; {BY_HAND}"
        ) from None
