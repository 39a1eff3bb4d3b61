"""`--config-file` replaces flags and environment, in etcd's YAML format."""

from pathlib import Path

import pytest

from kvshim.config import build
from kvshim.config.model import ClusterState, LogFormat
from kvshim.config.settings import NoticeKind
from tests.config.helpers import loaded, refusal
from tests.support.messages import says, wording


@pytest.fixture
def file(tmp_path):
    def write(text: str) -> list[str]:
        path = tmp_path / "etcd.conf.yml"
        path.write_text(text, encoding="utf-8")
        return [f"--config-file={path}"]

    return write


def test_config_file_of_etcd_is_obeyed(file):
    outcome = loaded(
        file(
            """
            name: infra0
            data-dir: /var/lib/etcd
            quota-backend-bytes: 8589934592
            heartbeat-interval: 200
            election-timeout: 2000
            listen-client-urls: https://10.0.0.1:2379,https://127.0.0.1:2379
            advertise-client-urls: https://10.0.0.1:2379
            listen-metrics-urls: http://127.0.0.1:2381
            initial-cluster: infra0=http://localhost:2380
            initial-cluster-state: new
            watch-progress-notify-interval: 5000000000
            auto-compaction-mode: periodic
            auto-compaction-retention: 1
            strict-reconfig-check:
            client-transport-security:
              cert-file: /p/server.crt
              key-file: /p/server.key
              client-cert-auth: true
              trusted-ca-file: /p/ca.crt
              allowed-cn: [root, kube-apiserver]
            socket-options:
              reuse-port: true
            cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
            log-format: console
            log-outputs: [stdout, /var/log/etcd.log]
            wal-bytes-max: 8388608
            """
        )
    )
    config, tls = outcome.config, outcome.config.client_tls
    assert outcome.notices == ()
    assert config.name == "infra0"
    assert config.data_dir == Path("/var/lib/etcd")
    assert config.quota_backend_bytes == 8589934592
    assert [url.host for url in config.listen_client_urls] == ["10.0.0.1", "127.0.0.1"]
    assert [url.port for url in config.listen_metrics_urls] == [2381]
    assert config.initial_cluster_state is ClusterState.NEW
    assert config.watch_progress_notify_interval_s == 5
    assert config.auto_compaction is not None
    assert config.auto_compaction.period_s == 3600
    assert (tls.cert_file, tls.client_cert_auth) == (Path("/p/server.crt"), True)
    assert tls.allowed_cns == ("root", "kube-apiserver")
    assert tls.cipher_suites == ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",)
    assert config.socket_reuse_port
    assert config.log.format is LogFormat.CONSOLE
    assert config.log.outputs == ("/var/log/etcd.log", "stdout")
    assert config.wal_bytes_max == 8388608


def test_wildcard_address_is_advertised_as_this_machines(file, monkeypatch):
    monkeypatch.setattr(build, "own_host", lambda: "10.1.2.3")
    listens = "listen-client-urls: http://0.0.0.0:12379\nlisten-peer-urls: http://0.0.0.0:12380\n"
    config = loaded(file(listens)).config
    assert [str(url) for url in config.advertise_client_urls] == ["http://10.1.2.3:12379"]
    assert [str(url) for url in config.initial_advertise_peer_urls] == ["http://10.1.2.3:12380"]
    assert config.initial_cluster == (("default", config.initial_advertise_peer_urls),)
    named = loaded(file(f"{listens}initial-cluster: default=http://localhost:2380\n")).config
    assert [str(url) for url in named.initial_advertise_peer_urls] == ["http://localhost:2380"]


def test_config_file_durations_may_have_units(file):
    outcome = loaded(file("watch-progress-notify-interval: 10m\n"))
    assert outcome.config.watch_progress_notify_interval_s == 600


def test_empty_config_file_means_defaults_and_is_a_warning(file):
    found = loaded(file(""))
    assert found.config.name == "default"
    [notice] = found.notices
    assert notice.reason.endswith(wording("config_file.empty", path="etcd.conf.yml"))


def test_config_file_replaces_flags_and_variables_with_a_warning(file):
    argv = [*file("name: from-file\n"), "--name=from-flag", "--max-txn-ops=1"]
    outcome = loaded(argv, {"ETCD_DATA_DIR": "/from-environment"})
    assert outcome.config.name == "from-file"
    assert outcome.config.max_txn_ops == 128
    assert outcome.config.data_dir == Path("from-file.kvshim")
    [notice] = outcome.notices
    assert notice.kind is NoticeKind.IGNORED_FOR_FILE
    assert notice.name == "--name, --max-txn-ops, ETCD_DATA_DIR"


def test_config_file_hides_a_conflict_between_flag_and_variable(file):
    outcome = loaded([*file("name: from-file\n"), "--name=a"], {"ETCD_NAME": "b"})
    assert outcome.config.name == "from-file"


def test_config_file_may_be_named_by_its_variable(file):
    [flag] = file("name: from-file\n")
    path = flag.partition("=")[2]
    outcome = loaded([], {"ETCD_CONFIG_FILE": path, "ETCD_FOO": "unseen"})
    assert outcome.config.name == "from-file"
    assert outcome.notices == ()


def test_config_file_flag_wins_over_its_variable(file):
    assert loaded(file("name: a\n"), {"ETCD_CONFIG_FILE": "/no/such/file"}).config.name == "a"


@pytest.mark.parametrize(
    ("text", "key", "hint"),
    [
        ("nmae: a", "nmae", wording("config_file.similar_key", guess="name")),
        (
            "client-transport-security: {cert-fil: /p}",
            "client-transport-security.cert-fil",
            wording(
                "config_file.similar_key_in_section",
                section="client-transport-security",
                guess="cert-file",
            ),
        ),
        (
            "peer-transport-securty: {cert-file: /p}",
            "peer-transport-securty",
            wording("config_file.similar_key", guess="peer-transport-security"),
        ),
        ("zzz: a", "zzz", wording("config_file.unknown_key")),
        (
            "cert-file: /a",
            "cert-file",
            wording("config_file.key_outside_section", section="client-transport-security"),
        ),
        (
            "peer-cert-file: /a",
            "peer-cert-file",
            wording("config_file.key_outside_section", section="peer-transport-security"),
        ),
        (
            "socket-reuse-port: true",
            "socket-reuse-port",
            wording("config_file.key_outside_section", section="socket-options"),
        ),
        (
            "client-transport-security: {certfile: /a}",
            "client-transport-security.certfile",
            wording(
                "config_file.similar_key_in_section",
                section="client-transport-security",
                guess="cert-file",
            ),
        ),
        (
            "client-transport-security: {zzz: /a}",
            "client-transport-security.zzz",
            wording("config_file.key_not_in_etcd"),
        ),
        ("version: true", "version", wording("config_file.key_is_only_a_flag")),
    ],
)
def test_config_file_key_that_etcd_ignores_is_a_warning(file, text, key, hint):
    [notice] = loaded(file(text)).notices
    assert notice.kind is NoticeKind.UNRECOGNIZED_KEY
    assert notice.name == key
    assert notice.reason == hint


def test_config_file_keys_of_peer_tls_are_obeyed(file):
    text = "peer-transport-security: {cert-file: /a, key-file: /b, client-cert-auth: true}"
    found = loaded(file(text))
    assert found.notices == ()
    assert (str(found.config.peer_tls.cert_file), found.config.peer_tls.client_cert_auth) == (
        "/a",
        True,
    )


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("- a\n- b", wording("config_file.not_a_mapping")),
        ("name: [a", wording("config_file.invalid_yaml")),
        (
            "heartbeat-interval: soon",
            wording("flags.invalid_setting", text="soon", setting="heartbeat-interval in …"),
        ),
        ("heartbeat-interval: -1", wording("value.out_of_range", low="0…")),
        ("name: {a: b}", wording("config_file.nested_value", key="name")),
        ("client-transport-security: /a", "client-transport-security in "),
        (
            "initial-cluster-state: old",
            wording("value.not_a_choice") + "new or existing or auto or auto-join",
        ),
        ("discovery-config: {token: x, endpoints: [http://a:1]}", wording("flags.refused")),
        ("discovery: http://a", wording("flags.refused", name="--discovery")),
        ("force-new-cluster: true", wording("flags.refused", name="--force-new-cluster")),
        (
            "auto-compaction-mode: ''",
            wording("flags.unknown_compaction_mode", "--auto-compaction-mode"),
        ),
    ],
)
def test_wrong_config_file_is_one_sentence(file, text, part):
    assert says(str(refusal(file(text))), part)


def test_missing_config_file_is_named():
    assert str(refusal(["--config-file=/no/such/file"])) == (
        wording("config_file.unreadable", path="/no/such/file", error="No such file or directory")
    )


def test_config_file_with_undecodable_bytes_is_refused(tmp_path):
    path = tmp_path / "binary"
    path.write_bytes(b"name: \xff\xfe")
    assert says(str(refusal([f"--config-file={path}"])), wording("config_file.bad_encoding"))


def test_config_file_with_listen_urls_alone_advertises_the_default(file):
    outcome = loaded(file("listen-client-urls: http://127.0.0.1:9999\n"))
    assert [str(url) for url in outcome.config.advertise_client_urls] == ["http://127.0.0.1:2379"]
