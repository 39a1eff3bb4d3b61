"""Runs the choices of `kvshim setup` in this process, for an operator at a made-up terminal."""

import getpass
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest import mock

import pytest

from kvshim.cli.terminal import TERMINAL
from kvshim.config import service_variables
from kvshim.config.managed_files import MANAGED_FILES
from kvshim.machine.backups.store_credentials import credentials_among
from kvshim.machine.facts import service_state
from kvshim.machine.setup import choices
from kvshim.machine.setup.options import SetupOptions
from kvshim.machine.setup.plan import SetupPlan


@dataclass
class Operator:
    folder: Path
    answers: list[str] = field(default_factory=list)
    questions: list[str] = field(default_factory=list)
    saved: dict[str, str] = field(default_factory=dict)
    is_at_terminal: bool = False
    screen: int = 0
    """What is written to the terminal itself can be read from this descriptor."""

    def types(self, *answers: str) -> None:
        self.answers, self.is_at_terminal = list(answers), True

    def answer(self, question: str) -> str:
        self.questions.append(question)
        if not self.answers:
            raise EOFError
        return self.answers.pop(0)

    def has_node(self, url: str, variables: dict[str, str]) -> None:
        self.saved = {"setup-for": "k3s", "backup-to": url}
        service_variables.VARIABLES.write_text(service_variables.with_variables("", variables))

    def choices(self, url: str = "", credentials: str = "", **options: bool) -> choices.Choices:
        given = {"backup-to": url} if url else {}
        (file := self.folder / "credentials").write_text(credentials)
        settings = {**self.saved, **given, "data-dir": str(self.folder / "data")}
        wanted = SetupOptions(given, credentials_file=file if credentials else None, **options)
        plan = SetupPlan(self.saved, settings)
        return choices.Choices(TERMINAL, plan, wanted, credentials_among(os.environ))

    def chooses(self, url: str = "", credentials: str = "", **options: bool) -> SetupPlan:
        chosen = self.choices(url, credentials, **options)
        chosen.choose_destination(is_new_cluster=not self.saved)
        assert not self.answers, "not every answer was asked for"
        return chosen.plan

    @staticmethod
    def variables_after(plan: SetupPlan) -> dict[str, str]:
        variables = service_variables.service_variables() | plan.credentials
        return {name: text for name, text in variables.items() if text}


@contextmanager
def operating(folder: Path, patch: pytest.MonkeyPatch) -> Iterator[Operator]:
    """The shell has no credentials, and only a bucket on loopback can be tried."""
    holds_backups = choices.holds_backups

    def only_on_loopback(url: str) -> bool:
        if "://" in url:
            assert "127.0.0.1:" in os.getenv("AWS_ENDPOINT_URL", os.getenv("AWS_ENDPOINT", ""))
            assert os.getenv("AWS_ACCESS_KEY_ID")
        return holds_backups(url)

    screen, device = os.openpty()
    operator = Operator(folder, screen=screen)
    stdin = mock.Mock(isatty=lambda: operator.is_at_terminal, fileno=lambda: device)
    patch.setattr(sys, "stdin", stdin)
    patch.setattr("builtins.input", operator.answer)
    patch.setattr(getpass, "getpass", operator.answer)
    patch.setattr(choices, "holds_backups", only_on_loopback)
    patch.setattr(service_variables, "VARIABLES", folder / "variables")
    patch.setattr(service_state, "unit_property", lambda _: "")
    for flag, path in MANAGED_FILES.items():
        patch.setitem(MANAGED_FILES, flag, folder / path.name)
    shell = {name: text for name, text in os.environ.items() if not name.startswith("AWS_")}
    with open(screen), open(device), mock.patch.dict(os.environ, shell, clear=True):
        yield operator
