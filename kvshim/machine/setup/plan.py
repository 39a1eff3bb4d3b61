"""What `kvshim setup` changes for the service, and how that is written. Runs as root."""

import os
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.backup.layout.encryption import KeyFileError, keyring_of
from kvshim.base.advice import Step, printed
from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.text import shell
from kvshim.config.backup_url import BackupUrl
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.config.managed_files import FETCHED_FLAGS, KEY_FLAG, MANAGED_FILES, credentials_for
from kvshim.config.model import Config
from kvshim.config.service_variables import (
    SERVICE_BACKUP_DIR,
    VARIABLES,
    is_service_backup_dir,
    service_variables,
    variables_text,
)
from kvshim.config.settings_version import VERSION_FILE, SettingsVersion
from kvshim.config.values import parse_duration
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.root_shell import PUBLIC_UMASK
from kvshim.machine.services import service, service_user, systemd
from kvshim.machine.services.guard import ProcedureGuard
from raft.paths import exists


@dataclass(slots=True, repr=False)
class SetupPlan:
    """The service's present settings and its new ones, by flag, and the files to write."""

    saved: Mapping[str, str]
    settings: dict[str, str]
    files: dict[Path, str] = field(default_factory=dict)
    """Only those that change. They hold secrets."""
    credentials: dict[str, str] = field(default_factory=dict)
    """The object store's variables, if they change."""
    variables: dict[str, str] = field(default_factory=dict)
    """Others that have no flag. They matter only at a start."""
    new_folder: Path | None = None
    """A backup folder to create, or to give to the service's user."""
    fetched_version: SettingsVersion | None = None
    """That of the member whose settings these are."""

    @property
    def config(self) -> Config:
        """The planned settings, parsed.

        Raises `KvshimError` if a node could not start with these settings.
        """
        return service_settings.config_of(self.flags)

    @property
    def flags(self) -> list[str]:
        """The planned settings as flags, without those that are off."""
        return [f"--{name}={text}" for name, text in self.settings.items() if text]

    @property
    def other_variables(self) -> dict[str, str]:
        """Those to save besides the flags. An empty one turns off what no empty flag could."""
        cleared = {env_name(BY_NAME[name]): "" for name, text in self.changed.items() if not text}
        return cleared | self.credentials | self.variables

    @property
    def changed(self) -> dict[str, str]:
        """The settings that differ from the saved ones."""
        return {n: text for n, text in self.settings.items() if text != self.saved.get(n, "")}

    @property
    def shared_changes(self) -> list[str]:
        """What changes of all that members fetch from each other, without secrets."""
        flags = [shell(f"--{n}={self.changed[n]}") for n in FETCHED_FLAGS if n in self.changed]
        files = [str(path) for path in MANAGED_FILES.values() if path in self.files]
        return [*flags, *files, *(["the credentials"] if self.credentials else [])]

    def put_file(self, flag: str, text: str) -> None:
        """Give the managed file of this flag a content, and use it."""
        self.settings[flag] = str(MANAGED_FILES[flag])
        self._put(MANAGED_FILES[flag], text)

    def add_keys(self, text: str) -> None:
        """Put keys above the old ones. Raises `KeyFileError` if an old one would be lost."""
        path = MANAGED_FILES[KEY_FLAG]
        new = keyring_of(text, path).secrets
        for old_file in dict.fromkeys((path, Path(self.saved.get(KEY_FLAG) or path))):
            if not exists(old_file):
                continue
            old_text = read_text(old_file)
            needed = {*keyring_of(text, path).secrets, *keyring_of(old_text, old_file).secrets}
            if needed != set(keyring_of(text, path).secrets):
                text = f"{text.rstrip()}\n{old_text}"
            merged = keyring_of(text, path).secrets
            if merged[0] != new[0] or set(merged) != needed:
                raise KeyFileError(
                    f"a new passphrase cannot go above the secrets in {old_file}, which older"
                    " backups need: pass --new-key, or a file from age-keygen"
                )
        self.put_file(KEY_FLAG, text)

    def put_credentials(self, credentials: Mapping[str, str]) -> None:
        """Replace the object store's variables as a set, so that no stale one stays."""
        old = credentials_for(self.settings["backup-to"], service_variables())
        if credentials != old:
            self.credentials = {**dict.fromkeys(old, ""), **credentials}

    def keep_at_least(self, flag: str, *periods: str) -> None:
        """Set a retention to the longest of these and the saved one."""
        longest = filter(None, (*periods, self.saved.get(flag, "")))
        self.settings[flag] = max(longest, key=parse_duration, default="")

    def _put(self, path: Path, text: str) -> None:
        if not exists(path) or read_text(path) != text:
            self.files[path] = text

    def described(self) -> Iterator[str]:
        """The files that `carry_out` would write, without their secrets."""
        if self.new_folder:
            yield f"{self.new_folder}/, for the user {service.USER}"
        yield from (f"{path}, readable only by the user {service.USER}" for path in self.files)
        if not self.needs_start:
            return
        if not service_state.is_known():
            yield str(systemd.UNIT_FILE)
        yield str(systemd.DROP_IN)
        yield f"{VARIABLES}, with:"
        yield from (f"  {env_name(BY_NAME[name])}={text}" for name, text in self.changed.items())
        yield from (f"  {name}=(secret)" for name, text in self.credentials.items() if text)

    def save_key(self) -> None:
        """Write the backup key ahead of the other files.

        Before a long step, so that a repeated command uses the key that the user has saved.
        """
        if (text := self.files.get(path := MANAGED_FILES[KEY_FLAG])) is not None:
            _write_secret(path, text)

    def carry_out(self, guard: ProcedureGuard) -> None:
        """Write the files, and start the service, or restart it if it would miss a change.

        Raises `KvshimError`.
        """
        needs_start, config, uid = self.needs_start, self.config, self.uid
        service_user.take_uid(uid)
        os.umask(PUBLIC_UMASK)  # the service must be able to enter their directory
        # An own version comes first and a fetched one last, so that after an interruption this
        # member never seems to lack its own change, or to have another's.
        for path, text in sorted(self.files.items(), key=lambda file: file[0] != VERSION_FILE):
            _write_secret(path, text)
        for flag, path in MANAGED_FILES.items():
            if self.settings.get(flag) == str(path):
                _give_to_service(path)
        _give_to_service(VERSION_FILE)
        if self.new_folder:
            service_user.make_folder(self.new_folder, uid)  # or the first backup names the cure
        if needs_start:
            service.install(guard, self.flags, config.data_dir, self.other_variables)
        if self.fetched_version is not None and self.fetched_version != SettingsVersion.read():
            _write_secret(VERSION_FILE, self.fetched_version.text)
            _give_to_service(VERSION_FILE)
        self._say_what_stays(guard)

    def _say_what_stays(self, dialog: Dialog) -> None:
        was_local = is_service_backup_dir(self.saved.get("backup-to", ""))
        url = self.changed.get("backup-to")
        if was_local and url and not is_service_backup_dir(url):
            kind = "earlier" if self.saved.get(KEY_FLAG) else "unencrypted"
            delete = Step(
                "delete them",
                shell("rm", "-r", SERVICE_BACKUP_DIR),
                condition="when you no longer need them",
                loses="the restore points before this change",
            )
            dialog.say(
                f"Note: the {kind} backups in {SERVICE_BACKUP_DIR} stay, and no longer expire."
            )
            dialog.say(*printed([delete]))

    @property
    def uid(self) -> int:
        """The uid that the service's user will have."""
        url = self.settings.get("backup-to")
        return service_user.planned_uid(BackupUrl(url).folder if url else None, self.saved)

    @property
    def needs_start(self) -> bool:
        """Must the service be started or restarted? The node reads its files again by itself."""
        return bool(self.changed or self.credentials) or not service_state.is_running_and_enabled()


def _write_secret(path: Path, text: str) -> None:
    with os_errors_as(KvshimError, f"cannot write {path}"):
        systemd.write(path, text, mode=0o600)


def _give_to_service(path: Path) -> None:
    if exists(path):
        with os_errors_as(KvshimError, f"cannot give {path} to the service"):
            path.chmod(0o600)
            shutil.chown(path, service.USER, service.USER)


def read_text(path: Path) -> str:
    """A file's text. Raises `KvshimError`."""
    with os_errors_as(KvshimError, f"cannot read {path}"):
        return variables_text(path)
