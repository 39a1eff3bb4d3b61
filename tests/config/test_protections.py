"""Settings that ask for a protection which the node would not apply."""

import pytest

from kvshim.config.loading import load
from tests.support.messages import says, wording

FILES = "--cert-file=s.crt --key-file=s.key"
MUTUAL = f"{FILES} --trusted-ca-file=ca.crt --client-cert-auth"
PEER_FILES = "--peer-cert-file=p.crt --peer-key-file=p.key"


def clients(urls):
    return f"--listen-client-urls={urls} --advertise-client-urls=http://node:2379"


def dropped(flags="", **variables):
    return load(flags.split(), variables).config.dropped_protections


@pytest.mark.parametrize(
    ("flags", "url"),
    [
        (f"{MUTUAL} {clients('http://0.0.0.0:2379')}", "http://0.0.0.0:2379"),
        (
            f"{MUTUAL} {clients('https://0.0.0.0:2379,http://10.0.0.1:4001')}",
            "http://10.0.0.1:4001",
        ),
        ("--client-cert-auth", "http://127.0.0.1:2379"),
        ("--client-tls", "http://127.0.0.1:2379"),
        ("--auto-tls", "http://127.0.0.1:2379"),
        (FILES, "http://127.0.0.1:2379"),
    ],
)
def test_certificate_flags_beside_a_plain_client_port(flags, url):
    (finding,) = dropped(flags)
    assert says(finding, wording("protection.clients", url=url))


def test_certificate_flags_beside_a_plain_peer_port():
    (finding,) = dropped(f"{PEER_FILES} --listen-peer-urls=http://0.0.0.0:2380")
    assert says(finding, wording("protection.peers", url="http://0.0.0.0:2380"))


@pytest.mark.parametrize(
    ("name", "flag"),
    [
        ("KVSHIM_BACKUP_KEYFILE", "backup-key-file"),
        ("KVSHIM_BACKUP_KEY", "backup-key-file"),
        ("ETCD_BACKUP_KEY_FILE", "backup-key-file"),
        ("ETCD_CLIENT_TLS", "client-tls"),
        ("ETCD_CLIENT_CERT_AUHT", "client-cert-auth"),
        ("ETCD_PEER_TRUSTED_CAFILE", "peer-trusted-ca-file"),
    ],
)
def test_misspelt_variable(name, flag):
    (finding,) = dropped(**{name: "true"})
    assert says(finding, wording("protection.ignored", name=name, flag=flag))


@pytest.mark.parametrize(
    ("text", "flags", "variables", "name"),
    [
        ("name: a", "--client-tls", {}, "--client-tls"),
        ("name: a", "", {"KVSHIM_BACKUP_KEY_FILE": "k"}, "KVSHIM_BACKUP_KEY_FILE"),
        ("client-cert-auth: true", "", {}, "client-cert-auth"),
        ("client-transport-securty: {auto-tls: true}", "", {}, "client-transport-securty"),
        ("peer-transport-security: {autotls: true}", "", {}, "peer-transport-security.autotls"),
    ],
)
def test_setting_that_a_config_file_hides(tmp_path, text, flags, variables, name):
    (file := tmp_path / "etcd.yaml").write_text(text)
    (finding,) = dropped(f"--config-file={file} {flags}", **variables)
    assert says(finding, wording("protection.ignored", name=name))


def test_config_file_beside_the_units_variable_and_its_own_settings(tmp_path):
    (file := tmp_path / "etcd.yaml").write_text("backup-to: s3://bucket/path\nlog-levl: debug")
    variables = {"ETCD_DATA_DIR": "/var/lib/kvshim", "KVSHIM_BACKUP_TO": "s3://bucket/path"}
    flags = f"--config-file={file} --auto-tls=false"
    assert not dropped(flags, **variables, KVSHIM_BACKUP_UNENCRYPTED="true")


def test_root_password_counts_only_under_bitnamis_scripts():
    (finding,) = dropped(ETCD_ROOT_PASSWORD="hunter2", ALLOW_NONE_AUTHENTICATION="no")
    assert says(finding, wording("protection.password"))
    assert "hunter2" not in finding
    assert not dropped(ETCD_ROOT_PASSWORD="hunter2", ETCD_DAEMON_USER="etcd")


@pytest.mark.parametrize(
    "variables", [{}, *({"KVSHIM_BACKUP_UNENCRYPTED": no} for no in ("false", "no"))]
)
def test_bucket_without_a_key(variables):
    (finding,) = dropped("--backup-to=s3://bucket/path", **variables)
    assert says(finding, wording("protection.bucket", variable="KVSHIM_BACKUP_UNENCRYPTED"))


@pytest.mark.parametrize(
    ("flags", "variables"),
    [
        (clients("http://0.0.0.0:2379"), {}),
        (f"{MUTUAL} {clients('https://0.0.0.0:2379,http://127.0.0.1:4001')}", {}),
        (f"--client-tls {clients('https://0.0.0.0:2379,http://127.0.0.1:4001')}", {}),
        (f"{FILES} --listen-metrics-urls=https://0.0.0.0:2381", {}),
        (PEER_FILES, {}),
        ("--backup-to=/mnt/nas", {}),
        ("--backup-to=s3://bucket/path --backup-key-file=key", {"KVSHIM_BACKUP_KEYFILE": "key"}),
        ("--backup-to=s3://bucket/path", {"KVSHIM_BACKUP_UNENCRYPTED": "true"}),
        ("", {"ETCD_ROOT_PASSWORD": "", "ETCD_CLIENT_TLS": "false"}),
        (
            "",
            dict.fromkeys(("ETCD_CA_CERT_FILE", "ETCD_CLIENT_CERT", "ETCD_CERT", "ETCD_KEY"), "x"),
        ),
        ("", dict.fromkeys(("ETCD_ENDPOINTS", "ETCD_QUOTA_BYTES", "KVSHIM_BACKUP_KEEPS"), "x")),
    ],
)
def test_settings_that_drop_nothing(flags, variables):
    assert not dropped(flags, **variables)


def test_variable_that_allows_an_unencrypted_bucket_gets_no_warning():
    assert not load([], {"KVSHIM_BACKUP_UNENCRYPTED": "true"}).notices
