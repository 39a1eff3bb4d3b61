"""What a guided restore asks on a machine without settings: the source, its key, a destination."""

import getpass
import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.encryption import KeyFileError
from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.backup.restore.restore_selection import BackupNotFound
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.files import write_text_durably
from kvshim.cli.cluster.setup import service_user
from kvshim.cli.cluster.setup.choices import holds_backups, prepare_folder, require_share
from kvshim.cli.cluster.setup.credentials import require_readable_files
from kvshim.cli.data.restore_choice import Choice
from kvshim.cli.destination_questions import (
    KEY_ID,
    ask_for_destination,
    ask_for_s3_credentials,
    say_failure,
    with_ca_question,
)
from kvshim.cli.output import say
from kvshim.cli.slow_destination import require_response
from kvshim.config.backup_url import BackupUrl
from kvshim.config.managed_files import credentials_for
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.machine.facts import service_settings

_WHERE_FROM: Final = "Where are the backups?"
_WHICH_KEY: Final = "Backup key, or the path of its file: "


def ask_for_plan(
    source: str | None, choice: Choice, scratch: Path
) -> tuple[str, Choice, RestorePlan]:
    """Ask until the backups can be read. A key is saved in `scratch`. Raises `KvshimError`."""
    url = source or ask_for_destination(question=_WHERE_FROM)
    _ask_for_credentials(url, again=False)
    is_key_given, typed = bool(choice.key_files), scratch / "key"
    while True:
        try:
            require_response(url)
            return url, choice, run_cancellable(choice.plan(url))
        except KeyFileError as error:
            if choice.key_files and not is_key_given:
                say(f"That is not the key: {error}.".replace(str(typed), "the answer"))
            if is_key_given or not (key := getpass.getpass(_WHICH_KEY).strip()):
                raise
            write_text_durably(typed, f"{key}\n")
            choice = replace(choice, key_files=[Path(key) if os.path.isfile(key) else typed])
        except (DestinationError, BackupNotFound) as error:
            if isinstance(error, BackupNotFound) and holds_backups(url):
                raise  # only an option can choose another state
            say_failure(error)
            url = ask_for_destination(url, _WHERE_FROM)
            _ask_for_credentials(url, again=True, failure=error)


def ask_for_new_destination(source: str) -> str:
    """Ask until one works. A folder may be a copy, as on a USB disk, so it is not the default."""
    folder = BackupUrl(source).folder
    if folder not in (None, SERVICE_BACKUP_DIR):
        say(f"Unless {source} is only a copy, give that folder again.")
    url = ask_for_destination(str(SERVICE_BACKUP_DIR) if folder else source)
    _ask_for_credentials(url, again=url != source and folder is None)
    while True:
        try:
            check_new_destination(url)
        except DestinationError as error:
            say_failure(error)
            url = ask_for_destination(url)
            _ask_for_credentials(url, again=True, failure=error)
        else:
            return url


def check_new_destination(url: str) -> None:
    """Raise the `DestinationError` that `setup` would raise after the restore."""
    folder = BackupUrl(url).folder
    uid = service_user.planned_uid(folder, service_settings.saved_settings())
    if folder is None:
        require_readable_files(credentials_for(url, os.environ), uid)
        holds_backups(url)
    else:
        require_share(folder)
        prepare_folder(folder, uid)


def use_credentials(url: str, variables: Mapping[str, str]) -> None:
    """Give this process those of the variables that concern `url`, in place of its own."""
    for name in credentials_for(url, os.environ):
        del os.environ[name]
    os.environ.update(credentials_for(url, variables))


def _ask_for_credentials(url: str, *, again: bool, failure: KvshimError | None = None) -> None:
    known = credentials_for(url, os.environ)
    if url.startswith("s3://") and (again or KEY_ID not in known):
        use_credentials(url, ask_for_s3_credentials(with_ca_question(known, failure)))
