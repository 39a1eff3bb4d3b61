"""Users' text stays text: on a terminal, and in commands that are pasted into a shell."""

import ast
import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from kvshim.base.text import member_argument, printable, printable_json, shell

pytestmark = pytest.mark.ci

SOURCES = Path(__file__).parents[2] / "kvshim"

WORDS = [
    "plain",
    "",
    "my data",
    "rack 2; echo oops",
    "it's $HOME `id` \\ *",
    "[::1]:2380",
    "a\nb\x1b[2J7 'c' \\n",
    "\x9b2J\u202egnp\u2028",
    "Zürich 東京",
    os.fsdecode(b"latin-\xe9"),
]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("x\x1b[2J\x07", r"x\x1b[2J\x07"),
        ("a\r\nb\t", r"a\r\nb\t"),
        ("\x7f\x85\x9b", r"\x7f\x85\x9b"),
        ("\u202e\u2066\u200f\u2028", r"\u202e\u2066\u200f\u2028"),
        ("\udce9", r"\udce9"),
        ("Zürich 東京 שלום a\\b", "Zürich 東京 שלום a\\b"),
    ],
)
def test_control_characters_are_escaped_and_letters_are_not(text, shown):
    assert printable(text) == shown
    assert printable(shown) == shown


def test_escaped_json_has_equal_values():
    document = printable_json(json.dumps(WORDS, ensure_ascii=False))
    assert document.isprintable()
    assert json.loads(document) == WORDS


def test_a_shell_reads_quoted_words_unchanged():
    line = shell(*WORDS)
    assert line.isprintable()
    read = subprocess.run(["bash", "-c", f"printf '%s\\0' {line}"], capture_output=True, check=True)
    assert list(map(os.fsdecode, read.stdout.split(b"\0")[:-1])) == WORDS


@pytest.mark.parametrize(
    ("name", "argument"),
    [("b", "b"), ("rack 2; b", "'rack 2; b'"), ("-b", "2a"), ("b\n", "2a"), ("", "2a")],
)
def test_advice_names_a_member_by_its_id_if_its_name_cannot_be_typed(name, argument):
    assert member_argument(name, 0x2A) == argument


# A command and its arguments, up to the punctuation or the word with which the sentence continues.
COMMAND = re.compile(
    r"\b(?:kvshim (?:--|(?:add-node|backup|certs|export|import|install-service|join|move|recover"
    r"|remove-node|repair|restore|roles|status)\b(?! (?:was|is|has|and)\b))"
    r"|etcdctl |etcdutl |(?:chmod|chown|mv|rm|cp|mkdir|sudo) (?=[-{]))[^,;:`]*"
)
QUOTED = re.compile(r"(shell|member_argument|int|len)\(.*|.*(revision|index).*|token\.text")
SAFE = {
    ("cli/main.py", "name"),  # one of a fixed list of commands
    ("cli/banner.py", "_certificate_flags(config)"),  # quoted there
    ("machine/kubernetes/steps.py", "etcd"),  # one of two fixed loopback URLs
    ("machine/root_shell.py", "command"),  # a whole command, which its caller has quoted
}


def unquoted_values(string):
    """The expressions that an f-string puts into a command without quotes."""
    values = [part for part in string.values if isinstance(part, ast.FormattedValue)]
    text = "".join(
        part.value if isinstance(part, ast.Constant) else f"{{{values.index(part)}}}"
        for part in string.values
    )
    for command in COMMAND.findall(text):
        for value in (values[int(number)] for number in re.findall(r"\{(\d+)\}", command)):
            is_number = value.format_spec is not None
            if not is_number and not QUOTED.fullmatch(ast.unparse(value.value)):
                yield ast.unparse(value.value)


@pytest.mark.long
def test_every_value_in_an_advised_command_is_quoted():
    offenders = [
        f"{path.relative_to(SOURCES)}:{node.lineno}: write {{shell({value})}}"
        for path in sorted(SOURCES.rglob("*.py"))
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.JoinedStr)
        for value in unquoted_values(node)
        if (str(path.relative_to(SOURCES)), value) not in SAFE
    ]
    assert not offenders, "\n".join(offenders)
