"""`add-node --replace` and the command that it prints, against a running admission."""

import shlex
import shutil
from contextlib import closing
from unittest.mock import AsyncMock, Mock, patch

import pytest

from kvshim.base.errors import RequestTimedOut
from kvshim.cluster.joining.admission import TOKEN_TTL_SECONDS
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.services import service
from kvshim.pki.files import Pki
from kvshim.store.backend import kept_files
from kvshim.store.backend.datadir import DataDir
from tests.pki.commands import JOINING, add_node, first, run  # noqa: F401 - a fixture
from tests.support.messages import says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]


class Site:
    """A voter, and the directory of the stopped member `second`."""

    def __init__(self, voter, folder, capsys):
        self.voter, self.folder, self.capsys = voter, folder, capsys
        self.data = folder / "second"
        self.old = voter.members()[1]
        self.files = contents(self.data)

    async def line(self, member="second"):
        assert (
            await run("add-node", f"--replace={member}", "--data-dir", self.folder / "first") == 0
        )
        return shlex.split(self.capsys.readouterr().out)[1:]

    async def join(self, line, name="second", code=0):
        found = await run(*line, "--no-start", "--data-dir", self.folder / name)
        said = self.capsys.readouterr().err
        assert found == code, said
        return said

    def require_replaced(self):
        _, new = self.voter.members()
        assert new.id == Pki.of(self.data).owner()[1] != self.old.id
        assert (new.name, new.peer_urls) == (self.old.name, self.old.peer_urls)
        assert new.failure_domain == "rack"
        folders = map(contents, self.data.glob("backups/*"))
        assert {name: data for each in folders for name, data in each.items()} == self.files

    def require_unchanged(self):
        assert self.voter.members()[1:] == [self.old]
        assert contents(self.data) == self.files


def contents(folder):
    files = (path for path in folder.rglob("*") if path.is_file() and path.name != "lock")
    return {path.relative_to(folder): path.read_bytes() for path in files}


@pytest.fixture
async def site(first, tmp_path, capsys):  # noqa: F811
    where, data = await add_node(tmp_path, capsys), tmp_path / "second"
    assert await run("join", where, "--data-dir", data, *JOINING, "--failure-domain=rack") == 0
    for name in ("raft.db", "raft.db-entries", "kv-2.db", "member.json"):
        (data / name).write_text(f"the damaged {name}")
    return Site(first, tmp_path, capsys)


async def test_reimaged_machine_gets_the_old_name_and_address(site):
    shutil.rmtree(site.data)
    site.files = {}
    await site.join(await site.line())
    site.require_replaced()


async def test_replacement_can_be_repeated_even_after_its_token_expired(site):
    line = await site.line()
    for seconds in (0, 0, TOKEN_TTL_SECONDS + 1):
        site.voter.ahead = seconds
        await site.join(line)
        site.require_replaced()


async def test_expired_token_changes_nothing(site):
    line = await site.line()
    site.voter.ahead = TOKEN_TTL_SECONDS + 1
    await site.join(line, code=1)
    site.require_unchanged()


async def test_member_that_returned_meanwhile_is_not_replaced(site):
    line = await site.line()
    site.voter.shared.running.add(site.old.id)
    assert says(await site.join(line, code=1), wording("admission.replaced_is_running"))
    site.require_unchanged()


async def test_second_token_does_not_replace_the_replacement(site):
    one, two = await site.line(), await site.line()
    await site.join(one)
    assert says(await site.join(two, "other", code=1), wording("admission.already_replaced"))
    site.require_replaced()


async def test_ordinary_token_moves_no_files(site):
    where = await add_node(site.folder, site.capsys)
    await site.join(["join", where, f"--replace={site.old.id:x}"], code=1)
    site.require_unchanged()


async def test_directory_of_another_member_or_cluster_is_refused(site):
    line = await site.line()
    assert says(await site.join(line, "first", code=1), wording("admission.replaces_another"))
    Pki.of(site.folder / "other").found(7, 7, [], site.voter.now())
    said = await site.join(line, "other", code=1)
    assert says(said, wording("join.data_dir_of_other_cluster"))
    assert not list(site.folder.glob("*/backups"))


@pytest.mark.parametrize("step", ["add", "remove"])
async def test_replacement_continues_after_a_leader_change(site, step):
    line = await site.line()
    with patch.object(site.voter, step, AsyncMock(side_effect=RequestTimedOut)):
        await site.join(line, code=1)
    assert site.old in site.voter.members()
    await site.join(line)
    site.require_replaced()


async def test_advice_finishes_a_replacement_whose_machine_was_erased_halfway(site):
    with patch.object(site.voter, "remove", AsyncMock(side_effect=RequestTimedOut)):
        await site.join(await site.line(), code=1)
    shutil.rmtree(site.data)
    site.files = {}
    *_, successor = site.voter.members()

    said = await site.join(await site.line(f"{site.old.id:x}"), code=1)
    assert f"`kvshim add-node --replace {successor.id:x}`" in said
    line = await site.line(f"{successor.id:x}")
    assert f"`kvshim remove-node {site.old.id:x}`" in await site.join(line, code=1)
    await site.voter.remove(site.old.id)
    await site.join(line)
    site.require_replaced()


async def test_replacement_continues_after_a_lost_answer(site):
    line = await site.line()
    site.voter.transport.answers_lost = 1
    await site.join(line, code=1)
    await site.join(line)
    site.require_replaced()


async def test_move_continues_after_each_interruption(site):
    line, rename = await site.line(), kept_files.rename_unsynced

    def rename_and_fail(old, new):
        rename(old, new)
        raise OSError("interrupted")

    with patch.object(kept_files, "rename_unsynced", rename_and_fail):
        for _ in site.files:
            await site.join(line, code=1)
            assert not (site.data / "raft.db").exists()
    await site.join(line)
    site.require_replaced()


async def test_bare_command_is_refused_beside_a_service(site, monkeypatch):
    line = await site.line()
    monkeypatch.chdir(site.folder)
    monkeypatch.setattr("kvshim.machine.facts.service_settings.is_installed", lambda: True)
    assert await run(*line, "--no-start") == 2
    assert "--install-service" in site.capsys.readouterr().err
    site.require_unchanged()


async def test_replacement_waits_for_a_failing_start_but_not_for_a_running_service(
    site, monkeypatch
):
    line = [*await site.line(), "--install-service", f"--data-dir={site.data}"]
    monkeypatch.setattr(service_settings, "service_variables", dict)
    for name in ("check", "install"):
        monkeypatch.setattr(service, name, Mock())
    with closing(DataDir.open(site.data)) as node:
        monkeypatch.setattr(service_state, "unit_property", lambda _: "active")
        assert await run(*line) == 1
        site.require_unchanged()
        monkeypatch.setattr(service_state, "unit_property", lambda _: node.close() or "activating")
        assert await run(*line) == 0
    site.require_replaced()


async def test_replacement_remembers_which_problems_were_sent(site):
    (ledger := site.data / "notified.json").touch()
    await site.join(await site.line())
    assert ledger.exists()


@pytest.mark.parametrize("content", [b"", bytes(512)], ids=["empty", "zeros"])
async def test_directory_whose_files_are_all_blank_is_replaced(site, content):
    for name in site.files:
        (site.data / name).write_bytes(content)
    site.files = contents(site.data)
    await site.join(await site.line())
    site.require_replaced()
