"""Derives a node's background work, status checks and admin calls from one list of components."""

from collections.abc import Iterable, Sequence
from typing import Protocol, runtime_checkable

from kvshim.admin.calls import AdminHandler
from kvshim.admin.status import Cause
from kvshim.base.component import Component
from kvshim.cluster.operator.status import Reporter


@runtime_checkable
class ReportsCauses(Protocol):
    """A component that finds problems for `kvshim status`."""

    def causes(self) -> Iterable[Cause]: ...


@runtime_checkable
class AnswersCalls(Protocol):
    """A component that answers calls on the admin socket."""

    def admin_handlers(self) -> Sequence[AdminHandler]: ...


type Registrable = Component | ReportsCauses | AnswersCalls | Reporter


class ComponentRegistry:
    """Sorts components by their methods: `run`, `causes` and `admin_handlers`."""

    def __init__(self, *components: Registrable) -> None:
        """A plain function counts as a status check. Each list keeps the given order."""
        self.workers = [each for each in components if isinstance(each, Component)]
        self.reporters: list[Reporter] = []
        for each in components:
            if isinstance(each, ReportsCauses):
                self.reporters.append(each.causes)
            elif callable(each):
                self.reporters.append(each)
        self._answering = [each for each in components if isinstance(each, AnswersCalls)]

    def admin_handlers(self) -> list[AdminHandler]:
        """The handlers of all components."""
        return [handler for each in self._answering for handler in each.admin_handlers()]
