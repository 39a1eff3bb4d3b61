"""A cluster that a release formed by `kvshim join` opens whole, with its certificates.

Its directories hold private keys, so they are made here and not kept in the repository.
"""

from contextlib import closing
from pathlib import Path

import pytest

from tests.support.ports import free_ports
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory
from tests.support.waiting import wait_until
from tests.system.released.contents import (
    Client,
    assert_serves,
    enable_authentication,
    state_of,
    write_everything,
)
from tests.system.released.nodes import SECONDS_MAX, Node, Version, peer_flags

pytestmark = pytest.mark.ci

NAMES = ("first", "second", "third")
NIGHTLY = pytest.mark.nightly(part="clusters")


def certificates_and_keys(directory: Path) -> dict[str, bytes]:
    paths = (path for name in NAMES for path in (directory / name / "pki").iterdir())
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths}


def voters(node: Node) -> dict[str, int]:
    with closing(Client(node)) as client:
        return {each.name: each.ID for each in client.members().members if not each.isLearner}


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "commit",
    [
        pytest.param(commit, id=name, marks=() if name == PREVIOUS_RELEASE else NIGHTLY)
        for name, commit in RELEASES.items()
    ],
)
def test_cluster_joined_by_a_release_opens_whole_and_admits_a_node(commit: str, tmp_path: Path):
    try:
        release = Version.of(commit, tmp_path)
    except NoHistory as reason:
        pytest.skip(str(reason))
    ports = dict(zip((*NAMES, "fourth"), free_ports(4), strict=True))
    with release:
        first = release.start("first").ready()
        for name in NAMES[1:]:
            release.join(name, first, ports["first"], ports[name])
        wait_until(lambda: len(voters(first)) == 3, SECONDS_MAX, first.log.read_text, every=0.2)
        members, past = voters(first), write_everything(first)
        enable_authentication(first)
        with closing(Client(first, "root")) as client:
            state = state_of(client, [past])
    files = certificates_and_keys(tmp_path)
    assert {f"{name}/pki/node.pem" for name in NAMES} <= files.keys()

    with Version(tmp_path) as today:
        nodes = [today.start("first")]
        nodes += [
            today.start(name, *peer_flags(f"https://127.0.0.1:{ports[name]}")) for name in NAMES[1:]
        ]
        for node in nodes:
            node.ready()
        # The second node admits the new one with the CA's key that the release sent it.
        nodes.append(today.join("fourth", nodes[1], ports["second"], ports["fourth"]))
        assert_serves(nodes, state)
        with closing(Client(nodes[0], "root")) as client:
            listed = {each.name: each.ID for each in client.members().members}
        assert listed.items() > members.items()
    now = certificates_and_keys(tmp_path)
    assert [name for name, data in files.items() if now.get(name) != data] == []
