"""Shows that a test guards a rule: it must fail when the rule is removed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest.mock import patch

import pytest

Patch = tuple[Any, str, Any]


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
