"""Both ends of the call by which members give each other intact versions. Event loop.

One value may be larger than a call, so the versions travel as parts of one text. The donor keeps
nothing between the parts: it reads again, and a checksum shows that it has read the same.
"""

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from concurrent.futures import CancelledError
from contextlib import suppress
from pathlib import Path
from typing import Final
from zlib import crc32

from kvshim.base.errors import MemberRefused
from kvshim.base.text import name_or_id
from kvshim.cluster.integrity.store_sharing import OtherHistory, compare_logs
from kvshim.cluster.membership.integrity_messages import VersionsPart, VersionsRequest
from kvshim.cluster.membership.member_calls import INTACT_VERSIONS, MemberCalls
from kvshim.store.mvcc.store import Store
from kvshim.store.salvage.donating import donate
from kvshim.store.salvage.inputs import Donation, Version
from raft.interface import LogError
from raft.transport import CallRefused

DONATION_BYTES: Final = 256 << 10
PART_CHARACTERS: Final = 1 << 20
PART_SECONDS_MAX: Final = 60.0
"""Enough for a part on a thin link."""

_NUMBERS: Final = 6
"""A `Version` begins with this many numbers. The other columns are bytes."""

_FAILURES: Final = (OSError, CallRefused, LogError)


def read_part(store: Store, request: VersionsRequest) -> VersionsPart:
    """The donor's answer. A reader's thread; raises `StorageError` and `MemberRefused`."""
    if not (0 <= request.first_id <= request.last_id < 1 << 63 and request.offset >= 0):
        raise MemberRefused("invalid range of versions")
    donation = donate(store, request.first_id, request.last_id, DONATION_BYTES)
    text = _encode(donation.versions)
    return VersionsPart(
        text=text[request.offset : request.offset + PART_CHARACTERS],
        length=len(text),
        crc=crc32(text.encode()),
        through_id=donation.through_id,
        is_complete=donation.is_complete,
        revision=donation.revision,
        compact_revision=donation.compact_revision,
    )


class MemberDonor:
    """Another member as the `Donor` of a salvage. After a failure it is not asked again."""

    def __init__(self, calls: MemberCalls, member: int, name: str) -> None:
        self._calls, self._member = calls, member
        self._loop = asyncio.get_running_loop()
        self.name = name
        self.is_silent = False

    def versions(self, first_id: int, last_id: int) -> Donation | None:
        """See `Donor.versions`. Any thread but the loop's."""
        if not self.is_silent:
            fetching = asyncio.run_coroutine_threadsafe(self._fetch(first_id, last_id), self._loop)
            with suppress(*_FAILURES, ValueError, TypeError, CancelledError):
                return fetching.result()
        self.is_silent = True
        return None

    async def _fetch(self, first_id: int, last_id: int) -> Donation:
        text = ""
        while True:
            request = VersionsRequest(first_id, last_id, len(text))
            part = await self._calls.ask(self._member, INTACT_VERSIONS, request, PART_SECONDS_MAX)
            text += part.text
            if len(text) >= part.length or not part.text:
                break
        if crc32(text.encode()) != part.crc:
            raise ValueError("the versions changed between two parts")
        return Donation(
            _decode(text), part.through_id, part.is_complete, part.revision, part.compact_revision
        )


async def find_donors(
    calls: MemberCalls, names: Mapping[int, str], log_path: Path, committed: int
) -> list[MemberDonor]:
    """These members, except those of another history. One that cannot be compared is silent."""

    async def compared(member: int) -> MemberDonor | None:
        donor = MemberDonor(calls, member, name_or_id(names[member], member))
        try:
            await compare_logs(calls, member, log_path, committed, committed)
        except OtherHistory:
            return None
        except _FAILURES:
            donor.is_silent = True
        return donor

    return list(filter(None, await asyncio.gather(*map(compared, sorted(names)))))


def _encode(versions: Sequence[Version]) -> str:
    return json.dumps(versions, default=lambda column: b64encode(column).decode())


def _decode(text: str) -> list[Version]:
    return [
        Version._make([*map(int, row[:_NUMBERS]), *map(b64decode, row[_NUMBERS:])])
        for row in json.loads(text)
    ]
