"""`kvshim status --endpoints`: the status that it derives from the answers of servers."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from kvshim.cli.status_text import headline
from kvshim.inspection.endpoint_status import ask_cluster
from kvshim.machine.facts.verdict import check_line
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.client.grpcio_endpoints import EndpointAnswer
from tests.support.messages import says, wording

HERE = "http://127.0.0.1:2379"
THERE = "http://127.0.0.1:22379"


def members(*urls: str) -> list[rpc_pb2.Member]:
    return [
        rpc_pb2.Member(ID=number, name=f"node-{number}", clientURLs=[url])
        for number, url in enumerate(urls, 1)
    ]


def answer(endpoint: str, member_id: int, known: Sequence[rpc_pb2.Member]) -> EndpointAnswer:
    header = rpc_pb2.ResponseHeader(cluster_id=7, member_id=member_id)
    status = rpc_pb2.StatusResponse(header=header, leader=1, raftIndex=9, raftTerm=2)
    return EndpointAnswer(endpoint, "", status, known, (), reads=True, writes=True)


class Answering:
    """Stands in for the connections."""

    def __init__(self, *answers: EndpointAnswer) -> None:
        self._answers = {each.endpoint: each for each in answers}

    def ask(self, endpoints: Sequence[str]) -> list[EndpointAnswer]:
        return [self._answers[endpoint] for endpoint in endpoints]


def test_status_endpoints_count_one_member_of_a_shared_address() -> None:
    known = members(HERE, HERE, HERE)
    connections = Answering(answer(HERE, 2, known))

    found = ask_cluster(connections, [HERE], whole_cluster=True)  # type: ignore[arg-type]

    assert [member.reached for member in found.view.members] == [None, True, None]
    assert found.view.quorum.failures_tolerated == 0
    texts = [cause.text for cause in found.health.causes]
    assert any(
        says(text, wording("status.shared_client_address", members="node-1, node-2, node-3"))
        for text in texts
    )


def test_status_endpoints_count_an_address_for_the_member_that_advertises_it() -> None:
    """A spare has such an address: another member serves its clients."""
    urls = ("http://10.0.0.1:2379", "http://10.0.0.2:2379")
    known = members(*urls)
    known[1].isLearner = True
    connections = Answering(answer(urls[0], 1, known), answer(urls[1], 1, known))

    found = ask_cluster(connections, urls, whole_cluster=False)  # type: ignore[arg-type]

    assert [member.reached for member in found.view.members] == [True, True]


def test_status_cluster_does_not_advise_the_option_that_was_given() -> None:
    connections = Answering(answer(HERE, 2, members(HERE, HERE, HERE)))
    for is_given in (False, True):
        found = ask_cluster(connections, [HERE], whole_cluster=is_given)  # type: ignore[arg-type]
        (cause,) = (each for each in found.health.causes if each.code == "not-asked")
        assert ("--cluster" in cause.advice) is not is_given


@pytest.mark.parametrize("code", ["not-storing", "node-waits", "endpoint-strange"])
def test_status_endpoints_count_only_voters_that_wrote(code: str) -> None:
    urls = [f"http://10.0.0.{number}:2379" for number in (1, 2, 3)]
    *good, bad = (answer(url, number, members(*urls)) for number, url in enumerate(urls, 1))
    if code == "endpoint-strange":
        bad.status.header.cluster_id = 8
    else:
        bad = replace(bad, reads=code != "node-waits", writes=False)

    found = ask_cluster(Answering(*good, bad), urls, whole_cluster=False)  # type: ignore[arg-type]

    assert found.view.quorum.failures_tolerated == 0
    assert found.health.causes[-1].code == code


def test_status_endpoints_leave_open_whether_two_voters_have_a_tie_breaker() -> None:
    known = members(HERE, THERE)
    connections = Answering(answer(HERE, 1, known), answer(THERE, 2, known))

    found = ask_cluster(connections, [HERE], whole_cluster=True)  # type: ignore[arg-type]

    assert found.health.healthy
    assert says(headline(found), wording("status.failures_tolerated", count=0, or_more="or more "))


def test_status_endpoints_list_the_members_although_a_learner_is_ahead_of_a_stale_voter() -> None:
    stale, learner = answer(HERE, 1, members(HERE, "http://127.0.0.1:1")), answer(THERE, 3, ())
    learner.status.raftIndex += 1
    connections = Answering(*(replace(a, reads=False, writes=False) for a in (stale, learner)))

    found = ask_cluster(connections, [HERE, THERE], whole_cluster=False)  # type: ignore[arg-type]

    assert found.view.quorum.voters == 2


@pytest.mark.parametrize(("whole_cluster", "severity"), [(False, "info"), (True, "warning")])
def test_shared_address_fails_the_check_only_of_the_whole_cluster(
    severity: str, *, whole_cluster: bool
) -> None:
    connections = Answering(answer(HERE, 2, members(HERE, HERE, HERE)))

    found = ask_cluster(connections, [HERE], whole_cluster=whole_cluster)  # type: ignore[arg-type]

    (cause,) = (each for each in found.health.causes if each.code == "shared-address")
    assert cause.severity == severity
    assert found.health.healthy is not whole_cluster
    assert says(check_line(found), wording("status.shared_client_address")) is whole_cluster
