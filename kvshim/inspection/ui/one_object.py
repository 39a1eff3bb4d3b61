"""Answers the page's question about one object: its text, a change, and how to undo that."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvshim.base.json_values import JsonObject
from kvshim.base.text import shell
from kvshim.inspection.history import describe
from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.kubernetes.keys import Name, parse_key
from kvshim.inspection.kubernetes.render import as_text, without_managed_fields
from kvshim.inspection.lookup import NotFound
from kvshim.inspection.periods import When
from kvshim.inspection.source import Edit, Moment, Selection, consistently
from kvshim.inspection.ui.parameters import BadParameter, Parameters
from kvshim.inspection.ui.shapes import change_json, label, name_json
from kvshim.inspection.ui.undo_offer import Offer, may_have_undo, offer_undo
from kvshim.inspection.undo_advice import complete_advice

LINES_MAX: Final = 5000
CHARACTERS_MAX: Final = 500_000


class OneObject:
    """`source_arguments` make another command read what this inspector reads. Worker's thread.

    They may change, since the backups are opened late. `program` is what begins a command.
    """

    def __init__(
        self, inspector: Inspector, source_arguments: Sequence[str], program: str = "kvshim"
    ) -> None:
        self._program = program
        self._inspector = inspector
        self._source_arguments = source_arguments

    def answer(self, asked: Parameters) -> JsonObject:
        """The change of a key at the revision `change`; without one, the key at a moment."""
        target, key = self._target(asked)
        if (revision := asked.number("change")) is None:
            found = consistently(lambda: self._version(target, key, asked.when()))
        else:
            found = consistently(lambda: self._change(target, key, revision))
            found["undo"] = None if asked.flag("without_undo") else self.undo(asked)["undo"]
        return {**name_json(target.name), **found}

    def undo(self, asked: Parameters) -> JsonObject:
        """The command for a change, or its obstacles.

        With `quick`, a plan that would rebuild a store from the backups is deferred.
        """
        target, _ = self._target(asked)
        if (revision := asked.number("change")) is None:
            raise BadParameter("the URL names no change")
        return consistently(lambda: self._undo(target.name, self._edit(target, revision), asked))

    def _target(self, asked: Parameters) -> tuple[Target, bytes]:
        if not (key := asked.key()):
            raise BadParameter("the URL names no key")
        return Target(parse_key(key, self._inspector.prefix), Selection.of_key(key), key), key

    def _version(self, target: Target, key: bytes, when: When) -> JsonObject:
        source, _, moment = self._inspector.locate(when)
        stored = source.state(moment.revision).get(key)
        value = stored and self._value(target, key, stored.value, moment.revision)
        return {"moment": moment._asdict(), "value": value, "change": None, "undo": None}

    def _change(self, target: Target, key: bytes, revision: int) -> JsonObject:
        edit = self._edit(target, revision)
        row = describe(self._inspector, edit, with_diff=True)
        value = None
        if edit.after is not None:
            value = self._value(target, key, edit.after, revision)
        elif edit.before is not None:
            value = self._value(target, key, edit.before, revision - 1)
        return {
            "moment": Moment(revision, edit.change.time_ms)._asdict(),
            "value": value,
            "change": {**change_json(row), "diff": _clipped(row.diff)},
        }

    def _edit(self, target: Target, revision: int) -> Edit:
        moment = self._inspector.locate(When(revision=revision))[2]
        source, _, window = self._inspector.window(When(revision=max(revision - 1, 1)), moment, 0)
        for edit in source.edits(source.changes(target.selection, window.after.revision, revision)):
            return edit
        raise NotFound(f"no change of {target.name} at {moment} is known: it may be compacted")

    def _value(self, target: Target, key: bytes, stored: bytes, revision: int) -> JsonObject:
        value = without_managed_fields(self._inspector.decoder.decode(key, stored))
        return {
            "format": value.format.value,
            "size": value.size,
            "warning": label(value.warning),
            "text": _clipped(as_text(value).split("\n")[:-1]),
            "command": self._show(target.name, key, revision),
        }

    def _undo(self, name: Name, edit: Edit, asked: Parameters) -> JsonObject:
        offer, undo, store = Offer(), None, self._inspector.store
        file = Path(f"undo-{edit.change.revision}.yaml")  # an undo overwrites no earlier one
        if may_have_undo(self._inspector, edit):
            if asked.flag("quick") and not (store and store.reach().has(edit.change.revision - 1)):
                return {"undo": None, "obstacles": [], "is_deferred": True}
            offer = offer_undo(self._inspector, edit)
        if offer.arguments:
            command = self._command(["undo", *offer.arguments, "-o", str(file)])
            undo = {"kind": offer.kind, "command": command, "manifests": offer.manifests}
        elif not name.resource and edit.before is not None:
            show = self._show(name, edit.change.key, edit.change.revision - 1, "--raw")
            undo = {"kind": "raw", "command": f"{show} > value.bin"} if show else None
        advised = (complete_advice(label(e), self._source_arguments, file) for e in offer.obstacles)
        obstacles = [each.replace("`kvshim ", f"`{self._program} ") for each in advised]
        return {"undo": undo, "obstacles": obstacles, "is_deferred": False}

    def _show(self, name: Name, key: bytes, revision: int, *options: str) -> str | None:
        """None for a key that no command line can hold, or that would be read as an option."""
        if b"\0" in key or key.startswith(b"-"):
            return None
        text = str(name) if name.resource else key.decode(errors="surrogateescape")
        return self._command(["show", text, "--revision", str(revision), *options])

    def _command(self, arguments: Sequence[str]) -> str:
        return f"{self._program} {shell(*arguments, *self._source_arguments)}"


def _clipped(lines: Sequence[str]) -> JsonObject:
    """As many of the lines as a page can show without stalling."""
    kept = "\n".join(lines[:LINES_MAX])
    is_clipped = len(lines) > LINES_MAX or len(kept) > CHARACTERS_MAX
    return {"lines": kept[:CHARACTERS_MAX].split("\n") if lines else [], "is_clipped": is_clipped}
