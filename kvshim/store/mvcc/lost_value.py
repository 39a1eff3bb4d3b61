"""What the checksum of a damaged row still tells about its value. Pure.

Either the stored bytes or the checksum are intact: the key lies between them, and it has matched.
"""

from kvshim.store.backend.session import Row
from kvshim.store.backend.statements import CRC, CREATE_ID, ID, KEY, LEASE, VALUE, VERSION
from kvshim.store.backend.version_ids import revision_of
from kvshim.store.mvcc.encoding import checksum, encode_put
from kvshim.store.mvcc.row_check import damaged


class LostValue:
    """The value of a row whose key and numbers are right. Raises `DamagedRow` if it is missing."""

    def __init__(self, row: Row) -> None:
        stored, crc = row[VALUE], row[CRC]
        if not isinstance(stored, bytes) or not isinstance(crc, int) or not 0 <= crc < 1 << 32:
            raise damaged(row[KEY], row[ID])
        self._row = row
        self._crc: int = crc
        self.stored: bytes = stored

    def equals(self, operand: bytes) -> bool:
        """True if `operand` is what was written. Raises `DamagedRow` if that is unknown."""
        if self._checksum_with(operand) == self._crc:
            return True
        if operand == self.stored:  # it depends on which of the two is damaged
            raise damaged(self._row[KEY], self._row[ID])
        return False

    def checksum_error(self) -> int:
        """The bits by which the damage changes the checksum, in any version: a CRC is linear."""
        return self._checksum_with(self.stored) ^ self._crc

    def _checksum_with(self, value: bytes) -> int:
        row = self._row
        create, mod = revision_of(row[CREATE_ID]), revision_of(row[ID])
        head, tail = encode_put(row[KEY], create, mod, row[VERSION], value, row[LEASE])
        return checksum(head, tail, value)
