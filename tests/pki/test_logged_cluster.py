"""Admission on the node's real proposer, reader and member book, with a simplified log."""

import pytest

from kvshim.cluster.joining import admission_calls
from kvshim.cluster.joining.admission import AdmissionRefused
from kvshim.pb.kvshim.token_pb2 import Token, TokenAddRequest, TokenAddResponse
from kvshim.store.apply.commands import Command
from kvshim.store.apply.members import members_of
from tests.pki.instant_log import log, newcomer
from tests.support.messages import pattern, wording

__all__ = ["log"]


async def test_admission_stores_the_new_member_under_the_id_of_its_key(log):
    await log.cluster.add(newcomer())
    with log.store.read() as view:
        assert members_of(view)[1] == newcomer()
    assert list(log.cluster.members()) == list(log.registry.members)
    await log.cluster.add(newcomer())  # the second call changes nothing
    assert log.changes == 1


async def test_admission_waits_for_another_membership_change(log, monkeypatch):
    monkeypatch.setattr(admission_calls, "RETRY_SECONDS", 0.0)
    log.refusals = 3
    await log.cluster.add(newcomer())
    assert log.changes == 1


async def test_admission_gives_up_after_a_time(log, monkeypatch):
    monkeypatch.setattr(admission_calls, "RETRY_SECONDS", 0.0)
    monkeypatch.setattr(admission_calls, "ADD_TIMEOUT_SECONDS", 0.0)
    log.refusals = 1_000_000
    with pytest.raises(AdmissionRefused, match="another change is under way"):
        await log.cluster.add(newcomer())
    assert log.changes == 0


async def test_admission_refuses_a_removed_id(log):
    await log.cluster.add(newcomer())
    await log.cluster.remove(2)
    with pytest.raises(AdmissionRefused, match=pattern(wording("admission.member_removed"))):
        await log.cluster.add(newcomer())
    assert [member.id for member in log.cluster.members()] == [1]


async def test_admission_finds_a_token_right_after_it_was_added(log):
    token = Token(id=b"t", verifier=b"v", expires_ms=1000)
    command = Command("token_add", TokenAddRequest(token=token, now_ms=0))
    await log.cluster.propose(command, TokenAddResponse)
    assert await log.cluster.token(b"t") == token
    assert await log.cluster.token(b"u") is None
