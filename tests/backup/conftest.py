"""A source, and one member that sends what the source writes."""

import asyncio

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout import catalog
from kvshim.backup.sending.sender_assignment import SenderAssignment
from tests.support.backup_senders import Flaky, Member, send_to, settled
from tests.support.backups import CLUSTER, Source


class SenderAndSource:
    def __init__(self, source, member):
        self.source, self.member = source, member

    async def write(self, entries=20):
        self.source.write(entries)
        await settled([self.member], self.source)

    async def timelines(self):
        """With all their changes."""
        place = self.source.place
        found = await catalog.timelines(place, CLUSTER)
        return [await catalog.with_changes(place, each, 0) for each in found]

    async def restart(self, **settings):
        await self.member.kill()
        vars(self.member).update(settings)
        self.member.start()

    def key_file(self, passphrase):
        path = self.source.directory / "key"
        path.write_text(passphrase)
        path.chmod(0o600)
        return path


@pytest.fixture
async def pair(tmp_path, monkeypatch):
    (tmp_path / "place").mkdir()
    folder = await Folder.open(tmp_path / "place")
    flaky = Flaky(folder, None)
    send_to(flaky, monkeypatch)
    source = Source(tmp_path / "source", folder)
    member = Member(1, source, flaky, SenderAssignment(1, asyncio.get_running_loop().time))
    member.copy_seconds = 1_000_000
    member.start()
    yield SenderAndSource(source, member)
    await member.kill()
    source.close()
