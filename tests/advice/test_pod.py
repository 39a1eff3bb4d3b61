"""What a process concludes from the variables of the chart's pod, and what it advises there."""

import pytest

from kvshim.advice.detection import own_machine
from kvshim.advice.member_steps import MemberReplacement, any_voter
from kvshim.advice.pod import ChartPod
from kvshim.advice.pod_steps import continue_from, raise_replicas
from kvshim.backup.destination.folder import ID_NAME, unmounted
from kvshim.base.advice import Needs, Step, printed
from kvshim.cluster.operator.diagnosis import certificate
from kvshim.config.loading import load
from tests.support.terminal import command_in, paste


@pytest.fixture
def here(monkeypatch, tmp_path):
    monkeypatch.setenv("KVSHIM_POD", "shop/my-db-0")
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path))
    monkeypatch.setenv("ETCD_INITIAL_CLUSTER", "my-db-0=http://a:1,my-db-1=http://b:1")
    return own_machine(tmp_path)


@pytest.mark.parametrize("text", ["db-0", "shop/db", "shop/--all-0", "shop/$(x)-0"])
def test_invalid_pod_variable_is_ignored_with_a_warning(text):
    assert ChartPod.of({"KVSHIM_POD": text}) is None
    assert [notice.name for notice in load([], {"KVSHIM_POD": text}).notices] == ["KVSHIM_POD"]


def test_variables_of_the_chart_and_of_services_cause_no_warning():
    links = "SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_CLIENT", "PORT", "PORT_2379_TCP_ADDR"
    environ = {f"{name}_{link}": "1" for name in ("KVSHIM", "ETCD_A") for link in links}
    environ |= {"KVSHIM_POD": "shop/db-0", "KVSHIM_STOP_1": "1", "ETCD_PORT": "1"}
    assert [notice.name for notice in load([], environ).notices] == ["ETCD_PORT"]


@pytest.mark.parametrize(
    ("listed", "is_copy"),
    [
        ("db-0=https://db-0.shop:2380,db-1=https://db-1.shop:2380", True),
        ("db-0=https://db-0.copy:2380,db-1=https://db-1.copy:2380", False),
        ("db-0=https://db-0.shop:2380", False),  # it has no peers to disturb
        ("db-1=https://db-1.copy:2380,db-2=https://db-2.copy:2380", False),  # too few replicas
    ],
)
def test_pod_is_a_copy_if_its_peers_list_it_at_another_address(listed, is_copy):
    environ = {"KVSHIM_POD": "copy/db-0", "ETCD_INITIAL_CLUSTER": listed}
    environ["ETCD_INITIAL_ADVERTISE_PEER_URLS"] = "https://db-0.copy:2380"
    assert ChartPod.of(environ).is_copy is is_copy


def test_stop_variable_stops_only_its_own_pod():
    pods = [ChartPod.of({"KVSHIM_POD": f"a/db-{n}", "KVSHIM_STOP_1": "1"}) for n in (0, 1, 11)]
    assert [pod.is_stopped for pod in pods] == [False, True, False]


@pytest.mark.parametrize(
    ("name", "target"), [("", "my-db-0"), ("my-db-2", "my-db-2"), ("a voter", "statefulset/my-db")]
)
def test_advised_command_runs_in_the_named_pod(here, name, target):
    (line,) = printed([Step("look", "kvshim du", here.other(name), needs=Needs.RUNNING_NODE)])
    assert command_in(line) == f"kubectl -n shop exec -it {target} -- kvshim du"


def test_advice_about_a_copy_or_a_stranger_deletes_no_volume(here, tmp_path):
    copy = own_machine(tmp_path / "copy")
    assert continue_from(copy) == []
    assert copy.move_data_aside().command == here.other("other-1").move_data_aside().command == ""


def test_new_cluster_starts_after_all_old_pods_stop_and_before_their_volumes_go(here):
    stop, start, delete, _ = continue_from(here, ["my-db-0", "my-db-2", "other-3"])
    assert (stop.command, start) == (here.pod.stop("my-db-1", "my-db-2"), here.start())
    assert "pvc data-my-db-1 data-my-db-2 --" in delete.command
    assert delete.loses
    assert delete.condition


def test_member_in_a_pod_is_replaced_by_deleting_its_volume(here):
    replacement = MemberReplacement(1, "my-db-0", here, any_voter(here))
    delete, start = replacement.steps([], has_own_ca=False)
    assert "pvc data-my-db-0 --" in delete.command
    assert delete.loses
    assert start == here.start()


def test_more_replicas_are_advised_only_if_the_last_pod_is_silent(here):
    assert raise_replicas(here.pod, {"my-db-0": True, "my-db-1": False, "my-db-2": True}) == []
    upgrade, scale = raise_replicas(here.pod, {"my-db-0": True, "my-db-4": False, "": False})
    assert "replicas=5" in upgrade.text
    assert scale.command == "kubectl -n shop scale statefulset/my-db --replicas=5"


def test_file_in_a_pod_is_removed_without_rm(here, tmp_path):
    (file := tmp_path / "it's a file").touch()
    inside = here.remove_file(str(file)).partition(" -- ")[2]
    assert inside.startswith("python3 ")
    paste(inside)
    assert not file.exists()


def test_node_with_auto_in_its_variables_is_not_added_by_hand(monkeypatch, tmp_path):
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path))
    assert continue_from(own_machine(tmp_path)) == []
    monkeypatch.setenv("ETCD_INITIAL_CLUSTER_STATE", "auto")
    here = own_machine(tmp_path)
    _aside, start = MemberReplacement(1, "a", here, any_voter(here)).steps([], has_own_ca=False)
    assert start == here.start_alone() == continue_from(here)[1] == here.start()


@pytest.mark.parametrize(("last", "replicas"), [(1, 3), (2, 3), (3, 5)])
def test_advised_number_of_replicas_is_one_that_the_chart_accepts(here, last, replicas):
    upgrade, _ = raise_replicas(here.pod, {"my-db-0": True, f"my-db-{last}": False})
    assert f"replicas={replicas}" in upgrade.text


def test_certificate_of_a_pod_is_renewed_through_the_chart(here):
    assert "docs/helm.md#renew-certificates" in certificate("my-db-0", 1, "", here).advice


def test_emptied_backup_folder_of_a_pod_is_marked_without_touch(here, tmp_path):
    inside = str(unmounted(tmp_path)).partition(here.pod.exec("my-db-0"))[2]
    assert inside.startswith(" python3 ")
    paste(inside)
    assert (tmp_path / ID_NAME).exists()
