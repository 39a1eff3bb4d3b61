"""The diagnosis of members that run and answer, but fail on TLS or a certificate. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.text import shell
from kvshim.cluster.operator.cluster_facts import MemberFacts

# Reasons arrive as text, also from older members. A connection that just ends is the network's.
_TLS: Final = re.compile(r"\bcertificate\b|TLS failed: (?!.*EOF)")
_REPLACED: Final = re.compile(r"certificate of member ([0-9a-f]+) .* replaced by a later one")


def tls_causes(members: Iterable[MemberFacts]) -> Iterator[Cause]:
    """A cause for each member that is unreachable for such a reason."""
    for member in members:
        reason = member.failure.partition(": ")[2]
        if not _TLS.search(reason):
            continue
        advice = "check the clocks and the peer certificates of both machines"
        if replaced := _REPLACED.search(reason):
            advice = (
                "if the clocks are right, stop the member with that certificate, run `kvshim "
                f"add-node --renew {shell(replaced[1])}` on a voter, and run the printed "
                "command on that member"
            )
        text = f"TLS with {member.display_name} fails: {reason}"
        yield StatusCode.PEER_TLS.cause(text, advice, member.id)
