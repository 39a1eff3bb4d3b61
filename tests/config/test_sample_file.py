"""A node starts with the sample config file in etcd's repository."""

from pathlib import Path

import pytest

from kvshim.config.settings import NoticeKind
from tests.config.helpers import loaded
from tests.support.messages import wording

EMPTY = """
data-dir: wal-dir: cors: discovery: discovery-proxy: discovery-srv: initial-cluster:
client-transport-security: peer-transport-security:
""".replace(" ", "\n")

# The sample's keys with a value, as written there.
GIVEN = """
name: 'default'
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-wals: 5
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery-fallback: 'proxy'
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "1"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
"""

# Keys of older samples, from when etcd could be a proxy.
OF_OLD = """
proxy: {off}
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
"""


@pytest.mark.parametrize("more", ["", OF_OLD.format(off="'off'"), OF_OLD.format(off="off")])
def test_sample_config_file_of_etcd_starts_a_node(tmp_path: Path, more: str) -> None:
    path = tmp_path / "etcd.conf.yml"
    path.write_text(GIVEN + EMPTY + more, encoding="utf-8")
    found = loaded([f"--config-file={path}"])
    assert not found.config.strict_reconfig_check
    assert found.config.auto_compaction is not None
    assert {notice.kind for notice in found.notices} == {NoticeKind.NO_EFFECT}
    assert [n.reason for n in found.notices if n.name == "--discovery-fallback"] == [
        wording("flags.discovery_without_effect")
    ]
