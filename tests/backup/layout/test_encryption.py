"""Key files, passphrases and encryption of backups."""

import io
import random
from pathlib import Path

import pyrage
import pytest

from kvshim.backup.layout.encryption import (
    AgeCipher,
    KeyFileError,
    cipher_for,
    key_of,
    read_keyring,
)
from kvshim.cli.main import main
from tests.support.messages import pattern, says, wording
from tests.support.seeds import seeds

IDENTITY = pyrage.x25519.Identity.generate()
KEY = str(IDENTITY)
KEYGEN = f"# created: 2026-12-22T10:15:00Z\n# public key: {IDENTITY.to_public()}\n{KEY}\n"
PASSPHRASE = "correct horse  battery staple"
DATA = b"every Secret of a cluster" * 5000
KEY_OF_7 = "AGE-SECRET-KEY-1EG7S7XNZT7UG6WZKEZSC0VJNEDP30J2HHHA856LQVCFZD0ZGPN3Q8WMFCF"


@pytest.mark.parametrize(
    "text",
    [
        KEYGEN,
        KEYGEN.replace("\n", "\r\n"),
        "\ufeff" + KEYGEN,
        KEY,
        f"  {KEY}\t\n\n",
        f'"{KEY}"\n',
        f"\u201c{KEY}\u201d",
        KEY.lower(),
        f"my notes on this key\n{KEY}\n",
    ],
    ids=["age-keygen", "CRLF", "BOM", "bare", "spaces", "quotes", "curly", "lower case", "notes"],
)
def test_key_file_is_read_in_every_form_people_save_it(text: str, tmp_path: Path):
    file = tmp_path / "my key.txt"
    file.write_text(text, newline="")
    cipher = cipher_for(read_keyring(file).secrets[0], 1)
    assert pyrage.decrypt(cipher.encrypt(DATA), [IDENTITY]) == DATA
    assert cipher.decrypt(pyrage.encrypt(DATA, [IDENTITY.to_public()])) == DATA


def test_key_file_may_be_utf_16(tmp_path: Path):
    file = tmp_path / "key.txt"
    file.write_text(KEYGEN, encoding="utf-16")
    assert read_keyring(file).secrets == (KEY,)


@pytest.mark.parametrize(
    "text",
    [
        PASSPHRASE,
        f"{PASSPHRASE}\n",
        f"{PASSPHRASE}\r\n",
        f"\ufeff{PASSPHRASE}\n",
        f" {PASSPHRASE} ",
    ],
    ids=["bare", "newline", "CRLF", "BOM", "spaces"],
)
def test_passphrase_ignores_white_space_around_it(text: str, tmp_path: Path):
    file = tmp_path / "passphrase"
    file.write_text(text, newline="")
    assert read_keyring(file).secrets == (PASSPHRASE,)


@pytest.mark.parametrize("text", ["", "\n", "# a comment alone, long enough\n", "short", '""'])
def test_key_file_without_a_secret_is_refused(text: str, tmp_path: Path):
    file = tmp_path / "key"
    file.write_text(text)
    with pytest.raises(KeyFileError, match=pattern(wording("backup_key.too_short", least=12))):
        read_keyring(file)


def test_unreadable_key_file_is_named(tmp_path: Path):
    with pytest.raises(KeyFileError, match="missing: No such file"):
        read_keyring(tmp_path / "missing")
    with pytest.raises(KeyFileError, match="Is a directory"):
        read_keyring(tmp_path)
    (tmp_path / "binary").write_bytes(b"\xff\xd8\xff\xe0" * 10)
    with pytest.raises(KeyFileError, match=pattern(wording("config_file.bad_encoding"))):
        read_keyring(tmp_path / "binary")


@pytest.mark.parametrize(
    "key",
    [KEY[:-1], KEY[:-1] + ("Q" if KEY[-1] != "Q" else "P"), KEY + "Q"],
    ids=["cut", "changed", "longer"],
)
def test_truncated_key_is_refused_and_not_shown(key: str):
    with pytest.raises(KeyFileError, match=r"AGE-SECRET-KEY-1$") as refusal:
        cipher_for(key, 1)
    assert key[20:] not in str(refusal.value)


@pytest.mark.long
def test_passphrase_gives_each_cluster_its_own_key():
    assert key_of(PASSPHRASE, 1) == key_of(PASSPHRASE, 1)
    assert key_of(PASSPHRASE, 1) != key_of(PASSPHRASE, 2)
    assert pyrage.x25519.Identity.from_str(key_of(PASSPHRASE, 1))


@pytest.mark.long
def test_passphrase_key_stays_the_same_in_all_versions():
    """Otherwise backups of older versions could not be opened."""
    assert key_of(PASSPHRASE, 7) == KEY_OF_7


def test_wrong_key_does_not_decrypt():
    closed = AgeCipher(KEY).encrypt(DATA)
    assert b"Secret" not in closed
    with pytest.raises(KeyFileError, match=pattern(wording("backup_file.wrong_key"))):
        AgeCipher(str(pyrage.x25519.Identity.generate())).decrypt(closed)


@pytest.mark.parametrize("seed", seeds(40))
def test_damaged_ciphertext_is_refused(seed: int):
    chance, cipher = random.Random(seed), AgeCipher(KEY)
    closed = cipher.encrypt(DATA)
    at = chance.randrange(len(closed))
    if chance.random() < 0.5:
        damaged = closed[:at]
    else:
        damaged = closed[:at] + bytes([closed[at] ^ 1 << chance.randrange(8)]) + closed[at + 1 :]
    with pytest.raises(KeyFileError):
        cipher.decrypt(damaged)
    with pytest.raises(KeyFileError):
        cipher.decrypt_file(io.BytesIO(damaged), io.BytesIO())


def test_cipher_has_one_format_for_streams_and_bytes():
    cipher, closed, opened = AgeCipher(KEY), io.BytesIO(), io.BytesIO()
    cipher.encrypt_file(io.BytesIO(DATA), closed)
    assert cipher.decrypt(closed.getvalue()) == DATA
    cipher.decrypt_file(io.BytesIO(cipher.encrypt(DATA)), opened)
    assert opened.getvalue() == DATA


def test_cipher_reports_a_full_disk_and_not_a_wrong_key():
    class FullDisk(io.BytesIO):
        def write(self, _: object) -> int:
            raise OSError(28, "No space left on device")

    cipher = AgeCipher(KEY)
    with pytest.raises(OSError, match="No space left"):
        cipher.encrypt_file(io.BytesIO(DATA), FullDisk())
    with pytest.raises(OSError, match="No space left"):
        cipher.decrypt_file(io.BytesIO(cipher.encrypt(DATA)), FullDisk())


def test_public_key_is_refused_as_key_file(tmp_path: Path):
    public = pyrage.x25519.Identity.from_str(KEY).to_public()
    (tmp_path / "key").write_text(f"{public}\n")
    with pytest.raises(KeyFileError, match=pattern(wording("backup_key.public_only"))):
        read_keyring(tmp_path / "key")


@pytest.mark.long
def test_key_file_may_hold_older_keys_after_the_one_that_encrypts(tmp_path):
    other = key_of("another passphrase", 1)
    (tmp_path / "key").write_text(f"# new\n{KEY}\n# old\n{other}\n{PASSPHRASE}\n")
    keys = read_keyring(tmp_path / "key")
    assert keys.secrets == (KEY, other, PASSPHRASE)
    assert keys.named("", 1).name == AgeCipher(KEY).name
    assert keys.named(AgeCipher(other).name, 1).decrypt(AgeCipher(other).encrypt(b"x")) == b"x"
    with pytest.raises(KeyFileError, match=pattern(wording("restore.wrong_key", key="0badc0de"))):
        keys.named("0badc0de", 1)


def test_incomplete_key_is_refused_with_its_file_unless_it_is_an_older_one(tmp_path):
    file = tmp_path / "key"
    file.write_text(f"{KEY[:-1]}\n{KEY}\n")
    with pytest.raises(KeyFileError, match=pattern(wording("backup_key.incomplete", path=file))):
        read_keyring(file)
    file.write_text(f"{KEY}\n{KEY[:-1]}\n")
    assert read_keyring(file).secrets == (KEY,)


PUBLIC = pyrage.x25519.Identity.from_str(KEY_OF_7).to_public()
CAUSES = {
    "public": wording("backup_key.public", line=2),
    "joined": wording("backup_key.joined", line=2),
    "literal": wording("backup_key.literal", line=2),
    "invisible": wording("backup_key.invisible", line=2),
}
AMBIGUOUS = {
    "printed by age-keygen": (f"Public key: {PUBLIC}", "public"),
    "two recipients": (f"{PUBLIC}\n{PUBLIC}", "public"),
    "ssh": ("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIG root@node-1", "public"),
    "public PEM": ("-----BEGIN PUBLIC KEY-----\nMCow\n-----END PUBLIC KEY-----", "public"),
    "certificate": ("-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----", "public"),
    "two passphrases": (f"a newer passphrase\n{PASSPHRASE}", "joined"),
    "title": (f"Our backups\n{PASSPHRASE}", "joined"),
    "key in a list": (f"- {KEY_OF_7}", "literal"),
    "plugin": ("AGE-PLUGIN-YUBIKEY-1QQQQQQQQ", "literal"),
    "variable": (f"export BACKUP_PASSPHRASE={PASSPHRASE}", "literal"),
    "path": ("/etc/kvshim/backup.key", "literal"),
    "comment": (f"{PASSPHRASE} # since May", "literal"),
    "from a web page": (PASSPHRASE.replace(" ", "\xa0"), "invisible"),
    "decomposed accent": (f"{PASSPHRASE} cafe\u0301", "invisible"),
}


@pytest.mark.parametrize(("text", "cause"), AMBIGUOUS.values(), ids=AMBIGUOUS)
def test_ambiguous_passphrase_keeps_its_meaning_and_gets_a_warning(text, cause, tmp_path):
    file = tmp_path / "key"
    file.write_text(f"# kvshim\n{text}\n")
    keys = read_keyring(file)
    assert keys.secrets == (text,)
    (warning,) = keys.warnings
    assert says(warning, CAUSES[cause])
    assert not any(line in warning for line in text.splitlines())

    file.write_text(KEYGEN + file.read_text())  # as advised
    keys = read_keyring(file)
    assert (keys.secrets, keys.warnings) == ((KEY, text), ())


def test_lines_beside_a_key_that_have_no_effect_on_new_backups_are_named(tmp_path):
    (file := tmp_path / "key").write_text(f"{PASSPHRASE}\n{KEY}\n{KEY_OF_7} # old\n")
    above, ignored = read_keyring(file).warnings
    assert says(above, wording("backup_key.above_key", key=2, line=1))
    assert says(ignored, wording("backup_key.ignored", line=3))


@pytest.mark.parametrize("text", [PASSPHRASE, "/9j+4AAQSkZJRgAB/w==", "c2VjcmV0c2VjcmV0key="])
def test_ordinary_passphrase_gets_no_warning(text, tmp_path):
    (tmp_path / "key").write_text(f"# kvshim\n\n{text}\n")
    assert read_keyring(tmp_path / "key").warnings == ()


@pytest.mark.parametrize("command", ["backup verify", "restore --dry-run --from"])
def test_commands_warn_of_an_ambiguous_key_file(command, tmp_path, capsys):
    (file := tmp_path / "key").write_text(AMBIGUOUS["two passphrases"][0])
    (tmp_path / "backups" / f"{1:016x}").mkdir(parents=True)
    main([*command.split(), str(tmp_path / "backups"), f"--key-file={file}"])
    assert says(capsys.readouterr().err, wording("backup_key.joined", line=1, last=2))


@pytest.mark.parametrize("older", ["", KEY], ids=["alone", "above an older key"])
def test_post_quantum_key_is_named_until_a_classic_one_is_above_it(tmp_path, older):
    file, post_quantum = tmp_path / "key", "AGE-SECRET-KEY-PQ-1" + "Q" * 58
    file.write_text(f"# created: today\n{post_quantum}\n{older}\n")
    (warning,) = read_keyring(file).warnings
    assert says(warning, wording("backup_key.post_quantum", line=2))
    file.write_text(f"{KEY}\n{file.read_text()}")
    keys = read_keyring(file)
    assert (keys.secrets, keys.warnings) == ((KEY, post_quantum), ())
