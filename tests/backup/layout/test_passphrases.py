"""A key file yields the passphrase that 0.8.0 read from it, or is refused. Never another one."""

from pathlib import Path

import pytest

from kvshim.backup.layout.encryption import KeyFileError, key_of, keyring_of, read_keyring
from kvshim.base.errors import KvshimError
from kvshim.machine.setup.plan import read_text
from tests.support.messages import pattern, wording

WORDS = "correct horse battery"

PASSPHRASES = [
    (f"{WORDS}\r\n", WORDS),
    (f" \t{WORDS}\u00a0\n\n# a comment\n", WORDS),
    (f"\ufeff\ufeff{WORDS}\ufeff", WORDS),
    (f'"{WORDS}"', WORDS),
    (f"' {WORDS} '", WORDS),
    (f"\u201c{WORDS}\u201d", WORDS),
    (f"\u201e{WORDS}\u201c", WORDS),
    (f"\u2018{WORDS}\u2019", WORDS),
    (f"\u201a{WORDS}\u2018", WORDS),
    (f'""{WORDS}""', f'"{WORDS}"'),
    (f'"# a comment"\n{WORDS}', WORDS),
    (f"{WORDS}\rstaple\r\n 'again' \x0cend", f"{WORDS}\nstaple\nagain\nend"),
    (f'"{WORDS}\nstaple"', f'"{WORDS}\nstaple"'),
    *(
        (text, text)
        for text in (
            f'"{WORDS}',
            f"{WORDS}'",
            f"\"{WORDS}'",
            f"\u201d{WORDS}\u201d",
            f"\u201e{WORDS}\u201d",
            f"\u00ab{WORDS}\u00bb",
            f"<{WORDS}>",
            f"\u2013\u2013{WORDS} \u2014 staple",
            f"{WORDS}  # no comment",
            f"\u200b{WORDS}\x1a",
            f"gro\u0308\u00dfer {WORDS} \U0001f511",
            f"{WORDS}\0",
        )
    ),
]
"""The text of a file, and its passphrase. Existing backups depend on every row."""

ENCODINGS = [("", "utf-8"), ("\ufeff", "utf-8"), ("\ufeff", "utf-16-le"), ("\ufeff", "utf-16-be")]


@pytest.mark.parametrize(("mark", "encoding"), ENCODINGS)
def test_odd_passphrases_are_read_as_ever(tmp_path: Path, mark: str, encoding: str):
    found = []
    for text, _ in PASSPHRASES:
        (tmp_path / "key").write_bytes(f"{mark}{text}".encode(encoding))
        found.append((text, *read_keyring(tmp_path / "key").secrets))
    assert found == PASSPHRASES


def test_passphrase_yields_the_same_key_as_ever():
    assert key_of(f"\u201d{WORDS} \u2014 gr\u00f6\u00dfer", 0x1234) == (
        "AGE-SECRET-KEY-185C26LEDKU7U7DQZCC8NEVUG3J8CG0SFFURLKTZ3GQRXYJC6YD8SPP8QSE"
    )


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_encoding_that_is_no_longer_read_yields_no_passphrase(tmp_path: Path, encoding: str):
    mark = "\ufeff" if "32" in encoding else ""
    (file := tmp_path / "key").write_bytes(f"{mark}{WORDS}\n".encode(encoding))
    nul, invalid = wording("config_file.nul_bytes"), wording("config_file.bad_encoding")
    reason = pattern(invalid if encoding == "utf-32-be" else nul)
    with pytest.raises(KeyFileError, match=reason):
        read_keyring(file)
    with pytest.raises(KvshimError, match=pattern(nul)):
        keyring_of(read_text(file), file)  # as `kvshim setup` does
