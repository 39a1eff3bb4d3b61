"""What a guided restore asks on a machine without settings: the source, its key, a destination."""

import os
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.encryption import KeyFileError
from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.backup.restore.restore_selection import BackupNotFound
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.files import write_text_durably
from kvshim.config.backup_url import BackupUrl
from kvshim.config.managed_files import credentials_for
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.machine.backups.destination_questions import (
    KEY_ID,
    ask_for_destination,
    ask_for_s3_credentials,
    ask_for_source,
    say_failure,
    with_ca_question,
)
from kvshim.machine.backups.slow_destination import require_response
from kvshim.machine.backups.store_credentials import StoreCredentials, lend, with_store
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import service_settings
from kvshim.machine.facts.permissions import in_users_home
from kvshim.machine.restore.restore_choice import Choice
from kvshim.machine.services import service_user
from kvshim.machine.setup.choices import holds_backups, prepare_folder, require_share
from kvshim.machine.setup.credentials import require_readable_files

_WHICH_KEY: Final = "Backup key, or the path of its file: "


class ReadableBackups(NamedTuple):
    url: str
    choice: Choice
    plan: RestorePlan
    credentials: StoreCredentials


def ask_for_plan(
    dialog: Dialog, source: str | None, choice: Choice, credentials: StoreCredentials, scratch: Path
) -> ReadableBackups:
    """Ask until the backups can be read. A key is saved in `scratch`. Raises `KvshimError`."""
    url = source or ask_for_source(dialog)
    credentials = _ask_for_credentials(dialog, url, credentials, again=False)
    is_key_given, typed = bool(choice.key_files), scratch / "key"
    while True:
        try:
            require_response(dialog, url)
            plan = run_cancellable(choice.plan(dialog, url))
            return ReadableBackups(url, choice, plan, credentials)
        except KeyFileError as error:
            if choice.key_files and not is_key_given:
                dialog.say(f"That is not the key: {error}.".replace(str(typed), "the answer"))
            if is_key_given or not (key := dialog.ask(_WHICH_KEY, is_secret=True)):
                raise
            write_text_durably(typed, f"{key}\n")
            file = in_users_home(key)
            choice = replace(choice, key_files=[Path(file) if os.path.isfile(file) else typed])
        except (DestinationError, BackupNotFound) as error:
            if isinstance(error, BackupNotFound) and holds_backups(url):
                raise  # only an option can choose another state
            say_failure(dialog, error)
            url = ask_for_source(dialog, url)
            credentials = _ask_for_credentials(dialog, url, credentials, again=True, failure=error)


def ask_for_new_destination(
    dialog: Dialog, source: str, credentials: StoreCredentials
) -> tuple[str, StoreCredentials]:
    """Ask until one works. A folder may be a copy, as on a USB disk, so it is not the default."""
    folder = BackupUrl(source).folder
    if folder not in (None, SERVICE_BACKUP_DIR):
        dialog.say(f"Unless {source} is only a copy, give that folder again.")
    url = ask_for_destination(dialog, str(SERVICE_BACKUP_DIR) if folder else source)
    credentials = _ask_for_credentials(
        dialog, url, credentials, again=url != source and folder is None
    )
    while True:
        try:
            check_new_destination(dialog, url, credentials)
        except DestinationError as error:
            say_failure(dialog, error)
            url = ask_for_destination(dialog, url)
            credentials = _ask_for_credentials(dialog, url, credentials, again=True, failure=error)
        else:
            return url, credentials


def check_new_destination(dialog: Dialog, url: str, credentials: StoreCredentials) -> None:
    """Raise the `DestinationError` that `setup` would raise after the restore."""
    folder = BackupUrl(url).folder
    uid = service_user.planned_uid(folder, service_settings.saved_settings())
    if folder is None:
        require_readable_files(credentials_for(url, credentials), uid)
        holds_backups(url)
    else:
        require_share(dialog, folder)
        prepare_folder(dialog, folder, uid)


def _ask_for_credentials(
    dialog: Dialog,
    url: str,
    credentials: StoreCredentials,
    *,
    again: bool,
    failure: KvshimError | None = None,
) -> StoreCredentials:
    """Also lends them, for the next try."""
    known = credentials_for(url, credentials)
    if url.startswith("s3://") and (again or KEY_ID not in known):
        answers = ask_for_s3_credentials(dialog, with_ca_question(known, failure))
        lend(credentials := with_store(credentials, url, answers))
    return credentials
