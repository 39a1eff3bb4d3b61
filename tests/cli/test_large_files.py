"""A file of settings, keys or tokens is understood whole, or refused in little time and memory."""

import os
import resource
import subprocess
import threading
from pathlib import Path

import pytest

from kvshim.backup.destination.object_clients import LIMITS, Clients
from kvshim.backup.layout.encryption import new_backup_key, read_keyring
from kvshim.base.errors import KvshimError
from kvshim.config.loading import load
from kvshim.config.yaml_text import read_yaml
from kvshim.inspection.kubernetes.encryption import BadEncryptionConfig, EncryptionConfig
from kvshim.machine.kubernetes import foreign_settings
from kvshim.machine.setup.plan import read_text
from kvshim.notifications.url_files import read_urls
from kvshim.pki.files import certificates_in
from kvshim.pki.revocations import Revocations
from kvshim.serving.transport.tls.options import TlsOptions, load_key_pair
from pglog.url_file import read_url
from raft.paths import SETTINGS_BYTES_MAX, read_settings
from tests.support.authority import Authority
from tests.support.messages import pattern, says, wording
from tests.support.program import KVSHIM

COMMENTS = ("# " + "x" * 77 + "\n") * 1000
ALIASES = "k0: &k0 [x]\n" + "".join(
    f"k{n}: &k{n} [{', '.join([f'*k{n - 1}'] * 9)}]\n" for n in range(1, 11)
)
MERGES = "k0: &k0 {a: x}\n" + "".join(
    f"k{n}: &k{n} {{<<: [{', '.join([f'*k{n - 1}'] * 9)}]}}\n" for n in range(1, 11)
)
NOBODY = "127.0.0.1:9"
HTTP, HTTPS = (
    f"--listen-client-urls={scheme}://127.0.0.1:0 --advertise-client-urls={scheme}://{NOBODY}"
    for scheme in ("http", "https")
)


@pytest.fixture
def large(tmp_path: Path) -> Path:
    (path := tmp_path / "state.db").touch()
    os.truncate(path, 1 << 30)
    return path


def too_large() -> str:
    return wording("settings_file.too_large")


def test_limit_is_16_mib(large: Path):
    os.truncate(large, 16 << 20)
    assert len(read_settings(large)) == SETTINGS_BYTES_MAX
    os.truncate(large, SETTINGS_BYTES_MAX + 1)
    with pytest.raises(OSError, match=pattern(too_large())):
        read_settings(large)


def test_pipe_is_read_to_its_end(tmp_path: Path):
    os.mkfifo(pipe := tmp_path / "pipe")
    writer = threading.Thread(target=pipe.write_text, args=(f"{COMMENTS}name: last\n",))
    writer.start()
    assert load([f"--config-file={pipe}"], {}).config.name == "last"
    writer.join()


@pytest.mark.long
@pytest.mark.parametrize(
    "words",
    [
        "--config-file=FILE",
        "--config-file=/dev/zero",
        "--datastore-endpoint-file=/dev/zero",
        f"{HTTPS} --cert-file=FILE --key-file=FILE",
        f"{HTTP} --auth-token=jwt,sign-method=RS256,priv-key=/dev/zero",
        f"join {NOBODY} --token-file=/dev/zero",
        f"status --endpoints=https://{NOBODY} --cacert=FILE",
        "restore --from=. --dry-run --key-file=/dev/zero",
        "du --from=. --encryption-config=FILE",
    ],
)
def test_command_refuses_a_large_file_in_little_memory(large: Path, words: str):
    def limit() -> None:
        resource.setrlimit(resource.RLIMIT_DATA, (400 << 20, 400 << 20))

    done = subprocess.run(
        [KVSHIM, *words.replace("FILE", large.name).split()],
        cwd=large.parent,
        env={},
        preexec_fn=limit,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert done.returncode != 0
    assert says(done.stdout + done.stderr, too_large())


@pytest.mark.parametrize(
    "read", [read_text, read_urls, foreign_settings.read_text, Revocations, certificates_in]
)
def test_reader_refuses_a_large_file(large: Path, read):
    with pytest.raises(KvshimError, match=pattern(too_large())):
        read(large)


@pytest.mark.parametrize("name", ["AWS_CA_BUNDLE", "AWS_WEB_IDENTITY_TOKEN_FILE", "SSL_CERT_FILE"])
def test_client_of_a_bucket_refuses_a_large_file(large: Path, monkeypatch, name: str):
    dummies = {"AWS_ACCESS_KEY_ID": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy"}
    variables = {**dummies, "AWS_ENDPOINT_URL": f"http://{NOBODY}", name: str(large)}
    for variable, value in variables.items():
        monkeypatch.setenv(variable, value)
    with pytest.raises(KvshimError, match=pattern(too_large())):
        Clients("s3://bucket/path", LIMITS)


@pytest.mark.parametrize("text", [ALIASES, MERGES], ids=["lists", "merges"])
def test_yaml_is_refused_if_its_aliases_expand_past_the_limit(text: str):
    expands = pattern(wording("settings_file.aliases"))
    with pytest.raises(ValueError, match=expands):
        read_yaml(text)
    with pytest.raises(BadEncryptionConfig, match=expands):
        EncryptionConfig.parse(f"kind: EncryptionConfiguration\n{text}")


def test_ordinary_aliases_are_expanded(tmp_path: Path):
    urls = "listen-client-urls: &own http://127.0.0.1:1\nadvertise-client-urls: *own\n"
    (path := tmp_path / "config.yaml").write_text(urls)
    (url,) = load([f"--config-file={path}"], {}).config.advertise_client_urls
    assert url.port == 1


def test_what_follows_long_comments_is_understood(tmp_path: Path):
    def file(text: str) -> Path:
        (path := tmp_path / "file").write_text(text)
        return path

    assert read_urls(file(f"{COMMENTS}json://host\n")) == {"json://host": 1001}
    assert read_url(file(f"{COMMENTS}postgres://db/kvshim\n")) == "postgres://db/kvshim"
    with pytest.raises(ValueError, match=pattern(wording("datastore_url.file_has_lines"))):
        read_url(file(f"postgres://db/old\n{COMMENTS}postgres://db/new\n"))
    new, old = new_backup_key(), new_backup_key()
    assert read_keyring(file(f"{new}\n{COMMENTS}{old}\n")).secrets == (new, old)
    assert read_keyring(file(f"{COMMENTS}{old}\n")).secrets == (old,)


@pytest.mark.parametrize(("encoding", "characters"), [("utf-8", 65536), ("utf-16", 32767)])
def test_long_passphrase_gives_the_key_that_it_always_gave(tmp_path, encoding, characters):
    passphrase = "0123456789" * 10_000
    (path := tmp_path / "key").write_text(passphrase, encoding)
    assert read_keyring(path).secrets[0] == passphrase[:characters]


def test_ca_bundle_of_megabytes_is_trusted_to_its_end(tmp_path: Path):
    authority = Authority(tmp_path)
    server, own = authority.issue("server"), authority.ca_file.read_bytes()
    (tmp_path / "other").mkdir()
    others = Authority(tmp_path / "other").ca_file.read_bytes() * 3000
    (bundle := tmp_path / "bundle.pem").write_bytes(others + own)
    pair = load_key_pair(TlsOptions(server.cert_file, server.key_file, bundle))
    assert pair.client_ca == others + own


def test_log_in_place_of_the_urls_is_refused_in_one_sentence(tmp_path: Path):
    (path := tmp_path / "log").write_text("".join(f"line {n}\n" for n in range(20_000)))
    with pytest.raises(KvshimError, match=pattern(wording("notify.not_a_file"))):
        read_urls(path)
