"""Chooses a bucket's credentials and settings: from a file, the shell or the terminal."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.object_settings import CLOUDS, Cloud, endpoint_of
from kvshim.base.advice import Step
from kvshim.base.text import shell
from kvshim.config.backup_url import CLOUD_FILES
from kvshim.config.managed_files import MANAGED_DIR, credentials_for
from kvshim.config.service_variables import service_variables
from kvshim.machine.backups.destination_questions import (
    CA_FILE,
    KEY_ID,
    ask_for_s3_credentials,
    with_ca_question,
)
from kvshim.machine.backups.store_credentials import (
    StoreCredentials,
    connection_among,
    lend,
    with_store,
)
from kvshim.machine.dialog import Dialog
from kvshim.machine.services import service, service_user
from kvshim.machine.setup.credentials_file import credentials_in
from kvshim.machine.setup.plan import SetupPlan, read_text
from raft.paths import is_file


@dataclass(slots=True, repr=False)
class BucketCredentials:
    """Remembers the answers, for another try."""

    dialog: Dialog
    file: Path | None
    of_shell: StoreCredentials
    answers: dict[str, str] = field(default_factory=dict)

    def choose(self, plan: SetupPlan, url: str) -> None:
        """Put them into the plan, and lend them for a check. Raises `KvshimError`.

        The shell's variables may have another use, so they count only for a new destination.
        """
        variables, is_new = service_variables(), "backup-to" in plan.changed
        saved, of_shell = credentials_for(url, variables), credentials_for(url, self.of_shell)
        new = of_shell if is_new else {}
        if self.file:
            new = _from_file(self.dialog, self.file, url, {} if is_new else saved)
        elif is_new and url.startswith("s3://") and self.dialog.can_ask and KEY_ID not in of_shell:
            self.answers = ask_for_s3_credentials(self.dialog, self.answers or saved | of_shell)
            new, saved = credentials_for(url, self.answers), {}
        if new or not saved:
            require_readable_files(new, plan.uid)
            plan.put_credentials(new)
        lend(with_store({**self.of_shell, **connection_among(variables)}, url, new or saved))

    def note_failure(self, error: DestinationError) -> None:
        if self.answers:
            self.answers = with_ca_question(self.answers, error)


def _from_file(dialog: Dialog, file: Path, url: str, saved: Mapping[str, str]) -> dict[str, str]:
    cloud = CLOUDS[url.partition(":")[0]]
    given, ignored = credentials_in(read_text(file), file, url)
    new = credentials_for(url, _settings_to_keep(saved, given, cloud) | given)
    if ignored:
        dialog.say(f"Note: these names in {file} are ignored: {', '.join(ignored)}.")
        if not endpoint_of(new, cloud):
            dialog.say(f"Note: without {cloud.endpoint}, the server is {cloud.domain}.")
    return new


def _settings_to_keep(
    saved: Mapping[str, str], given: Mapping[str, str], cloud: Cloud
) -> dict[str, str]:
    """The saved variables that stay beside the given ones.

    All but the credentials, unless the server changes. Regions and endpoints have synonyms.
    """
    old, new = (endpoint_of(each, cloud).rstrip("/") for each in (saved, given))
    if new and new != old:
        return {}
    synonyms = (cloud.endpoints, ("AWS_REGION", "AWS_DEFAULT_REGION"))
    replaced = {*cloud.identity, *(n for names in synonyms if given.keys() & names for n in names)}
    return {n: saved[n] for n in saved if n not in replaced and not re.search("SECRET|TOKEN", n)}


def require_readable_files(variables: Mapping[str, str], uid: int) -> None:
    """Refuse a file of these variables that the service could not read.

    This command runs as root and without the service's sandbox, so its own check would pass.
    """
    for name in sorted(variables.keys() & {CA_FILE, *CLOUD_FILES}):
        path = Path(variables[name])
        if is_file(path) and not service_user.can_read(path, uid):
            copy = MANAGED_DIR / path.name
            command = shell("install", "-D", "-m", "600", "-o", uid, path.absolute(), copy)
            if copy == path:
                command = shell("chown", uid, path)
            steps = [
                Step(f"give it to the user {service.USER}", command),
                Step(f"set {name}={copy}, and try again"),
            ]
            raise DestinationError(f"the service cannot read {name} ({path})").with_advice(steps)
