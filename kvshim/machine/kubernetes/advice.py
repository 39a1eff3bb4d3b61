"""This machine's K3s, k0s or MicroK8s, and advice that names its services and files.

Advice comes from its configuration. Where that cannot be read, names are left to the user.
Its steps are imported late, because they load grpc.
"""

import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.config.model import SetupFor
from kvshim.config.service_variables import service_data_dir
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.distribution import UsedStore
from kvshim.machine.kubernetes.k3s.settings import K3sSettings

if TYPE_CHECKING:
    from kvshim.machine.kubernetes.steps import Distribution
    from kvshim.pki.client_paths import ClientFiles


def new_certificate_lines(data_dir: Path) -> Iterator[str]:
    """How API servers get certificates from a new CA."""
    found = _served_by(data_dir)
    if found is None or (files := _files_of(found)) is None:
        yield "Once the node is running, issue one into a new directory DIR:"
        yield f"  kvshim certs client {shell(f'--data-dir={data_dir.absolute()}')} --into=DIR"
        yield "Copy the three files over those that each API server reads, and restart it."
        return
    yield f"On this machine, {found.name} reads {_listed(files)}."
    yield "When all members run, replace these files. On every control plane node, run:"
    yield f"  kvshim certs install && systemctl restart {shell(found.unit)}"


def unread_folder_lines(data_dir: Path, folder: Path) -> Iterator[str]:
    """A note if the API server does not read the certificate that was issued into a folder."""
    found = _served_by(data_dir)
    if found is None or (files := _files_of(found)) is None:
        return
    if files.certificate.resolve() != (folder / "client.crt").resolve():
        yield f"Note: on this machine, {found.name} reads {_listed(files)} instead."
        yield "To renew those, run `kvshim certs install`."


def added_node_lines(data_dir: Path) -> Iterator[str]:
    """What a machine needs besides the join command."""
    if (found := _served_by(data_dir)) is not None:
        yield (
            f"A new machine joins {found.name} only after it has joined kvshim, with"
            f" --install-service: see {found.page}."
        )


def microk8s_join(data_dir: Path, host: str) -> str:
    """A new `microk8s join` command, if MicroK8s runs on this node. It prefers this address."""
    from kvshim.machine.kubernetes.programs import run_program

    if (found := _served_by(data_dir)) is None or found.kind is not SetupFor.MICROK8S:
        return ""
    with suppress(KvshimError):  # the join then names the step
        shown = run_program("microk8s", "add-node", "--format=short").stdout
        connections = re.findall(r"(?m)^microk8s join ([][\w.:]+:\d+/[\w/]+)$", shown)
        connections.sort(key=lambda each: not each.startswith(f"{host}:"))
        # sudo's PATH may lack the folder of snaps.
        program = "microk8s" if shutil.which("microk8s") else "/snap/bin/microk8s"
        return shell(program, "join", connections[0]) if connections else ""
    return ""


def removed_node_lines(data_dir: Path) -> Iterator[str]:
    """What remains of a removed member. Its Node may have another name."""
    if (found := _served_by(data_dir)) is not None:
        yield f"That member's {found.name} now has no datastore. On the removed machine, run:"
        yield f"  systemctl disable --now {found.unit} kvshim"
        yield f"If it has a Node, delete that on a remaining machine ({found.page}):"
        yield f"  {shell(*found.kubectl)} delete node NAME"
        yield from _known_secrets(found)


def _known_secrets(found: Distribution) -> Iterator[str]:
    """Each of these would give away those after it."""
    own = "CAs and keys"
    own = f"token, and then its {own}" if found.kind is SetupFor.K3S else own
    yield "That machine still has the cluster's data and keys. Erase its disk. If it may be in"
    yield "other hands, cut it off, and change these in order (SECURITY.md#a-removed-machine):"
    yield "  1. kvshim's CA"
    yield "  2. the backup destination's credentials and the backup key, on every member"
    yield f"  3. {found.name}'s {own}"
    yield "  4. all that was in a Secret, and the notification URLs"


def encryption_file() -> Path | None:
    """The file with which this machine's K3s would encrypt Secrets. It need not exist."""
    with suppress(KvshimError, OSError):
        if K3sSettings.is_installed_in(distributions.ROOT):
            found = K3sSettings(distributions.ROOT)
            generated = found.server_dir / "cred/encryption-config.json"
            return Path(found.own_encryption_file or generated)
    return None


def _served_by(data_dir: Path) -> Distribution | None:
    """The distribution that uses the node of this data directory, if that is the service's."""
    if data_dir.resolve() != service_data_dir().resolve():
        return None
    from kvshim.machine.kubernetes.detection import find_distribution

    with suppress(KvshimError, OSError):
        if (found := find_distribution(distributions.ROOT)).store is UsedStore.KVSHIM:
            return found
    return None


def _files_of(found: Distribution) -> ClientFiles | None:
    from kvshim.machine.kubernetes.api_server import ApiServerCertificate

    with suppress(KvshimError, OSError):
        return ApiServerCertificate.of(found).files
    return None


def _listed(files: ClientFiles) -> str:
    return f"{files.ca}, {files.certificate} and {files.key}"
