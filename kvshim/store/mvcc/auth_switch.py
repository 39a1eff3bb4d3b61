"""The second record that authentication is on, so that one damaged page cannot turn it off. Pure.

In the table `auth`, on and off differ by one bit. So while it is on, a row of `meta` holds the
revision of the users. Releases up to 0.5.0 leave that row as it is, but their `auth disable`
raises the revision above it.
"""

from typing import Final

META_NAME: Final = "auth_enabled_at"


def record_of(revision: int) -> bytes:
    """The row's value while authentication is on at this revision."""
    return revision.to_bytes(8, signed=True)


def proves_enabled(record: bytes | None, revision: int) -> bool:
    """Was authentication on at the stored revision, or at a later one that the table has lost?"""
    return record is not None and int.from_bytes(record, signed=True) >= revision
