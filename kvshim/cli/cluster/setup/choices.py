"""Where backups and messages go: from the options, or else from questions at the terminal."""

import os
import sys
from collections.abc import Mapping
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
from kvshim.cli import service
from kvshim.cli.backup_source import read_keys
from kvshim.cli.cluster.setup import service_user
from kvshim.cli.cluster.setup.credentials import BucketCredentials
from kvshim.cli.cluster.setup.plan import SetupPlan, read_text
from kvshim.cli.destination_questions import ask, ask_for_destination, say_failure
from kvshim.cli.output import say
from kvshim.cli.service_protections import refuse_new_drops
from kvshim.cli.service_urls import unusable_url_files
from kvshim.cli.slow_destination import require_response
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.backup_url import BackupUrl
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.managed_files import KEY_FLAG, MANAGED_FILES, RETENTION_FLAGS
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.inspection.scratch import scratch_dir
from kvshim.machine.facts.local_node import node_at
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
    """Completes a plan. `given` has the node's flags that the operator has passed."""

    plan: SetupPlan
    given: Mapping[str, str]
    no_backups: bool
    no_encryption: bool
    new_key: bool
    credentials_file: Path | None
    dry_run: bool

    @property
    def _is_new_destination(self) -> bool:
        return "backup-to" in self.plan.changed

    def choose_destination(self, *, is_new_cluster: bool) -> None:
        """Plan the backups' destination, and ask for it on a first run. Raises `KvshimError`."""
        plan, settings = self.plan, self.plan.settings
        credentials = BucketCredentials(self.credentials_file)
        asks = not self.no_backups and _is_first_run(plan) and not settings.get("backup-to")
        if self.no_backups or asks:
            settings["backup-to"] = "" if self.no_backups else ask_for_destination()
        while url := settings.get("backup-to", ""):
            try:
                self._check_destination(url, credentials, is_new_cluster=is_new_cluster)
                break
            except DestinationError as error:
                if not sys.stdin.isatty() or not (asks or credentials.answers):
                    raise
                say_failure(error)
                credentials.note_failure(error)
                settings["backup-to"] = ask_for_destination(url)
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
            require_share(folder)
            plan.new_folder = folder if service_user.is_unused(folder) else None
            if not self.dry_run:
                prepare_folder(folder, plan.uid)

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
            if name not in self.given and (period_ms is not None or name in self.plan.saved):
                periods = BY_NAME[name].default, duration_flag((period_ms or 0) / 1000)
                self.plan.keep_at_least(name, *periods)

    def choose_key(self) -> None:
        """Plan the key that encrypts the backups. Raises `KvshimError`."""
        plan, url = self.plan, self.plan.settings.get("backup-to", "")
        if file := self.given.get(KEY_FLAG):
            # A script that passes its old key again must not undo a later rotation.
            given, managed = set(read_keys([Path(file)]).secrets), MANAGED_FILES[KEY_FLAG]
            is_known = exists(managed) and given <= set(keys_in([managed]).secrets)
            plan.add_keys(read_text(managed if is_known else Path(file)))
        if self.no_encryption and (in_use := plan.settings.get(KEY_FLAG)):
            turn_off = Step("turn encryption off", "kvshim setup --backup-key-file=")
            say(f"Warning: --no-encryption does not remove a key, so backups still use {in_use}.")
            say(*printed(under("if you want unencrypted backups", [turn_off])))
        if self.new_key:
            if not url:
                raise CommandUsageError("--new-key needs backups: pass --backup-to")
        elif (
            plan.settings.get(KEY_FLAG)
            or self.no_encryption
            or not url
            or not self._is_new_destination
            or BackupUrl(url).folder == SERVICE_BACKUP_DIR
        ):
            return
        if not sys.stdin.isatty():
            raise CommandUsageError(
                "backups hold every Secret, but a new key is shown only at a terminal: pass"
                " --backup-key-file FILE, with a key from age-keygen of which you keep a copy"
                + ("" if self.new_key else ", or --no-encryption")
            )
        if not self.new_key and exists(managed := MANAGED_FILES[KEY_FLAG]):
            say(f"Backups will be encrypted with the key in {managed}, from an earlier run.")
            plan.add_keys(read_text(managed))
            return
        key = new_backup_key()
        if not self.dry_run:
            _show_key(key)
        plan.add_keys(f"{key}\n")

    def refuse_dropped_protections(self) -> None:
        """A key that is given is not in its managed file yet. Raises `KvshimError`."""
        flags, key = self.plan.flags, self.given.get(KEY_FLAG)
        if key:
            flags.append(f"--{KEY_FLAG}={key}")
        is_allowed = self.no_encryption or key == ""
        self.plan.variables = refuse_new_drops(flags, allows_unencrypted=is_allowed)

    def choose_recipients(self) -> None:
        """Plan where notifications and heartbeats go. Raises `KvshimError`."""
        plan, asks = self.plan, asks_questions(self.plan)
        if failures := unusable_url_files(self.given):
            raise CommandUsageError("; ".join(failures))
        for flag, question in _URL_QUESTIONS.items():
            if file := self.given.get(flag):
                plan.put_file(flag, read_text(Path(file)))
            elif asks and flag not in plan.settings and (url := _ask_for_url(flag, question)):
                plan.put_file(flag, f"{url}\n")


def asks_questions(plan: SetupPlan) -> bool:
    return _is_first_run(plan) and sys.stdin.isatty()


def _is_first_run(plan: SetupPlan) -> bool:
    """Has `setup` never run here? A later run keeps what the first has left off."""
    return plan.saved.get("setup-for", "none") == "none"


def _show_key(key: str) -> None:
    """Show a new backup key. Only on the terminal: the output may be going to a file."""
    with open(os.ttyname(sys.stdin.fileno()), "w") as terminal:
        say(
            "",
            "Backups will be encrypted with this key. It is shown only now, and nothing can be",
            "restored without it. Save it somewhere else, such as in a password manager:",
            "",
            key,
            "",
            file=terminal,
        )
    while (answer := ask('Type "yes" to confirm that you have saved it').lower()) not in _YES:
        if answer in ("n", "no"):
            raise KvshimError("nothing was changed, and that key will not be used")


def _ask_for_url(flag: str, question: str) -> str:
    while (url := ask(question, "none")) not in ("", "none"):
        with scratch_dir() as scratch:
            (file := scratch / "answer").write_text(url)
            if not (failures := unusable_url_files({flag: str(file)})):
                return url
        say(f"That URL cannot be used: {failures[0].partition(f'{file}: ')[2] or failures[0]}.")
    return ""


def prepare_folder(folder: Path, uid: int) -> None:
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
        say(f"Warning: {finding}.", *printed(owner_steps(folder, uid)))


def require_share(folder: Path) -> None:
    """Raise `DestinationError` unless the service can keep backups there that outlast its disk.

    The default folder is accepted, and so is one that already holds backups, as after a restore.
    """
    require_response(str(folder))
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
