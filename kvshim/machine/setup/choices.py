"""Where backups and messages go: from the options, or else from questions at the terminal."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.admin.calls import BACKUP_SETTINGS, Empty
from kvshim.backup.destination.access import lacks_owner, owner_steps
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder_owner import as_owner
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.catalog import clusters
from kvshim.backup.layout.encryption import keys_in, new_backup_key
from kvshim.backup.layout.names import cluster_named
from kvshim.base.advice import Step, printed, under
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError, KvshimError, os_errors_as
from kvshim.base.text import duration_flag
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.backup_url import BackupUrl
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.managed_files import KEY_FLAG, MANAGED_FILES, RETENTION_FLAGS
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.inspection.scratch import scratch_dir
from kvshim.machine.backups.backup_access import read_keys
from kvshim.machine.backups.destination_questions import ask, ask_for_destination, say_failure
from kvshim.machine.backups.slow_destination import require_response
from kvshim.machine.backups.store_credentials import (
    StoreCredentials,
)
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.services import service, service_user
from kvshim.machine.services.service_protections import refuse_new_drops
from kvshim.machine.services.service_urls import unusable_url_files
from kvshim.machine.setup.credentials import BucketCredentials
from kvshim.machine.setup.options import SetupOptions
from kvshim.machine.setup.plan import SetupPlan, read_text
from raft.paths import exists, is_dir

LOCAL_RETENTION: Final = {"backup-keep": "24h", "backup-keep-daily": "168h"}
"""For a new cluster whose backups share the disk with its pods."""

_YES: Final = ("y", "yes")
_URL_QUESTIONS: Final = {
    "notify-file": "Where should messages go? For the ntfy app, give ntfys://ntfy.sh/TOPIC",
    "heartbeat-url-file": "Heartbeat URL, to be called every minute, as from healthchecks.io",
}


class NotMounted(DestinationError):
    """A backup folder would be on the machine's own disk."""


@dataclass(frozen=True, slots=True)
class Choices:
    """Completes a plan."""

    dialog: Dialog
    plan: SetupPlan
    options: SetupOptions
    credentials: StoreCredentials

    @property
    def _is_new_destination(self) -> bool:
        return "backup-to" in self.plan.changed

    def choose_destination(self, *, is_new_cluster: bool) -> None:
        """Plan the backups' destination, and ask for it on a first run. Raises `KvshimError`."""
        plan, settings = self.plan, self.plan.settings
        credentials = BucketCredentials(
            self.dialog, self.options.credentials_file, self.credentials
        )
        asks = not self.options.no_backups and _is_first_run(plan) and not settings.get("backup-to")
        if self.options.no_backups or asks:
            settings["backup-to"] = (
                "" if self.options.no_backups else ask_for_destination(self.dialog)
            )
        while url := settings.get("backup-to", ""):
            try:
                self._check_destination(url, credentials, is_new_cluster=is_new_cluster)
                break
            except DestinationError as error:
                if not self.dialog.can_ask or not (asks or credentials.answers):
                    raise
                say_failure(self.dialog, error)
                credentials.note_failure(error)
                settings["backup-to"] = ask_for_destination(self.dialog, url)
        if not url:
            return
        if is_new_cluster and BackupUrl(url).folder == SERVICE_BACKUP_DIR:
            settings |= {n: text for n, text in LOCAL_RETENTION.items() if n not in settings}
        elif self._is_new_destination and plan.saved.get("backup-to"):
            self._set_usual_retention()

    def _check_destination(
        self, url: str, credentials: BucketCredentials, *, is_new_cluster: bool
    ) -> None:
        """Try the destination, so that a wrong one never reaches the service."""
        plan = self.plan
        plan.credentials, plan.new_folder = {}, None
        if (folder := BackupUrl(url).folder) is None:
            credentials.choose(plan, url)
            if self._is_new_destination or plan.credentials:
                holds_backups(url)
        elif is_new_cluster or self._is_new_destination:
            require_share(self.dialog, folder)
            plan.new_folder = folder if service_user.is_unused(folder) else None
            if not self.options.dry_run:
                prepare_folder(self.dialog, folder, plan.uid)

    def _set_usual_retention(self) -> None:
        """Plan at least the default retention, unless the user has chosen one.

        A retention outlasts its flags, so only the node knows the one in force.
        """
        try:
            node = node_at(self.plan.config.data_dir).call(BACKUP_SETTINGS, Empty())
        except AdminError:
            node = None
        in_force = (node.keep_ms, node.keep_daily_ms) if node else (None, None)
        for name, period_ms in zip(RETENTION_FLAGS, in_force, strict=True):
            if name not in self.options.given and (
                period_ms is not None or name in self.plan.saved
            ):
                periods = BY_NAME[name].default, duration_flag((period_ms or 0) / 1000)
                self.plan.keep_at_least(name, *periods)

    def choose_key(self) -> None:
        """Plan the key that encrypts the backups. Raises `KvshimError`."""
        plan, url = self.plan, self.plan.settings.get("backup-to", "")
        if file := self.options.given.get(KEY_FLAG):
            # A script that passes its old key again must not undo a later rotation.
            given, managed = (
                set(read_keys(self.dialog, [Path(file)]).secrets),
                MANAGED_FILES[KEY_FLAG],
            )
            is_known = exists(managed) and given <= set(keys_in([managed]).secrets)
            plan.add_keys(read_text(managed if is_known else Path(file)))
        if self.options.no_encryption and (in_use := plan.settings.get(KEY_FLAG)):
            turn_off = Step("turn encryption off", "kvshim setup --backup-key-file=")
            self.dialog.say(
                f"Warning: --no-encryption does not remove a key, so backups still use {in_use}."
            )
            self.dialog.say(*printed(under("if you want unencrypted backups", [turn_off])))
        if self.options.new_key:
            if not url:
                raise CommandUsageError("--new-key needs backups: pass --backup-to")
        elif (
            plan.settings.get(KEY_FLAG)
            or self.options.no_encryption
            or not url
            or not self._is_new_destination
            or BackupUrl(url).folder == SERVICE_BACKUP_DIR
        ):
            return
        if not self.dialog.can_ask:
            raise CommandUsageError(
                "backups hold every Secret, but a new key is shown only at a terminal: pass"
                " --backup-key-file FILE, with a key from age-keygen of which you keep a copy"
                + ("" if self.options.new_key else ", or --no-encryption")
            )
        if not self.options.new_key and exists(managed := MANAGED_FILES[KEY_FLAG]):
            self.dialog.say(
                f"Backups will be encrypted with the key in {managed}, from an earlier run."
            )
            plan.add_keys(read_text(managed))
            return
        key = new_backup_key()
        if not self.options.dry_run:
            _show_key(self.dialog, key)
        plan.add_keys(f"{key}\n")

    def refuse_dropped_protections(self) -> None:
        """A key that is given is not in its managed file yet. Raises `KvshimError`."""
        flags, key = self.plan.flags, self.options.given.get(KEY_FLAG)
        if key:
            flags.append(f"--{KEY_FLAG}={key}")
        is_allowed = self.options.no_encryption or key == ""
        self.plan.variables = refuse_new_drops(flags, allows_unencrypted=is_allowed)

    def choose_recipients(self) -> None:
        """Plan where notifications and heartbeats go. Raises `KvshimError`."""
        plan, asks = self.plan, asks_questions(self.dialog, self.plan)
        if failures := unusable_url_files(self.options.given):
            raise CommandUsageError("; ".join(failures))
        for flag, question in _URL_QUESTIONS.items():
            if file := self.options.given.get(flag):
                plan.put_file(flag, read_text(Path(file)))
            elif (
                asks
                and flag not in plan.settings
                and (url := _ask_for_url(self.dialog, flag, question))
            ):
                plan.put_file(flag, f"{url}\n")


def asks_questions(dialog: Dialog, plan: SetupPlan) -> bool:
    return _is_first_run(plan) and dialog.can_ask


def _is_first_run(plan: SetupPlan) -> bool:
    """Has `setup` never run here? A later run keeps what the first has left off."""
    return plan.saved.get("setup-for", "none") == "none"


def _show_key(dialog: Dialog, key: str) -> None:
    dialog.say(
        "",
        "Backups will be encrypted with this key. It is shown only now, and nothing can be",
        "restored without it. Save it somewhere else, such as in a password manager:",
        "",
        key,
        "",
        kind=Said.SECRET,
    )
    while (
        answer := ask(dialog, 'Type "yes" to confirm that you have saved it').lower()
    ) not in _YES:
        if answer in ("n", "no"):
            raise KvshimError("nothing was changed, and that key will not be used")


def _ask_for_url(dialog: Dialog, flag: str, question: str) -> str:
    while (url := ask(dialog, question, "none")) not in ("", "none"):
        with scratch_dir() as scratch:
            (file := scratch / "answer").write_text(url)
            if not (failures := unusable_url_files({flag: str(file)})):
                return url
        dialog.say(
            f"That URL cannot be used: {failures[0].partition(f'{file}: ')[2] or failures[0]}."
        )
    return ""


def prepare_folder(dialog: Dialog, folder: Path, uid: int) -> None:
    """Make a folder that `require_share` accepts. Raises `DestinationError` if that fails.

    One that has backups does not hold up a join or a restore. If they are another uid's, the node
    names the cure.
    """
    if folder == SERVICE_BACKUP_DIR or service_user.make_folder(folder, uid):
        return
    finding = f"the service's user, with uid {uid}, cannot write to {folder}"
    if not holds_backups(str(folder)):
        raise DestinationError(finding).with_advice([*owner_steps(folder, uid), Step("try again")])
    if lacks_owner(folder):
        dialog.say(f"Warning: {finding}.", *printed(owner_steps(folder, uid)))


def require_share(dialog: Dialog, folder: Path) -> None:
    """Raise `DestinationError` unless the service can keep backups there that outlast its disk.

    The default folder is accepted, and so is one that already holds backups, as after a restore.
    """
    require_response(dialog, str(folder))
    if service.is_hidden(folder):
        raise DestinationError(
            f"the service cannot access {folder}: choose a folder outside /home, /root and /tmp"
        )
    if folder == SERVICE_BACKUP_DIR or holds_backups(str(folder)):
        return
    with os_errors_as(DestinationError, f"cannot use {folder}"):
        mount_point = next(filter(os.path.ismount, (folder.resolve(), *folder.resolve().parents)))
        # A desktop mounts disks below /run/media, and removes their mount points again.
        is_gone = mount_point == Path("/run") and not is_dir(folder.parent)
        if not SERVICE_BACKUP_DIR.is_relative_to(mount_point) and not is_gone:
            return
    raise NotMounted(
        f"{folder} is not on a mounted share or disk: mount that, or to keep the backups on this"
        f" machine, pass --backup-to {SERVICE_BACKUP_DIR}"
    )


def holds_backups(url: str) -> bool:
    """Has any cluster sent backups there? Raises `DestinationError`."""
    return bool(clusters_with_backups(url))


def clusters_with_backups(url: str) -> set[int]:
    """The ids of the clusters that have sent backups there. Raises `DestinationError`."""

    async def in_bucket() -> set[int]:
        return set(await clusters(await open_to_read(url)))

    if (folder := BackupUrl(url).folder) is None:
        return run_cancellable(in_bucket())
    with os_errors_as(DestinationError, f"cannot read {folder}"), as_owner(folder):
        names = os.listdir(folder) if is_dir(folder) else []
    return {cluster for cluster in map(cluster_named, names) if cluster is not None}
