"""The addresses of members with names outlast a restart."""

from kvshim.cluster.membership.peer_hosts import PeerHosts
from raft.transport.whereabouts import Whereabouts


async def test_addresses_are_kept_until_a_member_moves_or_leaves(tmp_path):
    (tmp_path / "lock").touch()

    async def restart(members, answers):
        hosts = PeerHosts(tmp_path, whereabouts := Whereabouts(), lambda: members)
        recalled = [whereabouts.recalled(member) for member in (10, 11, 12)]
        for member, host in answers.items():
            whereabouts.answered_at(member, host)
        await hosts.record()
        return recalled

    await restart([10, 11, 12], {})
    assert [path.name for path in tmp_path.iterdir()] == ["lock"]
    await restart([10, 11, 12], {10: "::10", 11: "::11", 12: "::12"})
    assert await restart([10, 11], {11: "::99"}) == ["::10", "::11", "::12"]
    assert await restart([10, 11], {}) == ["::10", "::99", ""]
