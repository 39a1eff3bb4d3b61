"""A member that answers is never taken for silent."""

import asyncio
import shutil
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvshim.advice.node_setup import NodeSetup
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.operator.newest_data import ACCEPT_LOSS, DataComparison, End, RecoveryProcedure
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.recovery.comparison.data_survey import compare, compare_now
from kvshim.recovery.directory.local_data import LocalData
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.recovery.offline.recovery_checks import refuse_if_behind


def founded(path: Path, days_ahead: int = 0) -> Pki:
    path.mkdir(exist_ok=True)
    pki = Pki.of(path)
    pki.found(1, 2, ["127.0.0.1"], time.time() + days_ahead * 86400)
    return pki


async def survey(path: Path, other: Pki) -> tuple[DataComparison, bytes]:
    """The result, and the first byte that the other member got."""
    received = bytearray()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.extend(await reader.read(1))
        writer.transport.abort()

    tls = PeerContexts(other).server
    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls) as server:
        url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        members = [Peer(2, "two", (url,), learner=False)]
        local = LocalData(path, 1, members=members, end=End(2, 5), is_recoverable=True)
        return await asyncio.to_thread(compare_now, local, NodeSetup()), bytes(received)


@pytest.mark.parametrize("days_ahead", [3, -4000])
async def test_member_is_asked_whatever_the_clock_says(tmp_path: Path, days_ahead: int) -> None:
    _, received = await survey(tmp_path, founded(tmp_path, days_ahead))
    assert received


async def test_member_that_fails_tls_prevents_a_recovery(tmp_path: Path) -> None:
    founded(tmp_path / "one")
    compared, received = await survey(tmp_path / "one", founded(tmp_path / "two"))
    assert (compared.silent, compared.unverified, received) == ([], ["two"], b"")
    with pytest.raises(RecoverError, match=ACCEPT_LOSS):
        refuse_if_behind(RecoveryProcedure(compared))


@pytest.mark.parametrize("has_ca", [True, False])
async def test_member_that_closes_after_tls_or_cannot_be_asked_is_not_silent(
    tmp_path: Path, has_ca: bool
) -> None:
    other = founded(tmp_path / "two")
    own = shutil.copytree(tmp_path / "two", tmp_path / "one")
    if not has_ca:
        Pki.of(own).ca_file.write_text("damaged")
    compared, received = await survey(own, other)
    assert (compared.silent, compared.unverified, bool(received)) == ([], ["two"], has_ca)


async def test_members_that_share_a_name_are_shown_by_id(tmp_path: Path) -> None:
    names = {0xA1: "debian", 0xB2: "debian", 0xC3: "three"}
    members = [Peer(member, name, (), learner=False) for member, name in names.items()]
    local = LocalData(tmp_path, 0xA1, members=members, end=End(2, 5), is_recoverable=True)
    compared = await compare(local, NodeSetup(), Mock(), "debian")
    assert (compared.here.name, compared.silent) == ("a1", ["b2", "three"])
