"""Values in a config file are literal text, and errors name the key."""

from pathlib import Path

import pytest

from kvshim.config.model import Config
from kvshim.config.settings import NoticeKind
from tests.config.helpers import loaded, refusal
from tests.support.messages import says, wording


def config_of(tmp_path: Path, text: str, encoding: str = "utf-8") -> Config:
    path = tmp_path / "etcd.yml"
    path.write_bytes(text.encode(encoding))
    return loaded([f"--config-file={path}"]).config


def refusal_of(tmp_path: Path, data: bytes) -> str:
    path = tmp_path / "etcd.yml"
    path.write_bytes(data)
    return str(refusal([f"--config-file={path}"]))


@pytest.mark.parametrize(
    "text",
    ["0767", "1.10", "2024_01", "1:30", "no", "on", "True", "1e3", "0x1F", "2026-12-18", "=", ".5"],
)
def test_yaml_plain_scalar_is_not_read_as_a_number(tmp_path: Path, text: str) -> None:
    config = config_of(tmp_path, f"initial-cluster-token: {text}\nname: {text}\n")
    assert (config.initial_cluster_token, config.name) == (text, text)
    assert config == config_of(tmp_path, f"initial-cluster-token: '{text}'\nname: '{text}'\n")


def test_yaml_null_means_the_default(tmp_path: Path) -> None:
    config = config_of(tmp_path, "initial-cluster-token:\nname: ~\nmax-txn-ops: null\n")
    assert (config.initial_cluster_token, config.name, config.max_txn_ops) == (
        "etcd-cluster",
        "default",
        128,
    )


def test_yaml_bools_and_whole_durations_are_accepted(tmp_path: Path) -> None:
    config = config_of(
        tmp_path,
        "strict-reconfig-check: no\nsocket-options: {reuse-port: On}\n"
        "watch-progress-notify-interval: 5_000_000_000\nwarning-apply-duration: 1s\n",
    )
    assert not config.strict_reconfig_check
    assert config.socket_reuse_port
    assert (config.watch_progress_notify_interval_s, config.warning_apply_duration_s) == (5, 1)


def test_yaml_number_that_only_yaml_understands_is_refused_by_key(tmp_path: Path) -> None:
    sentence = refusal_of(tmp_path, b"quota-backend-bytes: 1:30\n")
    assert says(
        sentence, wording("flags.invalid_setting", text="1:30", setting="quota-backend-bytes in …")
    )


def test_yaml_duplicate_key_with_another_value_is_refused(tmp_path: Path) -> None:
    assert says(
        refusal_of(tmp_path, b"name: a\nmax-txn-ops: 5\nname: b\n"),
        wording("config_file.key_repeated", name="name", first=1, second=3),
    )
    assert says(
        refusal_of(tmp_path, b"client-transport-security:\n  cert-file: /a\n  cert-file: /b\n"),
        wording("config_file.key_repeated", name="client-transport-security.cert-file", first="2…"),
    )
    assert config_of(tmp_path, "name: a\nname: a\n").name == "a"


def test_yaml_values_may_be_shared_by_an_anchor(tmp_path: Path) -> None:
    text = "x: &urls http://127.0.0.1:1\nlisten-client-urls: *urls\nadvertise-client-urls: *urls\n"
    path = tmp_path / "etcd.yml"
    path.write_text(text, encoding="utf-8")
    found = loaded([f"--config-file={path}"])
    assert [str(url) for url in found.config.advertise_client_urls] == ["http://127.0.0.1:1"]
    assert [notice.kind for notice in found.notices] == [NoticeKind.UNRECOGNIZED_KEY]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_yaml_file_is_decoded_by_its_byte_order_mark(tmp_path: Path, encoding: str) -> None:
    assert config_of(tmp_path, "\ufeffname: Zoë\r\n", encoding).name == "Zoë"


def test_yaml_file_without_a_byte_order_mark_is_utf_8(tmp_path: Path) -> None:
    assert config_of(tmp_path, "name: Zoë\r\n", "utf-8").name == "Zoë"


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_yaml_file_in_another_encoding_is_refused_by_cause(tmp_path: Path, encoding: str) -> None:
    refusal = refusal_of(tmp_path, "name: a\n".encode(encoding))
    assert refusal.endswith(wording("config_file.nul_bytes"))


@pytest.mark.parametrize("indent", [" ", "\t"])
def test_deeply_nested_yaml_is_refused(tmp_path: Path, indent: str) -> None:
    assert "maximum nesting depth" in refusal_of(tmp_path, f"a:{indent}{'[' * 200_000}".encode())


def test_yaml_file_in_a_legacy_code_page_is_refused_with_the_line(tmp_path: Path) -> None:
    data = "max-txn-ops: 5\nname: Zoë\n".encode("cp1252")
    assert refusal_of(tmp_path, data).endswith(
        wording("config_file.bad_encoding", line=2, encoding="UTF-8")
    )


@pytest.mark.parametrize(
    ("data", "part"),
    [
        (b"name: a\n\tmax-txn-ops: 5\n", wording("config_file.invalid_yaml", reason="line 2: …")),
        (b"name: a\n---\nname: b\n", wording("config_file.invalid_yaml", reason="line 2: …")),
        (
            "name: a\ndata-dir:\u00a0/kv\n".encode(),
            wording("config_file.no_break_space", line=2),
        ),
        (b"name: a\x00b\n", wording("config_file.nul_bytes")),
        (b"name: a\x01b\n", wording("config_file.control_character", character="0x1")),
        (
            b"[a]: b\n",
            wording(
                "config_file.invalid_yaml", reason=wording("config_file.key_not_a_name", line=1)
            ),
        ),
        (
            b"a: &a [*a]\n",
            wording("config_file.invalid_yaml", reason=wording("config_file.nested_too_deep")),
        ),
    ],
)
def test_invalid_yaml_is_one_sentence_with_its_line(tmp_path: Path, data: bytes, part: str) -> None:
    assert says(refusal_of(tmp_path, data), part)
