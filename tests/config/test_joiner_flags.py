"""The flags for a second machine keep the port, TLS and files that its clients expect."""

import pytest

from kvshim.config.flag import Disposition, Passing
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.joiner_flags import advertised, flags_for_joiner, machine_flags
from kvshim.config.loading import load
from kvshim.config.url import parse_urls
from tests.config.helpers import config_of
from tests.config.kubeadm_flags import V1_37


def test_joiner_flags_serve_a_second_api_server_by_tls() -> None:
    flags = flags_for_joiner(config_of(V1_37))
    assert set(flags) == {
        "--listen-client-urls=https://0.0.0.0:2379",
        "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
        "--key-file=/etc/kubernetes/pki/etcd/server.key",
        "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
        "--client-cert-auth=true",
        "--watch-progress-notify-interval=5s",
    }
    second = config_of([*flags, "--advertise-client-urls=https://10.0.0.2:2379"])
    assert second.client_tls == config_of(V1_37).client_tls


def test_joiner_flags_pass_on_client_tls() -> None:
    first = [
        "--listen-client-urls=https://10.0.0.1:2379",
        "--advertise-client-urls=https://10.0.0.1:2379",
        "--client-tls",
    ]
    assert flags_for_joiner(config_of(first)) == [
        "--listen-client-urls=https://0.0.0.0:2379",
        "--client-tls=true",
    ]


def test_joiner_flags_are_empty_for_plain_clients() -> None:
    assert flags_for_joiner(config_of([])) == []


@pytest.mark.parametrize(
    "given",
    [
        ["--quota-backend-bytes=8589934592", "--auto-compaction-retention=5400s"],
        ["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"],
        ["--quota-backend-bytes=-1"],
    ],
)
def test_joiner_flags_pass_on_quota_and_compaction(given: list[str]) -> None:
    """Else a node with the default quota would stop the writes of all."""
    flags = flags_for_joiner(config_of(given))
    assert flags == given
    by_tls = ["--listen-client-urls=https://127.0.0.1:1", "--auto-tls"]
    by_tls.append("--advertise-client-urls=https://127.0.0.1:1")
    assert flags_for_joiner(config_of([*by_tls, *given]))[-len(given) :] == given


def test_joiner_flags_pass_on_all_backup_flags() -> None:
    given = [
        *("--backup-copy-interval=6h", "--backup-send-interval=30s", "--backup-to=/mnt/nas"),
        *("--backup-key-file=/etc/backup.key", "--backup-keep=168h", "--backup-keep-daily=0h"),
    ]
    assert flags_for_joiner(config_of(given)) == given
    assert flags_for_joiner(config_of(["--backup-to=/mnt/nas"])) == ["--backup-to=/mnt/nas"]


def test_backup_interval_of_an_hour_differs_from_none() -> None:
    given = ["--backup-copy-interval=1h", "--backup-to=/mnt/nas"]
    assert flags_for_joiner(config_of(given)) == given
    assert config_of(given).backup.copy_interval_s == 3600
    assert config_of(given[1:]).backup.copy_interval_s is None


def test_joiner_flags_keep_loopback_addresses() -> None:
    argv = ["--listen-client-urls=https://127.0.0.1:1,https://10.0.0.1:2", "--auto-tls"]
    assert flags_for_joiner(config_of([*argv, "--advertise-client-urls=https://10.0.0.1:2"])) == [
        "--listen-client-urls=https://0.0.0.0:2,https://127.0.0.1:1",
        "--auto-tls=true",
    ]


@pytest.mark.parametrize(
    ("listened", "reached"),
    [
        ("https://0.0.0.0:1", "https://10.0.0.2:1"),
        ("https://[::]:1,http://127.0.0.1:2", "https://10.0.0.2:1"),
        ("http://127.0.0.1:2", "http://127.0.0.1:2"),
        ("http://10.9.9.9:3", "http://10.9.9.9:3"),
    ],
)
def test_joiner_advertises_an_address_that_others_reach(listened: str, reached: str) -> None:
    assert advertised(parse_urls(listened), "10.0.0.2") == reached


def test_joiner_flags_come_from_a_config_file_without_its_defaults(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "c.yaml").write_text(
        "heartbeat-interval: 100\nelection-timeout: 1000\ncors:\nnotify-file: urls\n"
    )
    assert flags_for_joiner(config_of(["--config-file=c.yaml"])) == [
        "--election-timeout=1000",
        f"--notify-file={tmp_path}/urls",
    ]


def test_joiner_flags_hold_no_secret() -> None:
    variables = {
        "KVSHIM_DATASTORE_ENDPOINT": "postgresql://me:secret@127.0.0.1/db",
        "ETCD_DISCOVERY_PASSWORD": "secret",
        "ETCD_INITIAL_CLUSTER_TOKEN": "secret",
        "ETCD_AUTH_TOKEN": "jwt,sign-method=HS256,priv-key=secret",
    }
    config = load([], variables).config
    assert (flags_for_joiner(config), machine_flags(config)) == ([], ["--auth-token"])


def test_flags_without_an_effect_are_never_passed_on() -> None:
    unused = [flag for flag in BY_NAME.values() if flag.disposition is not Disposition.SUPPORTED]
    assert {flag.passing for flag in unused} == {Passing.NEVER}
