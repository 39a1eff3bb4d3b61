"""What scripts and people read: etcd's lines in the log, and names that hold any character."""

import re
import shutil

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import run
from tests.system.cluster.member import Member

CONNECTED = "established TCP streaming connection with remote peer"
REMOVED = "the member has been permanently removed from the cluster"
OTHER_MEMBER = "ignored streaming request; ID mismatch"
OTHER_CLUSTER = '"error":"cluster ID mismatch"'


def wait_for_line(member: Member, text: str) -> None:
    wait_until(lambda: text in member.log.read_text(), 40, lambda: f"no {text}: {member.tail()}")


@pytest.mark.nightly(part="clusters")
def test_restarted_node_logs_etcds_line_on_whether_it_is_still_a_member(form: FormCluster) -> None:
    cluster = form(3)
    a, b, c = cluster.members
    wait_for_line(c, "serving client traffic insecurely; this is strongly discouraged!")

    def restart_c(line: str) -> None:
        c.kill()
        c.log.unlink()
        cluster.restart(c)
        wait_for_line(c, line)

    restart_c(CONNECTED)
    assert not re.search(f"{REMOVED}|{OTHER_MEMBER}|{OTHER_CLUSTER}", c.log.read_text())

    # given that c was removed while it was down, it says so at this start and at the next
    c.kill()
    cluster.wait_leader()
    run("remove-node", "c", f"--data-dir={a.data_dir}")
    restart_c(REMOVED)
    restart_c(REMOVED)

    # given that a's address now belongs to another cluster
    a.kill()
    shutil.rmtree(a.data_dir)
    a.flags = ("--initial-cluster-token=another",)
    a.start(cluster.initial_cluster([a]))
    wait_for_line(b, OTHER_CLUSTER)
    wait_for_line(a, "rejected connection on peer endpoint")
    assert OTHER_MEMBER not in a.log.read_text()


def test_node_that_is_dialled_as_another_member_logs_etcds_line(form: FormCluster) -> None:
    cluster = form(2, "--strict-reconfig-check=false")
    a, b = cluster.members
    second_url = f"http://localhost:{b.peer_port}"
    request = pb.MemberAddRequest(peerURLs=[second_url], isLearner=True)
    with grpc.insecure_channel(a.target) as channel:
        channel.unary_unary("/etcdserverpb.Cluster/MemberAdd")(
            request.SerializeToString(), timeout=20
        )
    wait_for_line(b, OTHER_MEMBER)


def test_members_names_stay_text_in_status_and_the_console_log(form: FormCluster) -> None:
    names = {"b": "b\x1b[2J\u202e\nWrites: forged", "c": "rack 2; echo oops"}

    def rename(member: Member) -> None:
        member.name = names.get(member.name, member.name)

    a, b, c = form(3, "--log-format=console", prepare=rename).members
    c.kill()

    def status() -> str:
        return run("status", f"--data-dir={a.data_dir}", code=None).stdout

    wait_until(
        lambda: says(status(), wording("diagnosis.bring_back", members="rack 2…")), 40, status
    )
    removed = run("remove-node", names["b"] + "x", f"--data-dir={a.data_dir}", code=1).stderr
    for text in (status(), removed, b.log.read_text()):
        assert "forged" in text
        assert all(line.isprintable() for line in text.split("\n"))
        assert "\nWrites: forged" not in text
