"""kubeadm's manifest works after changing only the program's name."""

from pathlib import Path

import pytest

from kvshim.config.settings import NoticeKind
from tests.config.helpers import loaded
from tests.config.kubeadm_flags import OLDER, V1_37


def test_kubeadm_1_37_manifest_is_understood():
    config = loaded(V1_37).config
    assert config.name == "cp1"
    assert config.data_dir == Path("/var/lib/etcd")
    assert [str(url) for url in config.listen_client_urls] == [
        "https://10.0.0.1:2379",
        "https://127.0.0.1:2379",
    ]
    assert [str(url) for url in config.advertise_client_urls] == ["https://10.0.0.1:2379"]
    assert [str(url) for url in config.listen_metrics_urls] == ["http://127.0.0.1:2381"]
    tls = config.client_tls
    assert tls.cert_file == Path("/etc/kubernetes/pki/etcd/server.crt")
    assert tls.key_file == Path("/etc/kubernetes/pki/etcd/server.key")
    assert tls.trusted_ca_file == Path("/etc/kubernetes/pki/etcd/ca.crt")
    assert tls.client_cert_auth
    assert config.watch_progress_notify_interval_s == 5
    assert config.snapshot_count == 10000
    assert "InitialCorruptCheck" in config.feature_gates


def test_kubeadm_manifest_gives_one_notice_for_each_flag_without_effect():
    notices = loaded(V1_37).notices
    assert {notice.kind for notice in notices} == {NoticeKind.NO_EFFECT}
    assert [notice.name for notice in notices] == [
        "--snapshot-count",
        "--feature-gates=InitialCorruptCheck",
    ]


def test_kubeadm_manifest_of_older_versions_means_the_same():
    older = [OLDER.get(argument, argument) for argument in V1_37]
    assert loaded(older).config == loaded(V1_37).config
    told = {notice.name for notice in loaded(older).notices}
    assert "--experimental-initial-corrupt-check" in told
    assert "--experimental-watch-progress-notify-interval" in told


def test_kubeadm_manifest_with_ipv6_is_understood():
    sixth = [
        argument.replace("10.0.0.1", "[fd00::1]").replace("127.0.0.1", "[::1]")
        for argument in V1_37
    ]
    assert [url.host for url in loaded(sixth).config.listen_client_urls] == ["::1", "fd00::1"]


def test_kubeadm_manifest_of_a_joining_node_names_the_other_members():
    joining = [argument for argument in V1_37 if not argument.startswith("--initial-cluster=")]
    joining += ["--initial-cluster=cp0=https://10.0.0.9:2380,cp1=https://10.0.0.1:2380",
                "--initial-cluster-state=existing"]  # fmt: skip
    assert [name for name, _ in loaded(joining).config.initial_cluster] == ["cp0", "cp1"]


@pytest.mark.parametrize("argument", V1_37)
def test_kubeadm_arguments_may_be_split_from_their_values(argument):
    name, _, value = argument.partition("=")
    if value == "true":
        return
    split = [*V1_37[: V1_37.index(argument)], name, value, *V1_37[V1_37.index(argument) + 1 :]]
    assert loaded(split).config == loaded(V1_37).config
