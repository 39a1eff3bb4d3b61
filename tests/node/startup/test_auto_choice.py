"""What an empty node with `--initial-cluster-state=auto` makes of its peers' answers."""

from itertools import takewhile

import pytest

from kvshim.cluster.joining.auto_admission import is_auto_id, new_auto_id
from kvshim.config.errors import ConfigError
from kvshim.config.loading import load
from kvshim.node.startup.auto_advice import may_not_found, no_leader
from kvshim.node.startup.auto_choice import PeerAnswers
from kvshim.node.startup.initial_members import Founder, InitialMembers, founding_verdict
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, Member, Members
from tests.support.findings import as_shown
from tests.support.messages import pattern, says, wording

A, B, C, D = (Founder(name, n, (f"http://{name}:2380",)) for n, name in enumerate("abcd", 1))
INITIAL = InitialMembers(0xF1, A, [B, C])
DISK = 77
FOUNDERS = {1: DISK, 2: 20, 3: 30}
SILENT = "no answer"


def empty(peer, cluster_id=0xF1, objection=""):
    disk = 10 * peer.member_id
    info = ClusterInfo(founding=True, member_id=peer.member_id, incarnation=disk)
    info.cluster_id, info.objection = cluster_id, objection
    return info


def running(peer, listed=(A, B, C), cluster_id=0xF1, unnamed=None, **fields):
    members = Members(
        members=[
            Member(id=m.member_id, name="" if m is unnamed else m.name, peer_urls=m.urls)
            for m in listed
        ]
    )
    return ClusterInfo(cluster_id=cluster_id, member_id=peer.member_id, members=members, **fields)


def answers(b, c):
    return PeerAnswers(INITIAL, {B: b, C: c})


def test_auto_founds_when_every_peer_is_empty():
    assert answers(empty(B), empty(C)).new_founders(DISK) == FOUNDERS


def test_auto_joins_the_listed_leader_whatever_its_cluster_id():
    restored = running(C, [C], cluster_id=0xF2, leader_id=3)
    assert list(answers(running(B, leader_id=0), restored).leaders) == [C]


ADDED = Founder("a", 9, A.urls)


@pytest.mark.parametrize(
    ("b", "c", "cause"),
    [
        (empty(B), SILENT, wording("auto.needs_all")),
        (empty(B), empty(C, objection="backups"), wording("auto.needs_all")),
        (empty(B), empty(C, cluster_id=0xF2), wording("bootstrap.other_initial_cluster")),
        (empty(B), empty(B), wording("bootstrap.other_member_at_address")),
        (empty(B), running(D, [D], leader_id=4), wording("auto.stale_name")),
        (empty(B), running(C, leader_id=0), wording("auto.no_leader")),
        (empty(B), running(C, [C, D], leader_id=4), wording("auto.list_leader")),
        (
            empty(B),
            running(C, [C, ADDED], unnamed=ADDED, leader_id=0),
            wording("auto.added_by_hand"),
        ),
        (running(B, leader_id=2), running(C, [C], 0xF2, leader_id=3), wording("auto.two_leaders")),
    ],
)
def test_auto_waits_and_says_why(b, c, cause, tmp_path):
    peers = answers(b, c)
    assert len(peers.leaders) != 1
    assert peers.new_founders(DISK) is peers.recorded_founders(DISK) is None
    assert says(no_leader(peers, load([f"--data-dir={tmp_path}"], {}).config), cause)


@pytest.fixture
def pod_config(monkeypatch, tmp_path):
    def make(name="db-0", state="auto"):
        environ = {
            "KVSHIM_POD": f"shop/{name}",
            "KVSHIM_BACKUP_TO": f"{tmp_path}/backups",
            "ETCD_NAME": name,
            "ETCD_DATA_DIR": f"{tmp_path}/data",
            "ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"http://{name}:2380",
            "ETCD_INITIAL_CLUSTER": "db-0=http://db-0:2380",
            "ETCD_INITIAL_CLUSTER_STATE": state,
        }
        for variable, value in environ.items():
            monkeypatch.setenv(variable, value)
        return load([], environ).config

    return make


@pytest.mark.parametrize(
    ("state", "harmless"),
    [("auto-join", wording("auto.raise_replicas")), ("auto", wording("auto.own_destination"))],
)
def test_empty_pod_advises_what_loses_nothing_before_a_restore(pod_config, state, harmless):
    steps = may_not_found("", pod_config(state=state)).steps
    assert any(says(step.text, harmless) for step in takewhile(lambda s: not s.loses, steps))


def test_pod_is_not_told_to_use_a_state_that_the_chart_lacks(pod_config):
    peers = answers(empty(B), running(C, [C, ADDED], unnamed=ADDED, leader_id=0))
    assert not says(no_leader(peers, pod_config()), wording("auto.added_by_hand"))


def test_pod_that_kubectl_scale_has_added_names_the_charts_value(pod_config):
    with pytest.raises(ConfigError, match=pattern(wording("auto.unlisted_pod"))), as_shown():
        pod_config("db-1")


def test_recorded_founder_finishes_only_on_its_own_disk_that_never_ran():
    record = running(B, unnamed=A, founders=FOUNDERS)
    assert answers(record, SILENT).recorded_founders(DISK) == FOUNDERS
    assert answers(record, SILENT).recorded_founders(DISK + 1) is None
    assert answers(record, running(C)).recorded_founders(DISK) is None
    assert answers(record, running(C, [B, C])).recorded_founders(DISK) is None


def test_new_founds_over_a_peers_backups_but_never_with_auto_join():
    assert not founding_verdict(empty(B, objection="backups"), INITIAL, B).objection
    assert founding_verdict(empty(B, 0, "never"), INITIAL, B).objection == "never"


def test_auto_id_is_told_from_others():
    assert is_auto_id(member_id := new_auto_id())
    assert not any(is_auto_id(member_id ^ 1 << bit) for bit in range(64))


@pytest.mark.parametrize("state", ["auto", "auto-join"])
@pytest.mark.parametrize(
    ("flag", "cause"),
    [
        ("--datastore-endpoint=postgres://localhost/kv", wording("auto.front_end")),
        ("--name=a", wording("auto.needs_peer_flags")),
    ],
)
def test_auto_is_refused_on_front_ends_and_without_peer_flags(state, flag, cause, tmp_path):
    with pytest.raises(ConfigError, match=pattern(cause)):
        load([f"--data-dir={tmp_path}", f"--initial-cluster-state={state}", flag], {})
