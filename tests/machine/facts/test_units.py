"""Units and environment files are read as systemd reads them."""

import pytest

from kvshim.config.service_variables import variables_in, with_variables
from kvshim.machine.kubernetes.units import read_unit

ARGUMENTS = {
    r"--data-dir=/my\x20disk a\sb \101\u00e4\xc3\xa4": ["--data-dir=/my disk", "a b", "Aää"],
    r"""'it\'s' "a \"b\"" --c="d e" '' """: ["it's", 'a "b"', "--c=d e", ""],
    r"a\\x20 \d": [r"a\x20", r"\d"],
    "p%%40ss %S/%N %%n": ["p%40ss", "/var/lib/k3s", "%n"],
    "$A ${A} $$A $${A} $UNSET": ["b", "c d", "b 'c d'", "$A", "${A}"],
    "a \\\n# comment\n b\\\\\nRestart=no": ["a", "b\\"],
    "a\n[X-Ours]\nExecStart=other": ["a"],
    "\nExecStart=\nExecStart=-:k3s $A": ["$A"],
}
VALUES = {
    r"postgres://db/k3s\?a=b\&c\ ": "postgres://db/k3s?a=b&c ",
    "'first\nB=second'": "first\nB=second",
    r"""'it'"'"'s'""": "it's",
    r'"a\$\n" ': r"a$\n",
    'a"b" # c ': 'a"b" # c',
    "a\\\\": "a\\",
}


@pytest.mark.parametrize("written", ARGUMENTS)
def test_command_has_systemds_quotes_escapes_and_variables(tmp_path, written):
    unit = tmp_path / "k3s.service"
    unit.write_text(f"[Service]\nEnvironment=\"A=b\\x20'c d'\"\nExecStart=k3s {written}\n")
    assert read_unit([unit]).words[1:] == ARGUMENTS[written]


@pytest.mark.parametrize("written", VALUES)
def test_environment_file_has_systemds_quotes_and_escapes(written):
    text = f"# it's ours\nA={written}\nC='d'\n"
    assert variables_in(text) == {"A": VALUES[written], "C": "d"}
    assert variables_in(with_variables(text, {"A": "new"})) == {"A": "new", "C": "d"}


def test_environment_files_may_be_a_pattern(tmp_path):
    for name in ("2", "1"):
        (tmp_path / f"k3s-{name}.env").write_text(f"A={name}")
    unit = tmp_path / "k3s.service"
    unit.write_text(f"EnvironmentFile=-{tmp_path}/%p-*.env\nExecStart=k3s")
    assert read_unit([unit]).variable("A") == "2"
