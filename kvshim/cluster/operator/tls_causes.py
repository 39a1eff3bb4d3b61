"""The diagnosis of members that run and answer, but fail on TLS or a certificate. Pure."""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from kvshim.admin.status import Cause, TlsVerdict
from kvshim.admin.status_codes import StatusCode
from kvshim.cluster.operator.cluster_facts import MemberFacts
from raft.transport.failures import TlsReason

# OpenSSL's wording.
_OTHER_CA: Final = re.compile(
    r"self.signed certificate in|unable to get local issuer|certificate signature failure"
)


def tls_verdict(failure: str) -> TlsVerdict | None:
    """`MemberStatus.tls` for a failure that this member's transport has reported."""
    if isinstance(failure, TlsReason):
        return TlsVerdict(failed=True, replaced_member_id=failure.replaced_member)
    return TlsVerdict(failed=False) if failure else None


def has_other_ca(member: MemberFacts) -> bool:
    """Does a process with a certificate of another CA answer at the member's address?"""
    return bool(_OTHER_CA.search(member.failure))


def tls_causes(members: Iterable[MemberFacts]) -> Iterator[Cause]:
    """A cause for each member that is unreachable for such a reason."""
    for member in members:
        reason = member.failure.partition(": ")[2]
        if (tls := member.tls) is None or not tls.failed:
            continue
        advice = "check the clocks and the peer certificates of both machines"
        if tls.replaced_member_id:
            advice = (
                "if the clocks are right, stop the member with that certificate, run `kvshim "
                f"add-node --renew {tls.replaced_member_id:x}` on a voter, and run the printed "
                "command on that member"
            )
        text = f"TLS with {member.display_name} fails: {reason}"
        if has_other_ca(member):
            text += (
                f". {member.display_name} has another CA, so it may have been recovered or "
                "restored into a new cluster (split brain)"
            )
            advice = (
                f"run `kvshim status` on {member.display_name} before you change anything; if it "
                f"shows another cluster, see docs/backups.md#two-histories; otherwise {advice}"
            )
        yield StatusCode.PEER_TLS.cause(text, advice, member.id)
