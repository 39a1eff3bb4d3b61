"""Proves a migration on one machine. Its only change is a ConfigMap that it creates and deletes."""

import secrets
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.admin.calls import STATUS, StatusRequest
from kvshim.admin.status import FRONT_END, MemberView, NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import KvshimError
from kvshim.base.progress import Progress
from kvshim.base.text import shell
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.config.loading import unchecked_settings
from kvshim.config.own_host import is_own_host
from kvshim.config.service_variables import backup_command, service_variables
from kvshim.config.url import ANYWHERE, Url, parse_url
from kvshim.machine.kubernetes.api_server import ApiServerCertificate, is_outdated
from kvshim.machine.kubernetes.check_line import CheckLine, failed, ok, skipped
from kvshim.machine.kubernetes.microk8s.nodes import (
    LIST_NODES,
    addresses_by_node,
    check_nodes,
    half_left,
)
from kvshim.machine.kubernetes.microk8s.steps import MicroK8s
from kvshim.machine.kubernetes.programs import run_program
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.machine.kubernetes.steps import Distribution, MigrationError
from kvshim.machine.migration.plan import LOCAL_BACKUPS
from kvshim.machine.migration.store_checks import StoreChecks, opened_stores
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import read_member

_CALL_SECONDS_MAX: Final = 60.0
_FIRST_BACKUP_SECONDS_MAX: Final = 120.0
_ANY_HOST: Final = {"": "127.0.0.1", ANYWHERE: "127.0.0.1", "::": "::1"}


def check_migration(
    found: Distribution, data_dir: Path, progress: Progress
) -> Iterator[tuple[str, CheckLine]]:
    """The name and result of each check. Raises `KvshimError` if the node does not answer."""
    if found.external is None:
        yield "writes", _not_switched(found, data_dir)
        return
    note = read_member(data_dir)
    if (note is None or note.removed) and not found.external.serves_reads():
        yield "writes", _no_member(found, data_dir)
        return
    view = _status(data_dir).view
    with opened_stores(found, data_dir, len(view.members), progress) as stores:
        machine = _Machine(found, found.external, data_dir, view, stores)
        try:
            yield "writes", machine.writes()
        except (KvshimError, OSError) as error:
            yield "writes", failed(f"Cannot write: {error}")
        checks: dict[str, Callable[[], CheckLine]] = {
            "identity": stores.identity,
            "data": stores.completeness,
            "old store": machine.old_store,
            "access": machine.access,
            "backups": partial(machine.backups, progress),
            "reboot": machine.reboot,
        }
        if isinstance(found, MicroK8s):
            checks["nodes"] = partial(machine.nodes, found)
        for name, check in checks.items():
            try:
                yield name, check()
            except (KvshimError, OSError) as error:
                yield name, skipped(f"Cannot check: {error}")


def _not_switched(found: Distribution, data_dir: Path) -> CheckLine:
    text = f"{found.name} {found.own_store}, so its writes do not reach kvshim."
    with suppress(KvshimError):
        if len(_status(data_dir).view.members) > 1:
            return failed(
                f"{text} This machine is already a kvshim member: finish your plan or, if you are"
                f" adding the machine, the steps in {found.page}."
            )
    return failed(f"{text} To move it:", "kvshim migrate plan")


def _no_member(found: Distribution, data_dir: Path) -> CheckLine:
    return failed(
        f"{found.name} cannot read from {found.external}, and {data_dir} holds no kvshim member. If"
        f" this machine joined {found.name} without kvshim, run `kvshim add-node` on a voter. Here,"
        f" run the printed command with --install-service, and `systemctl restart {found.unit}`."
        f" Otherwise check --data-dir, or see {found.page} to remove or restore the machine."
    )


class _Machine:
    """Checks the running programs and their settings."""

    def __init__(
        self,
        found: Distribution,
        endpoint: StoreEndpoint,
        data_dir: Path,
        view: MemberView,
        stores: StoreChecks,
    ) -> None:
        self._found, self._endpoint = found, endpoint
        self._data_dir, self._view, self._stores = data_dir, view, stores
        self._own = [each for each in self._view.members if each.id == self._view.member_id]
        self._is_used = False

    def writes(self) -> CheckLine:
        found, name = self._found, f"kvshim-check-{secrets.token_hex(4)}"
        key = f"{found.prefix}/configmaps/kube-system/{name}"
        if self._has_outdated_certificate() and not self._endpoint.serves_reads():
            return failed(
                f"The client certificate of {found.name} has expired, or is from another CA, as"
                " after a restore. Replace it:",
                shell("kvshim", "certs", "install", f"--data-dir={self._data_dir}"),
                f"systemctl restart {found.unit}",
            )
        self._kubectl("create", "configmap", name)
        try:
            cluster_id, has_arrived = self._endpoint.get(key)
        finally:
            self._kubectl("delete", "configmap", name, "--wait=false")
        if cluster_id != self._view.cluster_id:
            return failed(
                f"{found.name} uses {self._endpoint}, which is not this kvshim: see {found.page}."
            )
        if not has_arrived:
            return failed(
                f"A write through the API server did not reach kvshim under {found.prefix}, so"
                f" {found.name} still runs with earlier settings: restart it. If it runs on the old"
                f" store, that hides what it wrote since the import. {self._stores.way_back()}"
            )
        self._is_used = True
        return ok(f"The API server writes to kvshim, under {found.prefix}.")

    def _has_outdated_certificate(self) -> bool:
        with suppress(KvshimError):
            return is_outdated(ApiServerCertificate.of(self._found).files, Pki.of(self._data_dir))
        return False

    def nodes(self, found: MicroK8s) -> CheckLine:
        if found.lost_cluster_lock() and self._stores.is_old_store_empty():
            return half_left(found)
        return check_nodes(
            addresses_by_node(self._kubectl(*LIST_NODES)),
            self._view.members,
            lambda address: self._endpoint.get(f"{found.prefix}/masterleases/{address}")[1],
        )

    def old_store(self) -> CheckLine:
        leftover = self._found.leftover()
        if leftover is None:
            return ok(f"{self._found.name} does not start the old store again.")
        if not self._is_used:
            return failed("The old store may still be in use. Fix the first failure before this.")
        return failed(leftover.text, *leftover.commands)

    def access(self) -> CheckLine:
        if opened := [str(url) for url in self._local_urls() if self._is_open(url)]:
            return failed(
                f"Every local user can read all Secrets at {', '.join(opened)}. Require a client"
                f" certificate: see {self._found.page}."
            )
        paths = [self._data_dir, self._endpoint.credentials.key_file]
        for path in paths:
            if path is not None and _others_may(path, stat.S_IROTH):
                return failed(f"Every local user can read {path}.", shell("chmod", "o=", path))
        return ok("Other local users cannot read the data.")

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

    def backups(self, progress: Progress) -> CheckLine:
        if any(member.role == FRONT_END for member in self._own):
            return skipped("Front ends rely on the backups of their database.")
        deadline = time.monotonic() + _FIRST_BACKUP_SECONDS_MAX
        with progress("Waiting for a verified backup"):
            while (
                line := _backups_in(_status(self._data_dir))
            ) is None and time.monotonic() < deadline:
                time.sleep(1)
        return line or failed("Backups are behind, or not verified yet.", "kvshim backup now")

    def reboot(self) -> CheckLine:
        for unit in ("kvshim", self._found.unit):
            if run_program("systemctl", "is-enabled", unit).returncode:
                return failed(f"{unit} does not start at boot.", f"systemctl enable {unit}")
        return ok(f"kvshim and {self._found.name} start at boot.")

    def _kubectl(self, *arguments: str) -> str:
        found = self._found
        flags = (f"--kubeconfig={found.kubeconfig}", "--namespace=kube-system")
        done = run_program(*found.kubectl, *arguments, *flags)
        if done.returncode:
            reason = done.stderr.strip().rpartition("\n")[2]
            raise MigrationError(
                f"`{shell(*found.kubectl, *arguments)}` failed: {reason}; see"
                f" `journalctl -u {found.unit}`"
            )
        return done.stdout


def _status(data_dir: Path) -> NodeStatus:
    return AdminClient(data_dir / SOCKET_NAME, _CALL_SECONDS_MAX).call(STATUS, StatusRequest())


def _backups_in(status: NodeStatus) -> CheckLine | None:
    """None while backups are catching up."""
    reports = status.view.backups or ()
    if not reports:
        command, where = backup_command(LOCAL_BACKUPS)
        return failed(
            f"Backups are off. Turn them on, {where}. This folder is lost with its machine;"
            " docs/backups.md shows how to encrypt them in a share or a bucket:",
            command,
        )
    for cause in status.health.causes:
        if cause.code in (
            StatusCode.BACKUP_PARTIAL,
            StatusCode.BACKUP_FAILING,
            StatusCode.BACKUP_UNPROVED,
        ):
            return failed(f"Backups are not complete: {cause.sentence}.")
    if any(cause.code == StatusCode.BACKUP_BEHIND for cause in status.health.causes):
        return None
    for report in reports:
        if report.sends and report.verified_ms and not report.awaits_full_backup:
            return ok(f"Backups go to {report.url}, and a full backup is verified.")
    return None


def _others_may(path: Path, permission: int) -> bool:
    path = path.resolve()
    can_reach = all(folder.stat().st_mode & stat.S_IXOTH for folder in path.parents)
    return can_reach and bool(path.stat().st_mode & permission)
