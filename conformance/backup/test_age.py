"""Backups have the format of `age`: each program decrypts what the other encrypted."""

import io
import shutil
import subprocess
from pathlib import Path

import pytest

from conformance.build import TARGETS, binary, build
from kvshim.backup.layout.encryption import AgeCipher, cipher_for, key_of, read_keyring

DATA = b"every Secret of a cluster" * 10_000


def run(name: str, *arguments: str, data: bytes = b"") -> bytes:
    """Run Debian's program if it is installed, else that of the Go module."""
    program = shutil.which(name)
    if program is None:
        build(TARGETS[name])
        program = str(binary(name))
    done = subprocess.run([program, *arguments], input=data, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


@pytest.fixture
def key_file(tmp_path: Path) -> Path:
    file = tmp_path / "backup.key"
    run("age-keygen", "-pq=false", "-o", str(file))
    return file


def test_age_decrypts_what_kvshim_encrypted(key_file: Path):
    cipher = cipher_for(read_keyring(key_file).secrets[0], 7)
    assert run("age", "-d", "-i", str(key_file), data=cipher.encrypt(DATA)) == DATA
    streamed = io.BytesIO()
    cipher.encrypt_file(io.BytesIO(DATA), streamed)
    assert run("age", "-d", "-i", str(key_file), data=streamed.getvalue()) == DATA


def test_kvshim_decrypts_what_age_encrypted(key_file: Path):
    public = run("age-keygen", "-y", str(key_file)).decode().strip()
    closed = run("age", "-r", public, data=DATA)
    assert cipher_for(read_keyring(key_file).secrets[0], 7).decrypt(closed) == DATA


def test_age_accepts_the_key_of_a_passphrase(tmp_path: Path):
    key = key_of("correct horse battery staple", 7)
    (tmp_path / "key").write_text(key + "\n")
    assert run("age", "-d", "-i", str(tmp_path / "key"), data=AgeCipher(key).encrypt(DATA)) == DATA
