"""Shows that a test guards a rule: it must fail when the rule is removed.

`catches` patches this process. `planted_program` edits a copy of the source, for whole nodes.
"""

import shlex
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest

from tests.support.datastore import REPOSITORY

Patch = tuple[Any, str, Any]


class SourceEdit(NamedTuple):
    """A bug, as the replacement of a text that a file of the product has exactly once."""

    file: str
    right: str
    wrong: str

    def applied(self, root: Path = REPOSITORY) -> str:
        """The file's text with the bug."""
        source = (root / self.file).read_text()
        count = source.count(self.right)
        assert count == 1, f"{self.file} has {self.right!r} {count} times: update the planted bug"
        return source.replace(self.right, self.wrong)


def planted_program(directory: Path, edits: Iterable[SourceEdit]) -> list[str]:
    """An uncompiled kvshim in a new directory. Its commands and child processes have the bug."""
    for package in ("kvshim", "pglog", "raft"):
        shutil.copytree(REPOSITORY / package, directory / package)
    for edit in edits:
        (directory / edit.file).write_text(edit.applied(directory))
    command = shlex.join(["env", f"PYTHONPATH={directory}", f"{sys.prefix}/bin/kvshim"])
    script = directory / "run"
    script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)
    return [str(script)]


def wrap(target: object, name: str, wrong: Callable[..., Any]) -> list[Patch]:
    """`wrong` gets the right function as its first argument."""
    right = getattr(target, name)
    return [(target, name, lambda *arguments: wrong(right, *arguments))]


@contextmanager
def patched(patches: list[Patch]) -> Iterator[None]:
    with ExitStack() as stack:
        for each in patches:
            stack.enter_context(patch.object(*each))
        yield


def catches(
    *bugs: Callable[[], list[Patch]],
    found_as: type[BaseException] = AssertionError,
    match: str | None = None,
) -> Callable[[Callable[[], None]], Any]:
    """Run a test without arguments as it is, and once with each bug."""

    def decorate(test: Callable[[], None]) -> Any:
        @pytest.mark.parametrize("bug", [pytest.param(None, id="intact"), *bugs])
        def run(bug: Callable[[], list[Patch]] | None) -> None:
            if bug is None:
                test()
                return
            with patched(bug()), pytest.raises(found_as, match=match):
                test()

        return run

    return decorate
