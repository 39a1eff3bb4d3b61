"""Contradictory settings are refused with one sentence, wherever etcd refuses them."""

import sys

import pytest

from kvshim.advice.damage_steps import MOUNT_DISK, start_empty
from kvshim.config.model import RetentionFlags, TlsVersion
from kvshim.config.settings import NoticeKind
from tests.config.helpers import config_of, loaded, notices_of, refusal
from tests.support.messages import says, wording

HTTPS = ["--listen-client-urls=https://127.0.0.1:1", "--advertise-client-urls=https://127.0.0.1:1"]
CERTS = ["--cert-file=/c", "--key-file=/k"]

PASSWORD_PLACES = "--datastore-endpoint-file, KVSHIM_DATASTORE_ENDPOINT, PGPASSFILE or PGPASSWORD"


@pytest.mark.parametrize(
    ("argv", "sentence"),
    [
        (
            ["--listen-client-urls=http://example.com:1", "--advertise-client-urls=http://a:1"],
            "--listen-client-urls: expected IP in URL for binding (http://example.com:1)",
        ),
        (
            ["--listen-peer-urls=http://example.com:1"],
            "--listen-peer-urls: expected IP in URL for binding (http://example.com:1)",
        ),
        (
            ["--listen-metrics-urls=http://example.com:1"],
            "--listen-metrics-urls: expected IP in URL for binding (http://example.com:1)",
        ),
        (
            ["--listen-client-http-urls=http://example.com:1"],
            "--listen-client-http-urls: expected IP in URL for binding (http://example.com:1)",
        ),
        (
            ["--advertise-client-urls=http://:1"],
            wording("flags.empty_host", flag="advertise-client-urls", url="http://:1"),
        ),
        (
            ["--initial-advertise-peer-urls=http://:1"],
            wording("flags.empty_host", flag="initial-advertise-peer-urls", url="http://:1"),
        ),
        (["--name="], wording("flags.name_empty", "--name")),
        (["--peer-cert-file=/c"], wording("tls_flags.peer_cert_without_key", kind="peer")),
        (
            ["--peer-client-key-file=/k"],
            wording("tls_flags.peer_cert_without_key", kind="peer-client"),
        ),
        (
            ["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
            wording(
                "tls_flags.allowed_cn_and_hostname",
                "--peer-cert-allowed-cn",
                "--peer-cert-allowed-hostname",
            ),
        ),
        (["--heartbeat-interval=0"], wording("flags.heartbeat_zero", "--heartbeat-interval")),
        (["--election-timeout=0"], wording("flags.election_timeout_zero", "--election-timeout")),
        (
            ["--heartbeat-interval=300"],
            wording(
                "flags.election_timeout_too_short",
                "--election-timeout",
                "--heartbeat-interval",
                election=1000,
                heartbeat=300,
            ),
        ),
        (
            ["--election-timeout=50001"],
            wording(
                "flags.election_timeout_too_long", "--election-timeout", election=50001, most=50000
            ),
        ),
        (
            ["--listen-client-urls=http://127.0.0.1:9"],
            wording(
                "flags.advertise_urls_required",
                "--advertise-client-urls",
                "--listen-client-urls",
                example="http://127.0.0.1:9",
            ),
        ),
        (
            ["--feature-gates=LeaseCheckpointPersist=true"],
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate"
            " LeaseCheckpoint",
        ),
        (
            ["--backup-to=ftp://host/x"],
            wording(
                "flags.invalid_setting",
                text="ftp://host/x",
                setting="--backup-to",
                reason=wording("backup_url.unknown_scheme"),
            ),
        ),
        (
            ["--backup-to=s3://key:secret@bucket?x=y"],
            wording(
                "flags.invalid_setting",
                text="s3://bucket",
                setting="--backup-to",
                reason=wording("backup_url.has_password"),
            ),
        ),
        (
            ["--backup-to=az://box/kv?sv=1&sig=secret"],
            wording(
                "flags.invalid_setting",
                text="az://box/kv",
                setting="--backup-to",
                reason=wording("backup_url.has_query"),
            ),
        ),
        (
            ["--backup-to=s3://"],
            wording(
                "flags.invalid_setting",
                text="s3://",
                setting="--backup-to",
                reason=wording("backup_url.no_bucket"),
            ),
        ),
        (
            ["--backup-to=/b", "--backup-copy-interval=0"],
            wording("flags.duration_too_short", flag="backup-copy-interval", least=1),
        ),
        (
            ["--backup-to=/b", "--backup-send-interval=500ms"],
            wording("flags.duration_too_short", flag="backup-send-interval", least=1),
        ),
        (
            ["--backup-to=/b", "--backup-keep=-1h"],
            wording("flags.duration_too_short", flag="backup-keep", least=1),
        ),
        (
            ["--datastore-endpoint=mysql://u@h/d"],
            wording(
                "flags.invalid_secret_value",
                setting="--datastore-endpoint",
                reason=wording("datastore_url.unknown_scheme"),
            ),
        ),
        (
            ["--datastore-endpoint=postgres://u:p%2Fw@h/d"],
            wording(
                "flags.invalid_secret_value",
                setting="--datastore-endpoint",
                reason=wording("datastore_url.has_password", instead=PASSWORD_PLACES),
            ),
        ),
        (
            ["--datastore-endpoint=postgresql://h/d?sslmode=disable&password=pw"],
            wording(
                "flags.invalid_secret_value",
                setting="--datastore-endpoint",
                reason=wording("datastore_url.has_password", instead=PASSWORD_PLACES),
            ),
        ),
        (
            ["--datastore-endpoint=postgresql://h/d?sslkey=/k&sslpassword=pw"],
            wording(
                "flags.invalid_secret_value",
                setting="--datastore-endpoint",
                reason=wording("datastore_url.has_secret", "PGSERVICE", secret="sslpassword"),
            ),
        ),
        (
            ["--datastore-endpoint=postgresql://u@h/d", "--backup-to=/b"],
            wording(
                "flags.backup_on_front_end",
                "--backup-to",
                "--datastore-endpoint",
                "etcdctl snapshot save",
            ),
        ),
        (
            ["--datastore-endpoint=postgresql://u@h/d", "--listen-peer-urls=http://127.0.0.1:1"],
            wording(
                "flags.front_end_peers_without_tls", flag="listen-peer-urls", address="127.0.0.1:1"
            ),
        ),
        (
            ["--compact-hash-check-time=0s"],
            wording("flags.hash_check_time_zero", "--compact-hash-check-time"),
        ),
        (
            ["--tls-min-version=TLS1.1"],
            wording("tls_flags.unknown_version", text="TLS1.1", flag="tls-min-version"),
        ),
        (
            ["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
            wording("tls_flags.min_above_max", "--tls-min-version", "--tls-max-version"),
        ),
        (
            ["--tls-min-version=TLS1.3", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
            wording("tls_flags.ciphers_with_tls13", "--cipher-suites"),
        ),
        (
            ["--cipher-suites=ROT13"],
            wording("tls_flags.unknown_cipher", "--cipher-suites", suite="ROT13"),
        ),
        (["--cert-file=/c"], wording("tls_flags.cert_or_key_alone", given="cert", missing="key")),
        (["--key-file=/k"], wording("tls_flags.cert_or_key_alone", given="key", missing="cert")),
        (
            ["--client-cert-file=/c"],
            wording(
                "tls_flags.client_cert_or_key_alone", "--client-cert-file", "--client-key-file"
            ),
        ),
        (
            HTTPS,
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:1"
            " with HTTPS scheme, or --client-tls or --auto-tls",
        ),
        (
            ["--listen-metrics-urls=https://127.0.0.1:1"],
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
            " https://127.0.0.1:1, or --client-tls or --auto-tls",
        ),
        (
            [*HTTPS, *CERTS, "--client-cert-auth"],
            wording("tls_flags.client_auth_without_ca", "--client-cert-auth", "--trusted-ca-file"),
        ),
        (
            [*HTTPS, "--auto-tls", "--client-cert-auth"],
            wording(
                "tls_flags.auto_tls_with_client_auth",
                "--auto-tls",
                "--cert-file",
                "--key-file",
                "--client-cert-auth",
                "--trusted-ca-file",
            ),
        ),
        (
            [*HTTPS, "--auto-tls", "--self-signed-cert-validity=0"],
            wording("tls_flags.validity_zero", "--self-signed-cert-validity"),
        ),
        (
            [*HTTPS, *CERTS, "--client-crl-file=/crl"],
            wording(
                "tls_flags.client_checks_without_auth",
                "--client-crl-file",
                "--client-cert-allowed-hostname",
                "--client-cert-auth",
                "--trusted-ca-file",
            ),
        ),
        (
            ["--listen-client-http-urls=http://127.0.0.1:2379"],
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url"
            " http://127.0.0.1:2379",
        ),
        (
            ["--listen-metrics-urls=http://127.0.0.1:2379"],
            wording(
                "flags.metrics_url_is_client_url",
                "--listen-metrics-urls",
                "--listen-client-urls",
                url="http://127.0.0.1:2379",
            ),
        ),
        (
            [
                "--initial-cluster=a=http://1.1.1.1:1,b=http://1.1.1.1:1",
                "--name=a",
                "--initial-advertise-peer-urls=http://1.1.1.1:1",
            ],
            wording(
                "flags.members_share_url",
                "--initial-cluster",
                url="http://1.1.1.1:1",
                first="a",
                second="b",
            ),
        ),
        (
            ["--initial-cluster=other=http://localhost:2380", "--name=a"],
            wording(
                "flags.name_not_in_initial_cluster",
                "--initial-cluster",
                "--name",
                name="a",
                names="other",
            ),
        ),
        (
            ["--initial-cluster=default=example.com:1"],
            wording(
                "flags.invalid_setting",
                text="default=example.com:1",
                setting="--initial-cluster",
                reason="URL scheme must be http, https, unix, or unixs: example.com:1",
            ),
        ),
        (
            ["--initial-cluster=default=http://10.0.0.1:2380"],
            wording(
                "flags.peer_urls_differ",
                "--initial-cluster",
                "--initial-advertise-peer-urls",
                name="default",
                listed="http://10.0.0.1:2380",
                advertised="http://localhost:2380",
            ),
        ),
        (
            [
                "--listen-peer-urls=unix:///run/peer.sock",
                "--initial-cluster=default=http://localhost:2380,b=http://1.1.1.1:1",
            ],
            wording("flags.peer_unix_socket", flag="listen-peer-urls", url="unix:///run/peer.sock"),
        ),
        (
            ["--initial-cluster=default=http://localhost:2380,b=unix:///run/peer.sock"],
            wording("flags.peer_unix_socket", flag="initial-cluster", url="unix:///run/peer.sock"),
        ),
        (
            ["--initial-cluster-state=existing", "--data-dir=/no/such/dir"],
            wording(
                "flags.existing_without_data",
                "--initial-cluster-state=existing",
                "kvshim add-node",
                "etcdctl member add",
                "--initial-cluster",
                data_dir="/no/such/dir",
            ),
        ),
        (["--wal-bytes-max=1"], wording("flags.wal_bytes_too_small", "--wal-bytes-max")),
        (["--max-request-bytes=0"], wording("flags.request_bytes_zero", "--max-request-bytes")),
        (["--max-txn-ops=0"], wording("flags.txn_ops_zero", "--max-txn-ops")),
    ],
)
def test_contradictory_settings_are_one_sentence_and_exit_code_1(argv, sentence):
    error = refusal(argv)
    assert error.finding == sentence
    assert error.exit_code == 1


def test_trusted_ca_alone_demands_client_certificates_as_in_etcd():
    tls = config_of([*HTTPS, *CERTS, "--trusted-ca-file=/ca"]).client_tls
    assert tls.demands_client_cert
    assert not tls.client_cert_auth


OWN = ["--listen-client-urls=https://0.0.0.0:1", "--advertise-client-urls=https://10.0.0.1:1",
       "--client-tls"]  # fmt: skip


def test_client_tls_serves_https_and_demands_client_certificates():
    tls = config_of(OWN).client_tls
    assert tls.available
    assert tls.uses_cluster_ca
    assert tls.client_cert_auth, "users are known by certificate"
    assert config_of(OWN[:2], {"KVSHIM_CLIENT_TLS": "true"}).client_tls == tls
    assert config_of([*OWN, "--client-cert-auth"]).client_tls == tls


@pytest.mark.parametrize(
    ("more", "sentence"),
    [
        (CERTS, wording("tls_flags.client_tls_with_other_certificates", flag="cert-file")),
        (
            ["--trusted-ca-file=/ca"],
            wording("tls_flags.client_tls_with_other_certificates", flag="trusted-ca-file"),
        ),
        (["--auto-tls"], wording("tls_flags.client_tls_with_other_certificates", flag="auto-tls")),
        (
            ["--transport=grpcio"],
            wording("tls_flags.client_tls_with_grpcio", "--client-tls", "--transport=http2"),
        ),
        (
            ["--listen-client-urls=https://0.0.0.0:1,http://10.0.0.1:2"],
            wording("tls_flags.client_tls_beside_plain_url", url="http://10.0.0.1:2…"),
        ),
        (
            ["--listen-client-http-urls=http://0.0.0.0:3"],
            wording("tls_flags.client_tls_beside_plain_url", url="http://0.0.0.0:3"),
        ),
    ],
)
def test_client_tls_refuses_contradictory_settings(more, sentence):
    assert says(str(refusal([*OWN, *more])), sentence)


@pytest.mark.parametrize(
    "flag",
    ["client-connections", "client-streams", "pending-logins", "buffer-bytes", "watch-bytes"],
)
def test_a_limit_of_zero_is_refused(flag):
    assert says(refusal([f"--max-{flag}=0"]), wording("flags.limit_too_small", flag=f"max-{flag}"))


def test_plain_client_address_beside_certificates_is_a_warning():
    argv = [
        "--listen-client-urls=http://127.0.0.1:1,https://127.0.0.1:2",
        "--advertise-client-urls=https://127.0.0.1:2",
        *CERTS,
    ]
    [notice] = notices_of(argv)
    assert notice.kind is NoticeKind.ADVICE
    assert says(notice.reason, wording("tls_flags.url_without_tls", url="http://127.0.0.1:1"))


@pytest.mark.parametrize("host", ["0.0.0.0", "10.0.0.1", "[::]", "[2001:db8::1]"])
def test_plain_client_address_open_to_other_machines_is_a_warning(host):
    argv = ["--advertise-client-urls=http://10.0.0.1:2379"]
    [notice] = notices_of([*argv, f"--listen-client-urls=http://{host}:2379,http://127.0.0.1:1"])
    assert notice.kind is NoticeKind.ADVICE
    assert notice.reason.startswith(
        wording("tls_flags.open_without_encryption", url=f"http://{host}:2379")
    )
    assert not notices_of([*argv, "--listen-client-urls=http://[::1]:1,unix:///run/kv.sock"])


def test_given_certificates_win_over_auto_tls():
    outcome = loaded([*HTTPS, *CERTS, "--auto-tls"])
    assert not outcome.config.client_tls.auto_tls
    [notice] = outcome.notices
    assert notice.name == "--auto-tls"


def test_auto_tls_serves_https():
    tls = config_of([*HTTPS, "--auto-tls", "--tls-max-version=TLS1.3"]).client_tls
    assert tls.available
    assert tls.max_version is TlsVersion.TLS13


def test_initial_cluster_may_name_hosts_that_resolve_to_the_same():
    argv = ["--initial-cluster=default=http://127.0.0.1:2380"]
    assert config_of(argv).initial_cluster[0][0] == "default"
    argv = ["--initial-cluster=a=http://a.example:2380", "--name=a",
            "--initial-advertise-peer-urls=http://10.0.0.1:2380"]  # fmt: skip
    assert config_of(argv).name == "a"


def test_initial_cluster_is_not_checked_once_there_is_data(tmp_path):
    (tmp_path / "kv-1.db").touch()
    argv = [f"--data-dir={tmp_path}", "--initial-cluster=other=http://10.0.0.1:2380",
            "--initial-cluster-state=existing"]  # fmt: skip
    assert config_of(argv).data_dir == tmp_path


def test_initial_cluster_names_all_members():
    argv = [
        "--initial-cluster=a=http://1.1.1.1:1,b=http://2.2.2.2:2",
        "--name=a",
        "--initial-advertise-peer-urls=http://1.1.1.1:1",
    ]
    assert [name for name, _ in config_of(argv).initial_cluster] == ["a", "b"]


def test_initial_cluster_ignores_white_space_between_members():
    """Otherwise the member that is named second would not find itself."""
    told = "--initial-cluster=a=http://1.1.1.1:1, b=http://2.2.2.2:2 ,\tc = http://3.3.3.3:3, "
    clusters = [
        config_of([told, f"--name={name}", f"--initial-advertise-peer-urls=http://{address}"])
        for name, address in (("a", "1.1.1.1:1"), ("b", "2.2.2.2:2"), ("c", "3.3.3.3:3"))
    ]
    assert [name for name, _ in clusters[0].initial_cluster] == ["a", "b", "c"]
    assert len({config.initial_cluster for config in clusters}) == 1


def test_list_flags_ignore_white_space_between_items():
    config = config_of(["--peer-cert-allowed-cn=a, b", "--log-outputs=stderr, stdout"])
    assert config.peer_tls.allowed_cns == ("a", "b")
    assert config.log.outputs == ("stderr", "stdout")
    assert config_of(["--auth-token=jwt, sign-method=EdDSA"]).auth.signed is not None


def test_grpc_keepalive_of_0_is_grpcs_default_as_in_etcd():
    for argv in (["--grpc-keepalive-timeout=0"], ["--grpc-keepalive-interval=0s"]):
        config = config_of(argv)
        assert (config.grpc_keepalive_interval_s, config.grpc_keepalive_timeout_s) == (7200, 20)
    config = config_of(["--grpc-keepalive-interval=5s", "--grpc-keepalive-timeout=0"])
    assert config.grpc_keepalive_interval_s == 7200


def test_max_concurrent_streams_of_0_is_no_limit_as_in_etcd():
    assert config_of(["--max-concurrent-streams=0"]).max_concurrent_streams == 2**32 - 1


def test_client_address_may_be_a_unix_socket():
    argv = [
        "--listen-client-urls=unix:///run/kv.sock",
        "--advertise-client-urls=unix:///run/kv.sock",
    ]
    [url] = config_of(argv).listen_client_urls
    assert url.is_unix
    assert url.address == "/run/kv.sock"


@pytest.mark.parametrize(
    ("argv", "flags"),
    [
        (["--backup-to=/b"], RetentionFlags(None, None)),
        (["--backup-to=/b", "--backup-keep=168h"], RetentionFlags(168 * 3_600_000, None)),
        (["--backup-keep=2s", "--backup-keep-daily=0"], RetentionFlags(2000, 0)),
        (["--backup-keep=0", "--backup-keep-daily=-1h"], RetentionFlags(None, None)),
    ],
)
def test_only_explicit_and_valid_retention_flags_are_published(argv, flags):
    assert config_of(argv).backup_retention == flags


@pytest.mark.parametrize(
    ("argv", "flag", "library"),
    [
        (["--backup-to=s3://bucket"], "backup-to", "obstore"),
        (["--backup-to=/b", "--backup-key-file=/k"], "backup-key-file", "pyrage"),
    ],
)
def test_backups_without_their_library_are_refused(argv, flag, library, monkeypatch):
    monkeypatch.delitem(sys.modules, library, raising=False)
    assert config_of(argv).backup is not None
    assert library not in sys.modules
    monkeypatch.setitem(sys.modules, library, None)  # as if it were not installed
    assert says(refusal(argv), wording("flags.backup_library_missing", flag=flag, library=library))
    assert config_of(["--backup-to=/b"]).backup is not None


def test_backup_flags_without_backup_to_are_a_warning():
    (notice,) = notices_of(["--backup-keep=24h"])
    assert (notice.kind, notice.name) == (NoticeKind.ADVICE, "--backup-keep")
    assert says(notice.reason, wording("flags.backup_flag_without_destination", "--backup-to"))


def test_node_without_data_or_backups_is_told_how_to_begin_again():
    guard = "--initial-cluster-state=existing"
    mount, find, *steps = refusal([guard, "--data-dir=/no/such/dir"]).steps
    assert mount == MOUNT_DISK
    assert not find.loses
    assert steps == start_empty(steps[0].machine)
    (at,) = (at for at, step in enumerate(steps) if step.loses)
    assert guard in steps[at + 1].text
    assert not any("stop" in step.text for step in steps[at:])


def test_node_without_data_is_stopped_before_its_restore(tmp_path):
    flags = ["--initial-cluster-state=existing", "--data-dir=/no/such/dir"]
    mount, stop, restore = refusal([*flags, f"--backup-to={tmp_path}"]).steps
    assert mount == MOUNT_DISK
    assert stop.text == restore.machine.stop().text
