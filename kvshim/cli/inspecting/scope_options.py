"""The options with which `diff` and `undo` select objects."""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from typing import Any

import click

from kvshim.cli.inspecting.source_options import name_options, target_of
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.helm import Release
from kvshim.inspection.kubernetes.labels import LabelSelector
from kvshim.inspection.undo_scope import Scope


@dataclass(frozen=True, slots=True)
class Selected:
    names: Sequence[str]
    namespace: str
    selector: LabelSelector | None
    release: str | None
    exclude: Sequence[str]

    @property
    def given(self) -> bool:
        return bool(self.names or self.namespace or self.selector or self.release)

    def scope(self, inspector: Inspector, *, prefix: bool = False) -> Scope:
        """Raises `KvshimError`."""
        words = self.names if self.names or self.release else [""]
        return Scope(
            tuple(target_of(inspector, each, self.namespace, prefix=prefix) for each in words),
            self.selector,
            Release(self.namespace or "default", self.release) if self.release else None,
        ).excluding(inspector, self.exclude, self.namespace)


def scope_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options; `command` receives them as `selected`."""

    @name_options(required=False, several=True)
    @click.option(
        "-l",
        "--selector",
        type=LabelSelector,
        metavar="LABELS",
        help="Select objects by their labels, as in kubectl.",
    )
    @click.option("--release", metavar="NAME", help="The objects and records of this Helm release.")
    @click.option(
        "--exclude",
        metavar="NAME",
        multiple=True,
        help="Leave out this object or resource. May be repeated.",
    )
    @functools.wraps(command)
    def with_selected(**others: Any) -> int:  # noqa: ANN401 - click has converted them
        selected = Selected(*(others.pop(each.name) for each in fields(Selected)))
        return command(selected=selected, **others)

    return with_selected
