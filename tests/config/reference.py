"""Generates the tables of docs/configuration.md from the flag tables.

`python -m tests.config.reference` rewrites them. `test_docs` fails when they are out of date.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

from kvshim.config.etcd_other_flags import IGNORED
from kvshim.config.extra_flags import EXTRAS
from kvshim.config.feature_gates import DEFAULTS, EFFECTS, NOTES
from kvshim.config.flag import Disposition, Flag, Section
from kvshim.config.flag_tables import ETCD_FLAGS, env_name
from kvshim.config.retired_flags import RETIRED, RetiredFlag

PAGE = Path(__file__).parents[2] / "docs" / "configuration.md"
_BLOCK = re.compile(r"(<!-- table: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)


def rendered(page: str) -> str:
    """The page with all tables renewed."""
    return _BLOCK.sub(lambda match: match[1] + "\n".join(_table(match[2])) + "\n" + match[3], page)


def _table(name: str) -> Iterable[str]:
    match name:
        case "etcd":
            return _etcd()
        case "retired":
            return _retired()
        case "gates":
            return _gates()
        case "extras":
            return _extras()
        case _:
            raise ValueError(name)


def _etcd() -> Iterable[str]:
    for section in Section:
        flags = [flag for flag in ETCD_FLAGS if flag.section is section and flag not in IGNORED]
        if flags:
            yield f"\n### {section.value}\n"
            yield from _section(flags)
    yield f"\n### {Section.RETIRED.value} before version 3\n"
    names = ", ".join(f"`--{flag.name}`" for flag in IGNORED)
    yield f"Accepted with a warning and ignored (etcd ignores them silently): {names}."


def _section(flags: Iterable[Flag]) -> Iterable[str]:
    """A row for each flag that does something, and a line for each reason why others do not."""
    effective = [flag for flag in flags if flag.disposition is not Disposition.ACCEPTED]
    if effective:
        yield "| flag | kind | default | |\n|---|---|---|---|"
        yield from map(_row, effective)
    without = [flag for flag in flags if flag.disposition is Disposition.ACCEPTED]
    if without:
        yield "\nAccepted without effect:\n" if effective else "Accepted without effect:\n"
        yield from _by_text((flag.name, flag.note) for flag in without)


def _by_text(named: Iterable[tuple[str, str]]) -> Iterable[str]:
    """A line for each text, with the flags that share it in front."""
    flags = defaultdict(list)
    for name, text in named:
        flags[text].append(f"`--{name}`")
    for text, names in flags.items():
        yield f"- {', '.join(names)}: {text}."


def _row(flag: Flag) -> str:
    default = f"`{flag.default}`" if flag.default else ""
    return f"| `--{flag.name}` | {flag.kind.value} | {default} | {_meaning(flag)} |"


def _meaning(flag: Flag) -> str:
    if flag.disposition is Disposition.REFUSED:
        return f"{flag.help} **Not supported:** {flag.note}."
    return _plain(flag.help)


def _plain(text: str) -> str:
    return text.replace("<", "&lt;")


def _retired() -> Iterable[str]:
    yield from _by_text((row.flag.name, _what_became_of(row)) for row in RETIRED)


def _what_became_of(row: RetiredFlag) -> str:
    if row.successor:
        return "now without `experimental-`"
    if row.gate:
        remark = "" if row.gate in EFFECTS else ", which has no effect"
        return f"now `--feature-gates={row.gate}=<bool>`{remark}"
    if row.flag.disposition is Disposition.REFUSED:
        off = f" (`{row.flag.default}` is taken)" if row.flag.default else ""
        return f"refused{off}, because {row.flag.note}"
    return f"accepted without effect, because {row.flag.note}"


def _gates() -> Iterable[str]:
    yield "| gate | etcd's default | effect |\n|---|---|---|"
    for name, on in DEFAULTS.items():
        yield f"| `{name}` | {str(on).lower()} | {EFFECTS.get(name) or 'none: ' + NOTES[name]} |"


def _extras() -> Iterable[str]:
    yield "| flag | variable | default | |\n|---|---|---|---|"
    for flag in EXTRAS:
        choices = f" One of: {', '.join(flag.choices)}." if flag.choices else ""
        cells = (f"`--{flag.name}`", f"`{env_name(flag)}`", f"`{flag.default}`")
        yield f"| {' | '.join(cells)} | {flag.help}{choices} |"


if __name__ == "__main__":
    PAGE.write_text(rendered(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
