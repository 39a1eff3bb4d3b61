"""The check that large stores get, for a store of any size."""

from kvshim.base.errors import StorageError
from kvshim.store.backend.page_check import INTEGRITY_CHECK, check_pages_behind
from kvshim.store.backend.session import carry_on
from kvshim.store.mvcc.scrub import RowProof
from kvshim.store.mvcc.store import Store


def passes_as_large(store: Store) -> bool:
    """True if a scrub of a large store would skip its short reads."""
    proof = RowProof()
    try:
        with store.long_read() as session:
            check_pages_behind(proof, session, INTEGRITY_CHECK, carry_on)
    except StorageError:
        return False
    return proof.holds
