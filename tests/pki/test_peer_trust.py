"""Whom a member trusts outside a certificate's dates, over real TLS."""

import asyncio
import shutil
from contextlib import AsyncExitStack

import pytest

from kvshim.cluster.joining import certificates, peer_trust
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import key_pem, make_csr, new_key
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import read_member
from raft.transport.options import CallRefused
from tests.pki.cluster import CLUSTER_ID, YEAR, Calls, Voter, cluster_of_one
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci]

REPLACED = wording("certificate.outside_dates_replaced")


class Site:
    """A first member, and more that a test starts."""

    def __init__(self, first, path, stack):
        self.first, self.shared = first, first.shared
        self._path, self._stack = path, stack

    async def start(self, data_dir, member_id):
        member = Voter(self.shared, data_dir, member_id)
        await member.serve()
        self._stack.push_async_callback(member.stop)
        return member

    async def add(self, *, votes=False, signed_ahead=0.0):
        number, key, ca = len(self.shared.members) + 1, new_key(), self.first.pki.authority()
        signed = ca.issue(make_csr(key), CLUSTER_ID, number, [], self.shared.now + signed_ahead)
        pki = Pki.of(self._path / str(number))
        pki.keep_certificate(key_pem(key), signed, ca.certificate_der)
        if votes:
            pki.keep_ca_key(ca.key_pem)
        member = await self.start(pki.folder.parent, number)
        urls = [f"https://{member.address}"]
        self.shared.members.append(Member(id=number, peer_urls=urls, learner=not votes))
        return member

    async def copy_of(self, member):
        copy = self._path / f"copy-{member.member_id}"
        return await self.start(shutil.copytree(member.pki.folder.parent, copy), member.member_id)


@pytest.fixture
async def site(tmp_path):
    async with cluster_of_one(tmp_path) as first, AsyncExitStack() as stack:
        yield Site(first, tmp_path, stack)


async def refusal(caller, called):
    """Why a call fails; empty if it is answered."""
    try:
        await caller.transport.call(f"https://{called.address}", "challenge", b"", 30.0)
    except (CallRefused, OSError) as error:
        return repr(error) + str(error)
    return ""


async def assert_accepted(one, other):
    assert (await refusal(one, other), await refusal(other, one)) == ("", "")


async def assert_refused(one, other, reason):
    assert says(await refusal(one, other), reason)
    assert says(await refusal(other, one), reason)


@pytest.mark.parametrize("years", [-5, 5])
async def test_listed_member_outside_its_dates_is_accepted_and_renews(site, years):
    second = await site.add(signed_ahead=years * YEAR)
    await assert_accepted(second, site.first)
    await second.keeper.step()
    assert second.pki.validity().holds(site.shared.now)


async def test_unlisted_member_is_accepted_only_within_its_dates(site):
    second = await site.add()
    site.shared.members.pop()
    await assert_accepted(second, site.first)
    site.shared.now += 2 * YEAR
    await assert_refused(second, site.first, wording("certificate.outside_dates_unlisted"))


async def test_removed_member_is_refused_in_1970(site):
    second = await site.add()
    await site.first.remove(second.member_id)
    site.shared.now = 20
    await assert_refused(second, site.first, wording("peer.member_removed"))


async def test_certificate_of_another_ca_is_refused_for_a_listed_member(site, tmp_path):
    second = await site.add()
    other = Pki.of(tmp_path / "other")
    other.found(CLUSTER_ID, second.member_id, [], 20)
    shutil.copy(site.first.pki.ca_file, other.ca_file)
    stranger = await site.start(tmp_path / "other", second.member_id)
    assert await refusal(stranger, site.first)
    assert await refusal(site.first, stranger)
    assert site.first.trust.ranks == {}


@pytest.mark.parametrize("votes", [True, False])
async def test_replaced_key_works_only_within_its_dates(site, votes):
    second = await site.add(votes=votes)
    old = await site.copy_of(second)
    site.shared.now += 0.7 * YEAR
    await second.keeper.step()
    await assert_accepted(old, site.first)

    for now in (site.shared.now + YEAR / 2, 20):
        site.shared.now = now
        await assert_refused(old, site.first, REPLACED)


@pytest.mark.parametrize("votes", [True, False])
async def test_certificate_from_the_future_is_replaced_by_one_with_earlier_dates(site, votes):
    second = await site.add(votes=votes, signed_ahead=10 * YEAR)
    await assert_accepted(second, site.first)
    old = await site.copy_of(second)

    await second.keeper.step()

    site.shared.now = 20
    await assert_accepted(second, site.first)
    await assert_refused(old, site.first, REPLACED)


async def test_replaced_key_stays_refused_after_a_failed_save_and_a_restart(site, monkeypatch):
    monkeypatch.setattr(peer_trust, "RETRY_SECONDS", 0.01)
    first, data_dir = site.first, site.first.pki.folder.parent
    second = await site.add(signed_ahead=-2 * YEAR)
    old = await site.copy_of(second)
    await second.keeper.step()
    (data_dir / "lock").touch()
    (data_dir / "member.json.tmp").mkdir()
    saving = asyncio.create_task(first.trust.run())
    await async_wait_until(lambda: LogEvent.PEER_CERTIFICATES_NOT_RECORDED in first.lines.text, 30)
    (data_dir / "member.json.tmp").rmdir()
    await async_wait_until(lambda: read_member(data_dir), 30)
    saving.cancel()

    await assert_refused(old, await site.start(data_dir, 1), REPLACED)
    await first.remove(second.member_id)
    assert (await site.start(data_dir, 1)).trust.ranks == {}


async def test_renewal_skips_a_voter_with_a_wrong_clock(site):
    await site.add(votes=True)
    standby = await site.add(signed_ahead=-2 * YEAR)
    site.first.ahead = -30 * YEAR
    await standby.keeper.step()
    assert standby.pki.validity().holds(site.shared.now)


async def test_clock_jump_triggers_the_renewal(site, monkeypatch):
    monkeypatch.setattr(certificates, "STEP_SECONDS", YEAR / 2)
    monkeypatch.setattr(certificates, "CLOCK_CHECK_SECONDS", 0.01)
    keeping = asyncio.create_task(site.first.keeper.run())
    await site.first.step_done.wait()
    site.shared.now += 2 * YEAR
    await async_wait_until(lambda: LogEvent.CERTIFICATE_RENEWED in site.first.lines.text, 30)
    keeping.cancel()


async def test_expired_certificate_gains_nothing_by_calling_as_a_non_member(site):
    second = await site.add(votes=True, signed_ahead=-2 * YEAR)
    url = f"https://{site.first.address}"
    for method in ("renew", "ca-key", "client-ca"):
        with pytest.raises(CallRefused, match=pattern(wording("peer.call_for_members_only"))):
            await Calls().call(url, method, b"", 30.0, tls=second.tls.client)


async def test_renewed_certificate_that_was_not_stored_retires_no_key(site):
    second = await site.add(signed_ahead=-2 * YEAR)
    (second.pki.folder / "node.pem.tmp").mkdir()
    await second.keeper.step()
    assert LogEvent.CERTIFICATE_NOT_RENEWED in second.lines.text
    await assert_accepted(second, site.first)


async def test_voters_years_apart_renew_once(site):
    second = await site.add(votes=True)
    second.ahead = 5 * YEAR
    for voter in (site.first, second) * 3:
        await voter.keeper.step()
    assert (site.first.lines.text + second.lines.text).count(LogEvent.CERTIFICATE_RENEWED) == 1
    await assert_accepted(second, site.first)
