"""Generates the tables of docs/configuration.md from the flag tables.

`python -m tests.config.reference` rewrites them. `test_docs` fails when they are out of date.
"""

import re
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

from kvshim.config.etcd_other_flags import IGNORED
from kvshim.config.extra_flags import EXTRAS
from kvshim.config.feature_gates import DEFAULTS, EFFECTS, NOTES
from kvshim.config.flag import Disposition, Flag, Section
from kvshim.config.flag_tables import ETCD_FLAGS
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
        case "accepted":
            return _accepted()
        case "refused":
            return _notes(Disposition.REFUSED)
        case "retired":
            return _retired()
        case "gates":
            return _gates()
        case "extras":
            return _extras()
        case _:
            raise ValueError(name)


def _etcd() -> Iterable[str]:
    supported = _with(Disposition.SUPPORTED)
    for section in Section:
        if flags := [flag for flag in supported if flag.section is section]:
            yield f"\n### {section.value}\n"
            yield "| flag | kind | default | meaning |\n|---|---|---|---|"
            yield from map(_row, flags)


def _accepted() -> Iterable[str]:
    yield from _notes(Disposition.ACCEPTED)
    yield from _by_text((flag.name, "etcd ignores these too, but silently") for flag in IGNORED)


def _notes(disposition: Disposition) -> Iterable[str]:
    return _by_text((flag.name, flag.note) for flag in _with(disposition))


def _with(disposition: Disposition) -> list[Flag]:
    return [flag for flag in ETCD_FLAGS if flag.disposition is disposition and flag not in IGNORED]


def _by_text(named: Iterable[tuple[str, str]]) -> Iterable[str]:
    """A line for each text, with the flags that share it in front."""
    flags = defaultdict(list)
    for name, text in named:
        flags[text].append(f"`--{name}`")
    for text, names in flags.items():
        yield f"- {', '.join(names)}: {text}."


def _row(flag: Flag) -> str:
    return f"| `--{flag.name}` | {flag.kind.value} | {_default(flag)} | {_plain(flag.help)} |"


def _default(flag: Flag) -> str:
    return f"`{flag.default}`" if flag.default else ""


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
        off = f" (`{row.flag.default}` is accepted)" if row.flag.default else ""
        return f"refused{off}, because {row.flag.note}"
    return f"accepted without effect, because {row.flag.note}"


def _gates() -> Iterable[str]:
    yield "| gate | etcd's default | effect |\n|---|---|---|"
    for name, on in DEFAULTS.items():
        yield f"| `{name}` | {str(on).lower()} | {EFFECTS.get(name) or 'none: ' + NOTES[name]} |"


def _extras() -> Iterable[str]:
    yield "| flag | default | meaning |\n|---|---|---|"
    for flag in EXTRAS:
        choices = f" One of: {', '.join(flag.choices)}." if flag.choices else ""
        yield f"| `--{flag.name}` | {_default(flag)} | {_plain(flag.help)}{choices} |"


if __name__ == "__main__":
    PAGE.write_text(rendered(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
