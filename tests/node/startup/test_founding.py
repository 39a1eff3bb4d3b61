"""First members ask all others before they begin. All run in one process, on loopback."""

import asyncio
import shutil
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.node.startup.forming import Formation
from kvshim.node.startup.initial_members import Founder, InitialMembers, Verdict, evaluate_answer
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, Member, Members
from kvshim.store.backend.member_file import read_member
from tests.node.startup.starting import begin
from tests.support.authority import Authority
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.ci

SECONDS_MAX = 30.0
A, B, C = (Founder(name, number, (f"http://{name}:2380",)) for number, name in enumerate("abc", 1))
FIRST = InitialMembers(0xF1, A, [B, C])
INCARNATION = 77


def running(*members: Member, cluster_id: int = 0xF1, **fields: object) -> ClusterInfo:
    return ClusterInfo(
        cluster_id=cluster_id, members=Members(members=members), member_id=B.member_id, **fields
    )


def entry(founder: Founder, name: str = "", member_id: int | None = None) -> Member:
    return Member(id=member_id or founder.member_id, name=name, peer_urls=founder.urls)


ALL = [entry(founder) for founder in (A, B, C)]


@pytest.mark.parametrize(
    ("info", "expected"),
    [
        (
            ClusterInfo(cluster_id=0xF1, member_id=2, founding=True, incarnation=5),
            Verdict(waits=True, incarnation=5),
        ),
        (
            ClusterInfo(cluster_id=0xF2, member_id=2, founding=True),
            wording("bootstrap.other_initial_cluster"),
        ),
        (
            ClusterInfo(cluster_id=0xF1, member_id=3, founding=True),
            wording("bootstrap.other_member_at_address", member_id=3),
        ),
        (running(*ALL, founders={1: INCARNATION, 2: 5}), Verdict(founders={1: INCARNATION, 2: 5})),
        (running(*ALL), Verdict()),
        # The old cluster is replaced in place, member by member.
        (
            running(entry(A, "a", 8), entry(B, "b", 9), cluster_id=0xF9),
            wording("bootstrap.runs_in_old_cluster", name="a", id=8),
        ),
    ],
)
def test_founding_answer_lets_a_member_begin_or_wait(info: ClusterInfo, expected: Verdict | str):
    heard = evaluate_answer(info, FIRST, B, INCARNATION, Path("/data"))
    if isinstance(expected, str):
        assert says(heard.objection, expected)
    else:
        assert heard == expected


@pytest.mark.parametrize(
    ("info", "sentence"),
    [
        # Another disk had this id when the cluster began, or later.
        (
            running(*ALL, founders={1: 78}),
            wording("bootstrap.already_bootstrapped", member_id=1, data_dir="/data"),
        ),
        (
            running(entry(A, "a"), *ALL[1:]),
            wording(
                "bootstrap.already_bootstrapped",
                "etcdctl member add",
                "--peer-urls",
                member_id=1,
                name="a",
            ),
        ),
        (
            running(entry(A, "a"), founders={1: INCARNATION}),
            wording("bootstrap.already_bootstrapped"),
        ),
        # Removed, and perhaps added again; a cluster of others, such as one that was recovered.
        (
            running(*ALL[1:]),
            wording(
                "bootstrap.not_a_member",
                runs=wording("bootstrap.cluster_runs", other="b (2)", cluster_id="f1"),
                name="a",
                urls="http://a:2380",
            ),
        ),
        (running(*ALL[1:], entry(A, member_id=9)), wording("bootstrap.added_as_new_member", id=9)),
        (
            running(entry(B, "b"), cluster_id=0xF9),
            wording(
                "bootstrap.not_a_member",
                runs=wording("bootstrap.cluster_runs", cluster_id="f9"),
                name="a",
                urls="http://a:2380",
            ),
        ),
        (
            running(*ALL[1:], entry(A, "a", 9)),
            wording("bootstrap.already_bootstrapped", member_id=9, data_dir="/data…"),
        ),
        (
            running(*ALL, cluster_id=0xF9),
            wording("bootstrap.cluster_began_differently", "--initial-cluster"),
        ),
    ],
)
def test_founding_answer_forbids_a_member_to_begin(info: ClusterInfo, sentence: str):
    with pytest.raises(StartupError) as refused:
        evaluate_answer(info, FIRST, B, INCARNATION, Path("/data"))
    assert says(str(refused.value), sentence)


class Trio:
    """Three first members, each started by its own call."""

    def __init__(self, directory: Path, scheme: str = "http", *flags: str) -> None:
        self.directory = directory
        self.urls = {
            name: f"{scheme}://127.0.0.1:{port}"
            for name, port in zip("abc", free_ports(3), strict=True)
        }
        self.flags = flags

    async def begin(self, name: str) -> Formation:
        client, metrics = free_ports(2)
        cluster = ",".join(f"{member}={url}" for member, url in self.urls.items())
        own = self.urls[name]
        async with asyncio.timeout(SECONDS_MAX):
            return await begin(
                self.directory / name,
                f"--name={name}",
                f"--initial-cluster={cluster}",
                f"--initial-advertise-peer-urls={own}",
                f"--listen-peer-urls={own}",
                f"--listen-client-urls=http://127.0.0.1:{client}",
                f"--advertise-client-urls=http://127.0.0.1:{client}",
                f"--listen-metrics-urls=http://127.0.0.1:{metrics}",
                *self.flags,
            )


async def test_founders_begin_together_and_note_each_other(tmp_path: Path) -> None:
    trio = Trio(tmp_path)
    a, b, c = await asyncio.gather(*map(trio.begin, "abc"))
    assert a.cluster_id == b.cluster_id == c.cluster_id
    notes = [read_member(tmp_path / name) for name in "abc"]
    founders = [note.founders for note in notes if note is not None]
    assert founders[0] == founders[1] == founders[2]
    assert founders[0].keys() == {a.member_id, b.member_id, c.member_id}


@pytest.mark.long
async def test_founders_wait_while_one_is_missing(tmp_path: Path) -> None:
    trio = Trio(tmp_path)
    early = [asyncio.create_task(trio.begin(name)) for name in "ab"]
    done, _ = await asyncio.wait(early, timeout=3.0)
    assert not done
    c = await trio.begin("c")
    assert {(await each).cluster_id for each in early} == {c.cluster_id}


async def incarnation_of(directory: Path) -> int:
    """The incarnation that the member notes before it answers."""
    return await async_wait_until(lambda: (note := read_member(directory)) and note.incarnation)


async def test_founder_that_crashes_while_it_waits_stays_the_same(tmp_path: Path) -> None:
    trio = Trio(tmp_path)
    numbers = []
    for wiped in (False, False, True):
        if wiped:
            shutil.rmtree(tmp_path / "a")
        waiting = asyncio.create_task(trio.begin("a"))
        numbers.append(await incarnation_of(tmp_path / "a"))
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
    assert numbers[0] == numbers[1] != numbers[2]


@pytest.mark.parametrize("kind", ["auto", "ca"])
async def test_founders_ask_each_other_over_tls(tmp_path: Path, kind: str) -> None:
    flags = ["--peer-auto-tls"]
    if kind == "ca":
        authority = Authority(tmp_path)
        own = authority.issue("member")
        flags = [
            f"--peer-cert-file={own.cert_file}",
            f"--peer-key-file={own.key_file}",
            f"--peer-trusted-ca-file={authority.ca_file}",
            "--peer-client-cert-auth",
        ]
    trio = Trio(tmp_path, "https", *flags)
    formed = await asyncio.gather(*map(trio.begin, "abc"))
    assert len({each.cluster_id for each in formed}) == 1
