"""Finds the members that have not fetched the latest change of `kvshim setup`."""

from collections.abc import Iterator, Mapping

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step
from kvshim.base.text import name_or_id
from kvshim.config.model import Config, SetupFor
from kvshim.config.settings_version import VERSION_FILE, SettingsVersion
from raft.reread import Reread


class SettingsCounter:
    """The number of changes in this member's settings; 0 if it is unknown."""

    def __init__(self, config: Config) -> None:
        self._is_counted = config.setup_for is not SetupFor.NONE
        self._file = Reread([VERSION_FILE], 0, lambda _: len(SettingsVersion.read().changes))

    def get(self) -> int:
        return self._file.get() if self._is_counted else 0


def members_behind(counters: Mapping[int, int], names: Mapping[int, str]) -> Iterator[Cause]:
    """A note for each member whose counter is known, and lower than another's."""
    for member, counter in counters.items():
        if 0 < counter < max(counters.values()):
            name = name_or_id(names.get(member), member)
            yield StatusCode.SETTINGS_BEHIND.cause(
                f"{name} has not fetched the latest settings for backups and notifications",
                [Step(f"on {name}, fetch them", "kvshim setup")],
                member,
            )
