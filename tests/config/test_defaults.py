"""The defaults: a local node with etcd's limits."""

from pathlib import Path

import pytest

from kvshim.config.model import (
    NO_QUOTA,
    AutoCompaction,
    CompactionMode,
    LogFormat,
    LogLevel,
    MetricsLevel,
)
from kvshim.config.settings import NoticeKind, SettingWarning
from tests.config.helpers import config_of, loaded, refusal
from tests.support.messages import says, wording


def test_defaults_are_a_local_node_with_etcds_limits():
    outcome = loaded([])
    config = outcome.config
    assert outcome.notices == ()
    assert config.name == "default"
    assert config.data_dir == Path("default.kvshim")
    assert [str(url) for url in config.listen_client_urls] == ["http://127.0.0.1:2379"]
    assert [str(url) for url in config.advertise_client_urls] == ["http://127.0.0.1:2379"]
    assert config.listen_metrics_urls == ()
    assert config.quota_backend_bytes == 2 * 1024**3
    assert (config.max_request_bytes, config.max_txn_ops) == (1572864, 128)
    assert (config.heartbeat_ms, config.election_ms) == (100, 1000)
    assert config.auto_compaction is None
    assert config.watch_progress_notify_interval_s == 600
    assert config.warning_apply_duration_s == 0.1
    assert config.grpc_keepalive_min_time_s == 5
    assert config.log.format is LogFormat.JSON
    assert config.log.level is LogLevel.INFO
    assert config.log.outputs == ("stderr",)
    assert config.metrics is MetricsLevel.BASIC
    assert config.wal_bytes_max == 64 * 1024 * 1024
    assert not config.client_tls.available
    assert (config.cors, config.host_whitelist) == ((), ("*",))


def test_data_directory_defaults_to_the_members_name():
    assert config_of(["--name=infra0"]).data_dir == Path("infra0.kvshim")
    assert config_of(["--name=infra0", "--data-dir=/d"]).data_dir == Path("/d")


def test_initial_cluster_defaults_to_the_member_itself():
    config = config_of(["--name=a", "--initial-advertise-peer-urls=http://10.0.0.1:2380"])
    [(name, urls)] = config.initial_cluster
    assert (name, [str(url) for url in urls]) == ("a", ["http://10.0.0.1:2380"])


@pytest.mark.parametrize(
    ("text", "quota"), [("0", 2 * 1024**3), ("1000", 1000), ("-1", NO_QUOTA), ("-5", NO_QUOTA)]
)
def test_quota_of_0_is_the_default_and_below_0_is_none(text, quota):
    assert config_of([f"--quota-backend-bytes={text}"]).quota_backend_bytes == quota


@pytest.mark.parametrize(("text", "seconds"), [("-1s", 1), ("100ms", 1), ("30s", 30), ("1h", 300)])
def test_batch_interval_is_between_a_second_and_five_minutes(text, seconds):
    assert config_of([f"--backend-batch-interval={text}"]).batch_interval_s == seconds


PERIODIC, REVISION = CompactionMode.PERIODIC, CompactionMode.REVISION


@pytest.mark.parametrize(
    ("mode", "retention", "expected"),
    [
        ("periodic", "0", None),
        ("periodic", "", None),
        ("periodic", "0s", None),
        ("periodic", "5", AutoCompaction(PERIODIC, 5 * 3600.0, 0)),
        ("periodic", "90s", AutoCompaction(PERIODIC, 90.0, 0)),
        ("revision", "1000", AutoCompaction(REVISION, 0.0, 1000)),
        ("revision", "0", None),
    ],
)
def test_auto_compaction_retention_is_hours_a_duration_or_revisions(mode, retention, expected):
    argv = [f"--auto-compaction-mode={mode}", f"--auto-compaction-retention={retention}"]
    assert config_of(argv).auto_compaction == expected


@pytest.mark.parametrize(
    ("mode", "retention", "part"),
    [
        ("sometimes", "1", wording("flags.unknown_compaction_mode", "--auto-compaction-mode")),
        ("", "1", wording("flags.unknown_compaction_mode", "--auto-compaction-mode")),
        ("periodic", "soon", wording("value.not_a_duration")),
        ("periodic", "-1h", wording("flags.retention_negative")),
        ("revision", "5m", wording("flags.retention_not_revisions")),
    ],
)
def test_auto_compaction_refuses_wrong_settings(mode, retention, part):
    argv = [f"--auto-compaction-mode={mode}", f"--auto-compaction-retention={retention}"]
    assert says(str(refusal(argv)), part)


def test_watch_progress_interval_is_at_least_100_ms():
    outcome = loaded(["--watch-progress-notify-interval=1ms"])
    assert outcome.config.watch_progress_notify_interval_s == 0.1
    [notice] = outcome.notices
    assert notice.kind is NoticeKind.ADVICE


def test_unknown_metrics_level_is_basic_as_in_etcd():
    outcome = loaded(["--metrics=lots"])
    assert outcome.config.metrics is MetricsLevel.BASIC
    assert outcome.notices == (
        SettingWarning(
            NoticeKind.ADVICE,
            "--metrics",
            wording("flags.unknown_metrics_level", text="lots"),
        ),
    )
    assert config_of(["--metrics=extensive"]).metrics is MetricsLevel.EXTENSIVE


def test_host_whitelist_and_cors_are_sets():
    config = config_of(["--host-whitelist=b,a,b", "--cors=http://b:1,http://a:1"])
    assert config.host_whitelist == ("a", "b")
    assert config.cors == ("http://a:1", "http://b:1")
    empty = config_of(["--host-whitelist=", "--cors="])
    assert (empty.cors, empty.host_whitelist) == ((), ("*",))
