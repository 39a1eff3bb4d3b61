"""The warning that K3s's servers differ, from this machine's files and its member's store."""

import platform
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause, NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step
from kvshim.base.types import KeyRange
from kvshim.machine.kubernetes.k3s import equal_settings, nodes
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.backend.version_ids import first_id

_ENCRYPTED_BY_K3S: Final = (b"k8s:enc:aescbc:v1:aescbckey", b"k8s:enc:secretbox:v1:secretboxkey")
_SECRETS_READ_MAX: Final = 10
_RESTART: Final = Step("restart K3s where you have changed it", "systemctl restart k3s")


def k3s_causes(found: K3sSettings, status: NodeStatus, data_dir: Path) -> Iterator[Cause]:
    """Raises `KvshimError`."""
    # The disk of a node that cannot write may hang. A spare has no store.
    if not status.health.can_write or (path := store_in(data_dir)) is None:
        return
    with closing(PagedReader(path)) as store:
        finding = _difference(found, store) or _missing_encryption(found, store)
    if finding:
        where = f"{found.config_file}, in a file of {found.drop_in.parent}, or in K3s's unit"
        yield StatusCode.K3S_SETTINGS.cause(
            f"K3s's servers have different settings: {finding}",
            [Step(f"give all servers the same, in {where}"), _RESTART],
        )


def _difference(found: K3sSettings, store: PagedReader) -> str:
    """This machine's files stand in for its Node, which a misconfigured K3s may never create."""
    stored = nodes.servers_in(_values(store, f"{found.prefix}/{nodes.FOLDER}/"))
    servers = {each.name: each.values for each in stored if not each.is_lost}
    if found.has_run and (found.text("node-name") or platform.node()).lower() not in servers:
        servers["this machine"] = equal_settings.values_of(found)
    names = equal_settings.differing(servers)
    return "; ".join(equal_settings.described(name, servers) for name in names)


def _missing_encryption(found: K3sSettings, store: PagedReader) -> str:
    """The Secrets show this even where servers have no Nodes."""
    is_on = equal_settings.values_of(found)["secrets-encryption"] == "true"
    if is_on or not found.has_run or found.own_encryption_file:
        return ""
    secrets = islice(_values(store, f"{found.prefix}/secrets/kube-system/"), _SECRETS_READ_MAX)
    if any(value.startswith(_ENCRYPTED_BY_K3S) for value in secrets):
        return "Secrets are encrypted, but secrets-encryption is false on this machine"
    return ""


def _values(store: PagedReader, folder: str) -> Iterator[bytes]:
    keys = KeyRange(folder.encode(), f"{folder.removesuffix('/')}0".encode())
    for _, revision, sub_revision, *_ in store.entries(keys, store.revisions()[1]):
        yield store.value(first_id(revision) + sub_revision)
