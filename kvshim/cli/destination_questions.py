"""Asks at the terminal for a backup destination and its credentials."""

from __future__ import annotations

import getpass
import sys
from collections.abc import Mapping
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.cli.output import say
from kvshim.config.backup_url import check_backup_url
from kvshim.config.service_variables import SERVICE_BACKUP_DIR, is_service_backup_dir
from kvshim.host import service_settings

KEY_ID: Final = "AWS_ACCESS_KEY_ID"


def ask(question: str, default: str) -> str:
    try:
        return input(f"{question} [{default}]: ").strip()
    except EOFError:
        raise KvshimError("no answer was given, so nothing was changed") from None


def ask_for_destination(
    default: str = str(SERVICE_BACKUP_DIR), question: str = "Where should backups go?"
) -> str:
    """Without a terminal, it is `default`."""
    shown = "this machine" if is_service_backup_dir(default) else default
    while sys.stdin.isatty():
        if not (url := ask(f"{question} Give a share's folder or s3://BUCKET/PATH", shown)):
            break
        try:
            check_backup_url(url)
            if "://" not in url and not url.startswith("/"):
                raise ValueError("a folder must begin with /")
        except ValueError as reason:
            say(f"That is not a destination: {reason}.")
        else:
            return service_settings.absolute("backup-to", url)
    return default


def ask_for_s3_credentials(known: Mapping[str, str]) -> dict[str, str]:
    """An empty answer keeps what is `known`."""
    answers = dict(known)

    def ask_for(name: str, question: str, unset: str) -> str:
        if answer := ask(question, known.get(name, unset)):
            answers[name] = answer
        return answer

    ask_for("AWS_ENDPOINT_URL", "S3 endpoint, such as https://minio.example.com:9000", "Amazon")
    if "AWS_ENDPOINT_URL" not in answers:
        ask_for("AWS_REGION", "Region", "us-east-1")
    if ask_for(KEY_ID, "Access key ID", "this machine's role in its cloud"):
        answers["AWS_SECRET_ACCESS_KEY"] = getpass.getpass("Secret access key: ").strip()
        answers.pop("AWS_SESSION_TOKEN", None)
    return answers
