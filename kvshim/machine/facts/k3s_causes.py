"""The warnings about K3s's settings and token, from this machine's files and its store."""

import platform
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause, NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.config.service_variables import service_setting
from kvshim.machine.facts.replaced_clusters import awaited_clusters
from kvshim.machine.kubernetes.k3s import equal_settings, nodes
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.k3s.tokens import K3sTokens
from kvshim.store.backend.paged_reader import PagedReader, store_in

_ENCRYPTED_BY_K3S: Final = (b"k8s:enc:aescbc:v1:aescbckey", b"k8s:enc:secretbox:v1:secretboxkey")
_SECRETS_READ_MAX: Final = 10
_RESTART: Final = Step("restart K3s where you have changed it", "systemctl restart k3s")


def k3s_causes(found: K3sSettings, status: NodeStatus, data_dir: Path) -> Iterator[Cause]:
    """Raises `KvshimError`."""
    # The disk of a node that cannot write may hang. A spare has no store.
    if not status.health.can_write or (path := store_in(data_dir)) is None:
        return
    with closing(PagedReader(path)) as store:
        # After a restore, the Nodes of the servers that have not joined are outdated.
        finding = "" if awaited_clusters(data_dir) else _difference(found, store)
        finding = finding or _missing_encryption(found, store)
        bootstrap = K3sBootstrap.read(store.with_prefix)
    if finding:
        where = f"{found.config_file}, in a file of {found.drop_in.parent}, or in K3s's unit"
        yield StatusCode.K3S_SETTINGS.cause(
            f"K3s's servers have different settings: {finding}",
            [Step(f"give all servers the same, in {where}"), _RESTART],
        )
    yield from _token_causes(found, bootstrap)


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


def _token_causes(found: K3sSettings, bootstrap: K3sBootstrap) -> Iterator[Cause]:
    key_file, tokens = service_setting("backup-key-file"), K3sTokens(found, ())
    if not bootstrap.token_hash or not found.has_run or tokens.rotation is not None:
        return
    setup = "kvshim setup"
    try:
        tokens.require_no_other(bootstrap.token_hash, Step("check the result", setup))
    except KvshimError as error:
        yield StatusCode.K3S_TOKEN.cause(error.finding, error.steps)
        return
    if key_file and bootstrap.is_sealed:
        return
    if not tokens.find(bootstrap):
        yield StatusCode.K3S_TOKEN.cause(
            "K3s's token was rotated, and K3s on this machine would not start without the new one",
            [Step("enter it", setup)],
        )
    elif key_file:
        yield StatusCode.K3S_TOKEN_NOT_KEPT.cause(
            "the backups lack K3s's current token, so a restore on new machines would ask for it",
            [Step("add it", setup)],
        )


def _values(store: PagedReader, folder: str) -> Iterator[bytes]:
    return (pair.value for pair in store.with_prefix(folder.encode()))
