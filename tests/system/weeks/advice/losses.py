"""Compares what a new cluster lacks with what its advice said that it would lose. Pure."""

import re
from collections.abc import Mapping, Set
from dataclasses import dataclass

from tests.system.weeks.advice.conditions import names_in

EVERYTHING = "all data of the old cluster, including its users"
_ONLY_ON = re.compile(r"any write that only (.*?) has")
_ENTRIES = re.compile(r"the last (\d+ )?log entr")
_WHAT_THE_SOURCE_LACKS = re.compile(
    r"only (the other|this cluster)|writes that .* lack|any later writes|entries after term"
)


@dataclass(frozen=True, slots=True)
class NamedLoss:
    text: str
    """What follows "this loses"."""
    source: str
    """Whose data continues: a key of `held`."""
    held: Mapping[str, Set[bytes]]
    """The keys that each member, or the backups, certainly had before the first step."""

    def beyond(self, gone: Set[bytes]) -> set[bytes]:
        """The keys that it does not explain. One that nobody had was lost by the fault itself."""
        given_up = {name for names in _ONLY_ON.findall(self.text) for name in names_in(names)}
        if _WHAT_THE_SOURCE_LACKS.search(self.text):
            given_up |= self.held.keys() - {self.source}
        kept = set().union(*(keys for name, keys in self.held.items() if name not in given_up))
        entries = _ENTRIES.search(self.text)
        count = int(entries[1] or 1) if entries else 0
        return kept & gone if len(kept & gone) > count else set()
