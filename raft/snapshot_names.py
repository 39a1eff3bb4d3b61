"""The names of snapshots in transit. A start may delete these files, and no others. Pure."""

import re
from typing import Final

_SQLITE: Final = "(-wal|-shm|-journal)?"

OUTGOING: Final = re.compile(rf"snapshot-to-([0-9a-f]{{16}}|log)\.tmp{_SQLITE}")
"""A copy of the store for a member, or for a log in a database."""

INCOMING: Final = re.compile(
    rf"snapshot-([0-9a-f]{{16}}-[0-9]+|from-log)\.(part|tmp|received){_SQLITE}"
)
"""A snapshot from a member or from a log in a database, while it arrives and is verified."""

KEY_DIGITS: Final = 40

RESUMABLE: Final = re.compile(rf"snapshot-[0-9a-f]{{16}}-[0-9]{{{KEY_DIGITS}}}\.(part|received)")
"""Those of `INCOMING` whose number identifies their content. A start keeps them for a while."""
