"""Cluster and MoveLeader on a cluster of one, with a learner that never starts."""

import itertools

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.serving.api.errors import ApiError, Code, refused

pytestmark = [pytest.mark.long, pytest.mark.ci]

FAILED = Code.FAILED_PRECONDITION
NOT_FOUND = ApiError(Code.NOT_FOUND, "etcdserver: member not found")
URL_EXISTS = ApiError(FAILED, "etcdserver: Peer URLs already exists")
BAD_URLS = ApiError(Code.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
NOT_STARTED = ApiError(
    Code.UNKNOWN, "etcdserver: re-configuration failed due to not enough started members"
)
NOT_LEARNER = ApiError(FAILED, "etcdserver: can only promote a learner member")
NOT_READY = ApiError(
    FAILED, "etcdserver: can only promote a learner member which is in sync with leader"
)
TOO_MANY_LEARNERS = ApiError(FAILED, "etcdserver: too many learner members in cluster")
BAD_TRANSFEREE = ApiError(FAILED, "etcdserver: bad leader transferee")

HERE, THERE, ELSEWHERE = (f"http://127.0.0.1:{port}" for port in (1, 2, 3))

_ports = itertools.count(10)


def call(client, name, **fields):
    """Cluster.Member<name>."""
    request = getattr(pb, f"Member{name}Request")(**fields)
    method, response = f"etcdserverpb.Cluster/Member{name}", getattr(pb, f"Member{name}Response")
    return client.call(method, request, response)


def move_leader(client, target):
    request = pb.MoveLeaderRequest(targetID=target)
    return client.call("etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse)


@pytest.fixture(scope="module")
def client(launch):
    """A client of a cluster of one. Each test leaves one member."""
    return launch()


@pytest.fixture
def learner(client):
    """A learner that was added and never starts.

    It has its own address: etcd gives one address the same id twice within a second.
    """
    address = f"http://127.0.0.1:{next(_ports)}"
    member = call(client, "Add", peerURLs=[address], isLearner=True).member
    yield member
    call(client, "Remove", ID=member.ID)


@pytest.mark.own_members
def test_added_learner_is_listed_as_unstarted(client):
    response = call(client, "Add", peerURLs=[HERE], isLearner=True)
    added = response.member
    assert added == pb.Member(ID=added.ID, peerURLs=[HERE], isLearner=True)
    assert response.header.revision == 0
    assert response.header.member_id == client.status().header.member_id
    assert added in response.members
    assert list(client.members().members) == list(response.members)
    assert len(response.members) == 2
    client.put(b"k", b"goes on")
    left = call(client, "Remove", ID=added.ID).members
    assert [member.ID for member in left] == [response.header.member_id]
    assert list(client.members().members) == list(left)


@pytest.mark.own_members
def test_members_are_listed_in_the_order_of_their_ids(launch):
    """Ids are hashes, so a new one is below the first member's only now and then."""
    client = launch()
    for _ in range(12):
        added = call(client, "Add", peerURLs=[f"http://127.0.0.1:{next(_ports)}"], isLearner=True)
        for members in (added.members, client.members().members):
            ids = [member.ID for member in members]
            assert ids == sorted(ids)
        call(client, "Remove", ID=added.member.ID)


def test_running_member_is_listed_with_name_and_addresses(launch):
    for _ in range(5):
        own = launch()
        (member,) = own.members().members
        assert member.name == "story"
        assert list(member.clientURLs) == [f"http://{own.target}"]


@pytest.mark.kvshim_only
@pytest.mark.own_members
def test_member_added_again_gets_another_id(client):
    ids = set()
    for _ in range(3):
        member = call(client, "Add", peerURLs=[HERE], isLearner=True).member
        ids.add(member.ID)
        call(client, "Remove", ID=member.ID)
        client.put(b"k", b"goes on")
    assert len(ids) == 3


@pytest.mark.own_members
def test_removed_member_is_not_found(client, learner):
    other = call(client, "Update", ID=learner.ID, peerURLs=[THERE]).members
    assert [list(m.peerURLs) for m in other if m.ID == learner.ID] == [[THERE]]
    for name, fields in (("Remove", {}), ("Update", {"peerURLs": [ELSEWHERE]}), ("Promote", {})):
        with refused(NOT_FOUND):
            call(client, name, ID=learner.ID + 1, **fields)


@pytest.mark.own_members
def test_unstarted_learner_cannot_be_promoted(client, learner):
    with refused(NOT_READY):
        call(client, "Promote", ID=learner.ID)
    assert any(m.ID == learner.ID and m.isLearner for m in client.members().members)


@pytest.mark.own_members
def test_second_learner_is_refused(client, learner):
    with refused(TOO_MANY_LEARNERS):
        call(client, "Add", peerURLs=[THERE], isLearner=True)


@pytest.mark.own_members
def test_max_learners_flag_sets_the_limit(launch):
    client = launch("--max-learners=2")
    for url in (HERE, THERE):
        assert call(client, "Add", peerURLs=[url], isLearner=True).member.isLearner
    with refused(TOO_MANY_LEARNERS):
        call(client, "Add", peerURLs=[ELSEWHERE], isLearner=True)


@pytest.mark.own_members
def test_peer_address_belongs_to_one_member(client, learner):
    (own,) = (m for m in client.members().members if m.ID != learner.ID)
    with refused(URL_EXISTS):
        call(client, "Add", peerURLs=list(own.peerURLs))
    with refused(URL_EXISTS):
        call(client, "Update", ID=learner.ID, peerURLs=list(own.peerURLs))


@pytest.mark.parametrize(
    "urls",
    [
        [],
        ["127.0.0.1:2380"],
        ["ftp://127.0.0.1:1"],
        ["http://127.0.0.1"],
        [HERE + "/path"],
        ["http://a b:1"],
        ["http://a\0b:1"],
        ["http://%61:1"],
    ],
)
def test_invalid_peer_addresses_are_refused(client, urls):
    with refused(BAD_URLS):
        call(client, "Add", peerURLs=urls)


@pytest.mark.parametrize(
    "url", ["http://a..b:1", f"http://{'a' * 300}:1", "http://:1", "http://x:0"]
)
@pytest.mark.own_members
def test_unreachable_learner_does_not_affect_the_cluster(client, url):
    added = call(client, "Add", peerURLs=[url], isLearner=True).member
    client.put(b"k", b"goes on")
    call(client, "Update", ID=added.ID, peerURLs=[THERE])
    call(client, "Remove", ID=added.ID)


@pytest.mark.kvshim_only
def test_unix_sockets_are_refused_as_peer_addresses(client):
    with refused(BAD_URLS):
        call(client, "Add", peerURLs=["unix://peer.sock"], isLearner=True)


@pytest.mark.own_members
def test_the_last_voter_cannot_be_removed(client):
    with refused(NOT_STARTED):
        call(client, "Remove", ID=client.status().header.member_id)


@pytest.mark.own_members
def test_voter_cannot_be_promoted(client):
    with refused(NOT_LEARNER):
        call(client, "Promote", ID=client.status().header.member_id)


@pytest.mark.own_members
def test_leadership_moves_to_voters_only(client, learner):
    for target in (0, learner.ID, learner.ID + 1):
        with refused(BAD_TRANSFEREE):
            move_leader(client, target)
    own = client.status().header.member_id
    assert not move_leader(client, own).HasField("header")
    assert client.status().leader == own


@pytest.mark.own_members
def test_peer_urls_keep_the_order_in_which_they_were_given(client, learner):
    urls = ["http://127.0.0.1:2", "http://127.0.0.1:1"]
    updated = call(client, "Update", ID=learner.ID, peerURLs=urls)
    (member,) = (m for m in updated.members if m.ID == learner.ID)
    assert list(member.peerURLs) == urls
