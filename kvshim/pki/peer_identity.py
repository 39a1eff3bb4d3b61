"""Which member a peer's certificate names. It is read with `ssl`, at each connection."""

from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import decode, is_ca


def authorize(certificate_der: bytes | None, cluster_id: int, member_id: int) -> str | None:
    """Check that a peer's certificate is that of a member. Returns the reason if it is not.

    The TLS library has checked the chain, not the dates. `member_id` 0 stands for any member.
    """
    if not certificate_der:
        return "the peer did not present a certificate"
    try:
        its_cluster, its_member = decode(certificate_der).owner()
    except PkiError as error:
        return str(error)
    if not its_member or is_ca(certificate_der):
        return "the peer's certificate is not a member certificate"
    if its_cluster != cluster_id:
        return f"the peer's certificate is for cluster {its_cluster:016x}"
    if member_id and its_member != member_id:
        return f"the peer's certificate is for member {its_member:016x}"
    return None
