"""`kvshim completion SHELL`: prints a completion script.

The script contains all commands and flags, so that a Tab does not start Python. In every shell it
finds the command from the first two words, then offers that command's words, options or values.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.base.manual import pages
from kvshim.cli.commands import COMMANDS, Option, Syntax, subcommands
from kvshim.cli.output import say
from kvshim.cli.syntax import HELP_OPTION, SUPPORTED_FLAGS, flag_option, syntax_of
from kvshim.config.errors import UsageError

SYNTAX: Final = Syntax(
    "bash|zsh|fish",
    "Print the script that completes commands, options and flags in a shell. The Debian package"
    " installs all three.",
    words=("bash", "zsh", "fish"),
)


@dataclass(frozen=True, slots=True)
class _Level:
    """What may follow a command; the name is empty for `kvshim` itself."""

    name: str
    words: Mapping[str, str]
    """The fixed values of the next argument, with their descriptions."""
    options: Sequence[Option]
    takes_paths: bool = False


def run(arguments: Sequence[str]) -> int:
    """Print the script for the shell that the only argument names."""
    writers = {"bash": _bash, "zsh": _zsh, "fish": _fish}
    if len(arguments) != 1 or arguments[0] not in writers:
        raise UsageError("specify the shell: kvshim completion bash, zsh or fish")
    say(*writers[arguments[0]](list(_levels())), styles={})
    return 0


def _levels() -> Iterator[_Level]:
    """Subcommands come first and `kvshim` itself last, so the first match is the right one."""
    flags = [flag_option(flag)._replace(help=flag.help) for flag in SUPPORTED_FLAGS]
    for name in subcommands():
        if below := subcommands(name):
            yield _Level(f"help {name}", {word: each.summary for word, each in below.items()}, ())
    yield _Level("help manual", dict.fromkeys(pages(), ""), ())
    for command in sorted(COMMANDS.values(), key=lambda each: " " not in each.name):
        syntax = syntax_of(command)
        known = subcommands("" if command.name == "help" else command.name)
        yield _Level(
            command.name,
            {word: known[word].summary if word in known else "" for word in syntax.words},
            [*syntax.options, *(flags if syntax.takes_node_flags else ())],
            any(each in syntax.arguments for each in ("FILE", "SOURCE", "[URL]", "-- COMMAND")),
        )
    words = {word: command.summary for word, command in subcommands().items()}
    yield _Level("", words, [HELP_OPTION, *flags])


def _is_path(option: Option) -> bool:
    return "FILE" in option.value or "DIR" in option.value


def _brief(option: Option) -> str:
    """The first sentence of the help."""
    return option.help.partition(". ")[0].removesuffix(".")


def _pattern(level: _Level) -> str:
    """A `case` pattern for the words before the cursor, each followed by a space."""
    return f"'{level.name} '*" if level.name else "*"


_BASH_START: Final = """\
# bash completion for kvshim
_kvshim() {
    local line=${COMP_LINE:0:COMP_POINT} typed cur prev option words options valued paths files
    # COMP_WORDS is split at = and : too, so split the line itself.
    read -ra typed <<< "$line"
    [[ $line == *[[:space:]] ]] && typed+=('')
    cur=${typed[${#typed[@]}-1]} prev=${typed[${#typed[@]}-2]}
    local before="${typed[*]:1:${#typed[@]}-2} " name choices=()
    case $before in"""

_BASH_END: Final = """\
    esac
    if [[ $cur == -*=* ]]; then
        option=${cur%%=*} cur=${cur#*=}
    elif [[ " $valued " == *" $prev "* ]]; then
        option=$prev
    fi
    local offered= choice
    if [[ $option ]]; then
        files=
        [[ " $paths " == *" $option "* ]] && files=1
        for choice in "${choices[@]}"; do
            [[ $choice == "$option="* ]] && offered=${choice#*=}
        done
    elif [[ $cur == -* ]]; then
        offered=$options files=
    elif [[ $before == "$name " ]]; then
        offered=$words
    fi
    COMPREPLY=($(compgen -W "$offered" -- "$cur"))
    [[ $files ]] && compopt -o default 2> /dev/null
    return 0
}
complete -F _kvshim kvshim"""


def _bash(levels: Sequence[_Level]) -> Iterator[str]:
    yield from _BASH_START.splitlines()
    for level in levels:
        spelled = [(name, option) for option in level.options for name in option.spellings]
        variables = {
            "name": level.name,
            "words": " ".join(level.words),
            "options": " ".join(name for name, _ in spelled),
            "valued": " ".join(name for name, option in spelled if option.value),
            "paths": " ".join(name for name, option in spelled if _is_path(option)),
            "files": "1" if level.takes_paths else "",
        }
        choices = (f"{name}={' '.join(each.choices)}" for name, each in spelled if each.choices)
        yield f"    {_pattern(level)})"
        yield from (f"        {name}={shlex.quote(text)}" for name, text in variables.items())
        yield f"        choices=({shlex.join(choices)}) ;;"
    yield from _BASH_END.splitlines()


def _zsh(levels: Sequence[_Level]) -> Iterator[str]:
    yield from ("#compdef kvshim", "_kvshim() {", '    case "${words[2,CURRENT-1]} " in')
    for level in levels:
        specs = [_zsh_option(name, each) for each in level.options for name in each.spellings]
        if level.words:
            words = (f'{word}\\:"{text}"' if text else word for word, text in level.words.items())
            specs.append(f"1:argument:(({' '.join(words)}))")
        specs.append("*:file:_files" if level.takes_paths else "*: :")
        yield f"    {_pattern(level)})"
        if depth := len(level.name.split()):
            yield f"        shift {depth} words; (( CURRENT -= {depth} ))"
        yield "        _arguments \\"
        yield from (f"            {shlex.quote(spec)} \\" for spec in specs)
        yield "        ;;"
    yield from ("    esac", "}")
    yield 'if [[ $funcstack[1] == _kvshim ]]; then _kvshim "$@"; else compdef _kvshim kvshim; fi'


def _zsh_option(name: str, option: Option) -> str:
    text = _brief(option).translate(str.maketrans({each: f"\\{each}" for each in "[]:\\"}))
    if not option.value:
        return f"{name}[{text}]"
    action = f"({' '.join(option.choices)})" if option.choices else " "
    equals = "=" if name.startswith("--") else ""
    return f"{name}{equals}[{text}]:value:{'_files' if _is_path(option) else action}"


def _fish(levels: Sequence[_Level]) -> Iterator[str]:
    yield "# fish completion for kvshim"
    yield "function __kvshim_in --description 'Is this the command before the cursor?'"
    yield "    set -l typed (commandline -opc)"
    yield '    switch "$typed[2..-1] "'
    for level in levels:
        yield f"        case '{level.name}{level.name and ' '}*'"
        yield f"            test \"$argv\" = '{level.name}'"
    yield from ("    end", "end", "complete -c kvshim -f")
    for level in levels:
        inside = f"__kvshim_in {level.name}".rstrip()
        first = f"{inside}; and test (count (commandline -opc)) = {len(level.name.split()) + 1}"
        for word, text in level.words.items():
            yield f"complete -c kvshim -n '{first}' -a {word} -d {_fish_quoted(text)}"
        if level.takes_paths:
            yield f"complete -c kvshim -n '{inside}' -F"
        yield from (f"complete -c kvshim -n '{inside}' {_fish_option(o)}" for o in level.options)


def _fish_option(option: Option) -> str:
    words = [f"-{'l' if name[1] == '-' else 's'} {name.lstrip('-')}" for name in option.spellings]
    if option.value:
        words.append("-rF" if _is_path(option) else "-x")
    if option.choices:
        words.append(f"-a {_fish_quoted(' '.join(option.choices))}")
    return " ".join([*words, "-d", _fish_quoted(_brief(option))])


def _fish_quoted(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"
