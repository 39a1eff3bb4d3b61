"""Label selectors, as `kubectl -l` takes them."""

import re
from typing import Final

from kvshim.inspection.kubernetes.paths import lookup

_TERM: Final = re.compile(
    r"!\s*(?P<absent>[\w./-]+)|(?P<key>[\w./-]+)"
    r"(\s*(?P<sign>==?|!=)\s*(?P<value>[\w.-]*)|\s+(?P<word>in|notin)\s*\((?P<set>[\w.,\s-]+)\))?"
)


class LabelSelector:
    def __init__(self, text: str) -> None:
        """Raises `ValueError`."""
        self.text = text
        self._terms: list[tuple[str, list[str | None], bool]] = []
        """A label, some values (None if it is absent), and whether it must have one of them."""
        for part in re.split(r",(?![^(]*\))", text):
            if not (term := _TERM.fullmatch(part.strip())):
                raise ValueError("expected a selector such as app=web,tier!=db or 'app in (a,b)'")
            listed = term["set"] or term["value"]
            values = [None] if listed is None else [each.strip() for each in listed.split(",")]
            wanted = bool(term["absent"]) or (term["sign"] or term["word"]) in ("=", "==", "in")
            self._terms.append((term["absent"] or term["key"], [*values], wanted))

    @property
    def requires_a_label(self) -> bool:
        """False for a selector that only excludes, such as `tier!=db`."""
        return not self.matches({})

    def matches(self, content: object) -> bool:
        return all(
            (lookup(content, ("metadata", "labels", key)) in values) == wanted
            for key, values, wanted in self._terms
        )
