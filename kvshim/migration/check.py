"""Proves a migration on one machine. Its only change is a ConfigMap that it creates and deletes."""

from __future__ import annotations

import os
import secrets
import stat
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Final

from kvshim.admin.calls import STATUS, StatusRequest
from kvshim.admin.status import FRONT_END, NodeStatus
from kvshim.base.errors import KvshimError
from kvshim.base.progress import Progress
from kvshim.base.text import shell
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.config.load import unchecked_settings
from kvshim.config.own_host import is_own_host
from kvshim.config.service_variables import service_variables
from kvshim.config.url import ANYWHERE, Url, parse_url
from kvshim.migration.contents import ClusterIdentity, clusters_in, missed_keys
from kvshim.migration.distribution import Distribution, MigrationError
from kvshim.migration.plan import LOCAL_BACKUPS, backup_commands
from kvshim.migration.sources import StoreEndpoint, scratch_copy
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.exchange.load import IMPORTED_REVISION

_CALL_SECONDS_MAX: Final = 60.0
_FIRST_BACKUP_SECONDS_MAX: Final = 120.0
_KEYS_SHOWN: Final = 50
_ANY_HOST: Final = {"": "127.0.0.1", ANYWHERE: "127.0.0.1", "::": "::1"}


class CheckMark(StrEnum):
    OK = "OK"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"
    """There is nothing on this machine to look at."""


@dataclass(frozen=True, slots=True)
class CheckLine:
    """The result of one check. `commands` fix what it found."""

    mark: CheckMark
    text: str
    commands: Sequence[str] = ()


def _ok(text: str) -> CheckLine:
    return CheckLine(CheckMark.OK, text)


def _failed(text: str, *commands: str) -> CheckLine:
    return CheckLine(CheckMark.FAILED, text, commands)


def _skipped(text: str) -> CheckLine:
    return CheckLine(CheckMark.SKIPPED, text)


def check_migration(
    found: Distribution, data_dir: Path, progress: Progress
) -> Iterator[tuple[str, CheckLine]]:
    """The name and result of each check. Raises `KvshimError` if the node does not answer."""
    if found.external is None:
        text = f"{found.name} {found.own_store}, so its writes do not reach kvshim. To move it:"
        yield "writes", _failed(text, "kvshim migrate plan")
        return
    with ExitStack() as stack:
        machine = _Machine(found, found.external, data_dir, progress)
        stores = _Stores(found, data_dir, stack, progress)
        checks: dict[str, Callable[[], CheckLine]] = {
            "writes": machine.writes,
            "identity": stores.identity,
            "data": stores.completeness,
            "old store": machine.old_store,
            "access": machine.access,
            "backups": machine.backups,
            "reboot": machine.reboot,
        }
        for name, check in checks.items():
            try:
                yield name, check()
            except (KvshimError, OSError) as error:
                yield name, _failed(f"Cannot check: {error}")


class _Stores:
    """Compares kvshim's store with a copy of the old one."""

    def __init__(
        self, found: Distribution, data_dir: Path, stack: ExitStack, progress: Progress
    ) -> None:
        self._found, self._source = found, found.old_store()
        self._old, self._why_no_old = None, "This machine has no old store to compare with."
        if self._source is not None:
            options = ImportOptions(ImportChecks.NONE, 0, accept_lost_entries=True)
            copy = scratch_copy(self._source, replace(options, progress=progress))
            try:
                self._old = stack.enter_context(copy)[0]
            except KvshimError as error:
                self._why_no_old = f"The old store cannot be read: {error}"
        path = store_in(data_dir)
        self._new = stack.enter_context(closing(PagedReader(path))) if path else None
        self._before = clusters_in(self._old) if self._old else {}
        self._now = clusters_in(self._new) if self._new else {}
        self._imported = int((self._new and self._new.meta(IMPORTED_REVISION)) or 0)

    def identity(self) -> CheckLine:
        found = self._found
        if self._new is None or self._new.is_unused():
            return _skipped("This member holds no data: run the check on a voter too.")
        moved = [prefix for prefix, cluster in self._now.items() if self._was_moved(cluster)]
        if found.prefix in moved:
            return _ok(f"kube-system kept its UID {self._now[found.prefix].uid or '(encrypted)'}.")
        if moved:
            return _failed(
                f"The imported cluster is under {moved[0]}, but the API server uses {found.prefix}."
                f" Set {found.prefix_setting} to {moved[0]} on every server, and restart"
                f" {found.name}. That hides all objects that were created under {found.prefix}."
            )
        if self._before or self._imported:
            return _failed(
                "kube-system has a new UID: kvshim does not hold the old cluster. Take the way back"
                " of your plan, and migrate again."
            )
        return _skipped("There is no old store, and no record of an import.")

    def _was_moved(self, cluster: ClusterIdentity) -> bool:
        if cluster.uid and self._before:
            return any(cluster.uid == each.uid for each in self._before.values())
        return cluster.created <= self._imported or cluster in self._before.values()

    def completeness(self) -> CheckLine:
        if self._old is None:
            return _skipped(self._why_no_old)
        prefix = _common_prefix(self._before, self._now)
        if self._new is None or prefix is None or not self._imported:
            return _skipped(f"This member has no record of an import from {self._source}.")
        missed = missed_keys(self._old, self._new, prefix, self._imported)
        if not missed:
            return _ok(f"The import has every write that can be read from {self._source}.")
        shown = ", ".join(missed[:_KEYS_SHOWN]) + (", …" if len(missed) > _KEYS_SHOWN else "")
        return _failed(
            f"The import ends at revision {self._imported}, and lacks later changes of"
            f" {self._source}, to {len(missed)} of its keys: {shown}. Take the way back of your"
            " plan and migrate again, or repeat these changes and delete the old store."
        )


def _common_prefix(
    before: Mapping[str, ClusterIdentity], now: Mapping[str, ClusterIdentity]
) -> str | None:
    """Where both stores have one cluster with the same revisions. A dbctl backup has others."""
    return next((prefix for prefix, cluster in before.items() if now.get(prefix) == cluster), None)


class _Machine:
    """Checks the running programs and their settings."""

    def __init__(
        self, found: Distribution, endpoint: StoreEndpoint, data_dir: Path, progress: Progress
    ) -> None:
        self._found, self._endpoint = found, endpoint
        self._data_dir, self._progress = data_dir, progress
        self._view = self._status().view
        self._own = [each for each in self._view.members if each.id == self._view.member_id]
        self._is_used = False

    def writes(self) -> CheckLine:
        found, name = self._found, f"kvshim-check-{secrets.token_hex(4)}"
        key = f"{found.prefix}/configmaps/kube-system/{name}"
        self._kubectl("create", "configmap", name)
        try:
            cluster_id, has_arrived = self._endpoint.get(key)
        finally:
            self._kubectl("delete", "configmap", name, "--wait=false")
        if cluster_id != self._view.cluster_id:
            return _failed(
                f"{found.name} uses {self._endpoint}, which is not this kvshim: see {found.page}."
            )
        if not has_arrived:
            return _failed(
                f"A write through the API server did not reach kvshim under {found.prefix}, so"
                f" {found.name} still runs with earlier settings. If it runs on the old store, take"
                " the way back of your plan and migrate again; otherwise restart it."
            )
        self._is_used = True
        return _ok(f"The API server writes to kvshim, under {found.prefix}.")

    def old_store(self) -> CheckLine:
        leftover = self._found.leftover()
        if leftover is None:
            return _ok(f"{self._found.name} does not start the old store again.")
        if not self._is_used:
            return _failed("The old store may still be in use. Fix the first failure before this.")
        return _failed(leftover.text, *leftover.commands)

    def access(self) -> CheckLine:
        if opened := [str(url) for url in self._local_urls() if self._is_open(url)]:
            return _failed(
                f"Every local user can read all Secrets at {', '.join(opened)}. Require a client"
                f" certificate: see {self._found.page}."
            )
        paths = [self._data_dir, self._endpoint.credentials.key_file]
        for path in paths:
            if path is not None and _others_may(path, stat.S_IROTH):
                return _failed(f"Every local user can read {path}.", shell("chmod", "o=", path))
        return _ok("Other local users cannot read the data.")

    def _local_urls(self) -> list[Url]:
        """The node's client URLs on this machine, including those that it does not advertise."""
        named = [self._endpoint.url, *(url for member in self._own for url in member.client_urls)]
        settings = unchecked_settings([], service_variables())
        named += settings.texts.get("listen-client-urls", "").split(",")
        urls = (parse_url(url) for url in named if "://" in url)
        urls = (Url(url.scheme, _ANY_HOST.get(url.host, url.host), url.port) for url in urls)
        return [url for url in dict.fromkeys(urls) if url.is_unix or is_own_host(url.host)]

    def _is_open(self, url: Url) -> bool:
        if url.is_unix and not _others_may(Path(url.host), stat.S_IWOTH):
            return False
        anonymous = StoreEndpoint.of(str(url), self._endpoint.credentials.ca_file or "", "", "")
        return anonymous.serves_reads()

    def backups(self) -> CheckLine:
        if any(member.role == FRONT_END for member in self._own):
            return _skipped("Front ends rely on the backups of their database.")
        deadline = time.monotonic() + _FIRST_BACKUP_SECONDS_MAX
        with self._progress("Waiting for a verified backup"):
            while (line := _backups_in(self._status())) is None and time.monotonic() < deadline:
                time.sleep(1)
        return line or _failed("Backups are behind, or not verified yet.", "kvshim backup now")

    def reboot(self) -> CheckLine:
        for unit in ("kvshim", self._found.unit):
            if _run("systemctl", "is-enabled", unit).returncode:
                return _failed(f"{unit} does not start at boot.", f"systemctl enable {unit}")
        return _ok(f"kvshim and {self._found.name} start at boot.")

    def _status(self) -> NodeStatus:
        return AdminClient(self._data_dir / SOCKET_NAME, _CALL_SECONDS_MAX).call(
            STATUS, StatusRequest()
        )

    def _kubectl(self, *arguments: str) -> None:
        found = self._found
        flags = (f"--kubeconfig={found.kubeconfig}", "--namespace=kube-system")
        done = _run(*found.kubectl, *arguments, *flags)
        if done.returncode:
            reason = done.stderr.strip().rpartition("\n")[2]
            raise MigrationError(
                f"`{shell(*found.kubectl, *arguments)}` failed: {reason}; see"
                f" `journalctl -u {found.unit}`"
            )


def _backups_in(status: NodeStatus) -> CheckLine | None:
    """None while backups are catching up."""
    reports = status.view.backups or ()
    if not reports:
        return _failed(
            "Backups are off. Turn them on, on every server; a network share or an object store is"
            " better than this folder:",
            *backup_commands(LOCAL_BACKUPS),
        )
    for cause in status.health.causes:
        if cause.code in ("backup-partial", "backup-failing", "backup-unproved"):
            return _failed(f"Backups are not complete: {cause.sentence}.")
    if any(cause.code == "backup-behind" for cause in status.health.causes):
        return None
    for report in reports:
        if report.sends and report.verified_ms and not report.awaits_full_backup:
            return _ok(f"Backups go to {report.url}, and a full backup is verified.")
    return None


def _others_may(path: Path, permission: int) -> bool:
    path = path.resolve()
    can_reach = all(folder.stat().st_mode & stat.S_IXOTH for folder in path.parents)
    return can_reach and bool(path.stat().st_mode & permission)


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    # sudo's PATH may lack the directories that distributions install into.
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/local/bin:/snap/bin"
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            env=os.environ | {"PATH": path},
            timeout=_CALL_SECONDS_MAX,
            check=False,
        )
    except OSError as error:
        raise MigrationError(f"cannot run {command[0]}: {error.strerror}") from None
    except subprocess.TimeoutExpired:
        raise MigrationError(f"`{shell(*command)}` did not finish") from None
