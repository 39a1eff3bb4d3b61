"""Questions at the terminal. Without one, each says how to give the answer instead."""

import getpass
import os
import select
import sys
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.cli.waiting import showing

PASSWORD_VARIABLE: Final = "ETCDCTL_PASSWORD"
"""The variable that etcdctl uses."""


def ask_password() -> str:
    """The password of an etcd user, from the environment or else from a prompt."""
    given = os.environ.get(PASSWORD_VARIABLE)
    if given is not None:
        return given
    if not sys.stdin.isatty():
        raise CommandUsageError(
            "cannot prompt for the password, because stdin is not a terminal: set"
            f" {PASSWORD_VARIABLE}"
        )
    return typed("Password: ", is_secret=True)


def typed(prompt: str, *, is_secret: bool = False) -> str:
    """What the user types. Raises `EOFError` for Ctrl-D."""
    with showing():
        return (getpass.getpass if is_secret else input)(prompt)


def await_input() -> None:
    """Wait for the first bytes on stdin. The program that sends them may be asking the user."""
    with showing(), suppress(OSError):  # the read reports it
        select.select([sys.stdin], [], [])


def name_and_password(user: str | None) -> tuple[str | None, str]:
    """Read `--user` as etcdctl does: it is NAME:PASSWORD, unless the variable has the password."""
    if user is None:
        return None, ""
    name, colon, password = user.partition(":")
    if colon and PASSWORD_VARIABLE not in os.environ:
        return name, password
    return user, ask_password()


def confirm(
    action: str = "continue", outcome: str = "nothing was changed", *, repeats: Collection[str] = ()
) -> None:
    """Raise `KvshimError` with `outcome`, unless the user agrees to `action`.

    An answer in `repeats`, in any case, brings the question again.
    """
    if not sys.stdin.isatty():
        raise KvshimError(f"stdin is not a terminal: pass --yes to confirm; {outcome}")
    while (answer := typed(f'Type "yes" to {action}: ').strip()) != "yes":
        if answer.lower() not in repeats:
            raise KvshimError(outcome)
