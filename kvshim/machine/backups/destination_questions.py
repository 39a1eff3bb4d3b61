"""Asks at the terminal for a backup destination and its credentials."""

from collections.abc import Callable, Mapping
from typing import Final

from kvshim.backup.destination.object_settings import CLOUDS, endpoint_of, shown_value
from kvshim.base.advice import printed
from kvshim.base.errors import KvshimError
from kvshim.config.backup_url import absolute_destination, check_backup_url
from kvshim.config.normalize import normalize_value
from kvshim.config.service_variables import SERVICE_BACKUP_DIR, is_service_backup_dir
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import service_settings
from kvshim.machine.facts.permissions import in_users_home

KEY_ID: Final = "AWS_ACCESS_KEY_ID"
CA_FILE: Final = "AWS_CA_BUNDLE"
_SECRET: Final = "AWS_SECRET_ACCESS_KEY"
_ENDPOINT: Final = "AWS_ENDPOINT_URL"


def ask(dialog: Dialog, question: str, default: str = "", *, is_secret: bool = False) -> str:
    prompt = f"{question} [{default}]: " if default else f"{question}: "
    return dialog.ask(prompt, is_secret=is_secret)


def ask_for_destination(dialog: Dialog, default: str = str(SERVICE_BACKUP_DIR)) -> str:
    """Without a terminal, it is `default`."""
    return _ask_for_url(dialog, "Where should backups go?", default, str)


def ask_for_source(dialog: Dialog, default: str = str(SERVICE_BACKUP_DIR)) -> str:
    """Only this command reads it, so it may be any path that a shell would take."""
    return _ask_for_url(
        dialog,
        "Where are the backups?",
        default,
        lambda url: absolute_destination(in_users_home(url)),
    )


def _ask_for_url(dialog: Dialog, question: str, default: str, resolve: Callable[[str], str]) -> str:
    shown = "this machine" if is_service_backup_dir(default) else default
    while dialog.can_ask:
        if not (url := ask(dialog, f"{question} Give a share's folder or s3://BUCKET/PATH", shown)):
            break
        if url in ("none", "this machine"):
            return str(SERVICE_BACKUP_DIR)
        try:
            check_backup_url(url := resolve(url))
            if "://" not in url and not url.startswith("/"):
                raise ValueError("a folder must begin with /")
        except ValueError as reason:
            dialog.say(f"That is not a destination: {reason}.")
        else:
            return service_settings.absolute("backup-to", url)
    return default


def say_failure(dialog: Dialog, error: KvshimError) -> None:
    """Before the questions are asked again."""
    dialog.say(f"That did not work: {error.finding}", *printed(error.steps))
    dialog.say('Press Enter to keep an answer, type "none" to clear it, or Ctrl-C to stop.')


def with_ca_question(known: Mapping[str, str], failure: KvshimError | None) -> dict[str, str]:
    """The question about a CA comes only once a server needs it."""
    return {CA_FILE: "", **known} if CA_FILE in str(failure) else dict(known)


def ask_for_s3_credentials(dialog: Dialog, known: Mapping[str, str]) -> dict[str, str]:
    """An empty answer keeps what is `known`, and "none" clears it.

    It asks for a CA only if `known` has that name, even without a value.
    """
    answers = {name: text for name, text in known.items() if name not in CLOUDS["s3"].endpoints}
    answers[_ENDPOINT] = endpoint_of(known, CLOUDS["s3"])
    answers.setdefault("AWS_REGION", answers.pop("AWS_DEFAULT_REGION", ""))

    def ask_for(name: str, question: str, unset: str) -> str:
        old = answers.get(name, "")
        shown = "unchanged" if old and name in (KEY_ID, _SECRET) else shown_value(old) or unset
        answer = normalize_value(ask(dialog, question, shown, is_secret=name == _SECRET))
        answers[name] = "" if answer in ("none", unset or None) else answer or old
        return answers[name]

    ask_for(_ENDPOINT, "S3 endpoint, such as https://minio.example.com:9000", "Amazon")
    ask_for("AWS_REGION", "Region", "us-east-1")
    if CA_FILE in known:
        ask_for(CA_FILE, "File with the certificate of the server's CA", "none")
    if ask_for(KEY_ID, "Access key ID", "this machine's role in its cloud"):
        ask_for(_SECRET, "Secret access key", "")
    else:
        answers[_SECRET] = ""
    if answers[KEY_ID] != known.get(KEY_ID):
        answers.pop("AWS_SESSION_TOKEN", None)
    return {name: text for name, text in answers.items() if text}
