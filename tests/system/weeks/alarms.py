"""Which notifications are true, judged by what was done. Pure.

It reads messages as their recipient does. The codes are those of docs/status-codes.md.
"""

import math
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from tests.support.receiver import Received
from tests.system.weeks.model import EVERYONE, Effect, Harm, Model
from tests.system.weeks.verdicts import Limit


def codes(words: str) -> frozenset[str]:
    return frozenset(words.split())


ABSENT = codes(
    "not-reached one-copy node-waits not-storing lagging not-reported not-serving not-started "
    "crash-loop one-way link-stalled peer-unreachable"
)
"""A member takes no part."""

WEAKENED = codes("last-majority not-proved tie-breaker backup-behind backup-not-compared")
"""What the absence of any member does to the others."""

OUTAGE = codes(
    "no-quorum no-leader leader-silent writes-stuck database-away database-refuses "
    "writer-unreachable writer-refuses"
)
DISK = codes("disk-hangs slow-disk")
FILES = codes("file-unusable files-lost shortage check-failed")
SPACE = codes("nospace disk-near alarm-left")
DAMAGE = codes("corrupt store-damaged log-damaged repairing repaired repairs-stopped alarm-left")
HISTORIES = codes("refuses-leader other-cluster started-empty recovered runs-twice backup-shared")
BACKUP = codes(
    "backup-failing backup-behind backup-unproved backup-not-compared backup-not-deleted "
    "tie-breaker"
)
SENDING = codes("notify-failed heartbeat-failed")
CRASHES, TLS = codes("unclean-starts"), codes("peer-tls certificate-refused")
CLOCKS = codes("clock-wrong clock-skew ca-dates certificate client-certificate")

PASSING = ABSENT | WEAKENED | OUTAGE | DISK
"""These end with their cause."""

TIMEOUTS = PASSING | SENDING | BACKUP
"""What a lack of CPU explains."""

WORKERS_TIMEOUTS = SENDING | (BACKUP - {"tie-breaker"})
"""What it explains if only niced processes lack it."""

SHARED = WEAKENED | BACKUP | HISTORIES | TLS | codes("clock-skew link-loses-large-packets")
"""These may name another machine than the one with the fault."""

BY_STEP = {
    "pause": SENDING | BACKUP,
    "slow-disk": DISK,
    "worsening-disk": DISK | BACKUP,
    "frozen-disk": DISK | FILES | BACKUP,
    "full-disk": SPACE | FILES | BACKUP | {"log-grows"},
    "read-only-disk": FILES | BACKUP,
    "dropped-disk": FILES | BACKUP | {"store-damaged"},
    "unmounted-disk": HISTORIES | TLS,
    "small-packets": codes("link-loses-large-packets"),
    "new-address": codes("address-gone"),
    "all-new-addresses": codes("address-gone") | OUTAGE,
    "dns-down": codes("peer-dns") | ABSENT | WEAKENED | OUTAGE | BACKUP,
    "dns-slow": codes("peer-dns tie-breaker last-majority backup-behind"),
    "dns-stale": codes("peer-dns address-gone"),
    "wrong-clock": CLOCKS | TLS | BACKUP,
    "large-store": CLOCKS | TLS | BACKUP,
    "share-down": BACKUP,
    "share-full": BACKUP,
    "share-hung": BACKUP,
    "share-mounted-afresh": BACKUP,
    "share-unmounted": BACKUP | codes("backup-not-mounted"),
    "share-unwritable": BACKUP,
    "heartbeat-check-deleted": codes("heartbeat-failed"),
    "runaway": codes("quota-near quota-refusing"),
    "tie-breaker": codes("tie-breaker"),
    "database-restart": OUTAGE,
    "database-crash": OUTAGE,
    "copy-boots-first": HISTORIES | OUTAGE | codes("repairing repaired"),  # its log is too short
    "copy-boots-beside": HISTORIES,
    "mistaken-recover": HISTORIES | TLS,
    "moved-directory": HISTORIES | OUTAGE | BACKUP | FILES,
    "mounted-copy": ABSENT | OUTAGE | BACKUP | FILES | CRASHES,
    "etcdutl-restore": HISTORIES | OUTAGE | BACKUP | codes("file-unusable"),
}
"""What a step explains, besides the absence of its machine."""

BY_HARM = {
    Harm.STORE: (DAMAGE - {"log-damaged"}) | BACKUP,
    Harm.LOG: DAMAGE,
    Harm.FORGOT: HISTORIES | TLS,
    Harm.ROLLBACK: HISTORIES | DAMAGE,
    Harm.OUTDATED: codes("not-serving"),
}

LINGER_SECONDS = 90
"""A passing problem may be sent for this long after its cause has ended."""

STARVED_SECONDS, STARVED_WITHIN_SECONDS = 8, 30
"""Nearly the delay of a notification, within three such delays."""

_FINDING = re.compile(
    r"(?m)^(?:What happened|Another problem|No longer the case): (.*?) \[([a-z-]+)\](?:;|$)"
)
_SUBJECT = re.compile(
    r"(?<!\S)([a-z])(?:, at| (?:is|was|has|can|cannot|keeps|refuses|shows|are))\b"
)
_SENDER = re.compile(r"(?m)^From (\S+) on ")


class Finding(NamedTuple):
    code: str
    subject: str
    """The machine that it is about; "" if it names none."""
    sender: str


def findings(message: Received) -> Iterator[Finding]:
    sender = _SENDER.findall(message.body)[-1]
    for text, code in _FINDING.findall(message.body):
        subject = _SUBJECT.search(text)
        yield Finding(code, subject[1] if subject else "", sender)


def told(messages: Sequence[Received], since: int) -> set[Finding]:
    """The problems that are open, or were sent after the first `since` messages."""
    earlier: set[Finding] = set()
    later: set[Finding] = set()
    for at, message in enumerate(messages):
        if message.event == "problem":
            (earlier if at < since else later).update(findings(message))
        elif message.event == "resolved":
            ended = {(each.code, each.subject) for each in findings(message)}
            earlier = {each for each in earlier if (each.code, each.subject) not in ended}
    return earlier | later


def is_about(finding: Finding, step: str, machine: str, model: Model) -> bool:
    """Does this tell of a step on a machine? Beside an outage, nothing else needs a message."""
    is_outage = finding.code in OUTAGE | {"corrupt", "refuses-leader", "started-empty"}
    if is_outage and (finding.sender == machine or not model.must_write):
        return True
    expected = BY_STEP.get(step, frozenset())
    if not machine:
        return finding.code in expected
    expected = (expected - BACKUP - SENDING) | ABSENT | CRASHES
    if machine in (*model.harms, EVERYONE):
        if finding.code in HISTORIES:
            return True
        expected |= DAMAGE | OUTAGE
    return finding.code in expected and machine in (finding.subject, EVERYONE)


def explained(model: Model) -> Iterator[tuple[str, frozenset[str]]]:
    """Machines, with the codes that may now be sent about them."""
    troubled = model.under(*set(Effect) - {Effect.NONE}) | model.doubtful | model.absent
    for name in troubled:
        yield name, ABSENT | WEAKENED | CRASHES | OUTAGE
    if model.doubtful or not model.must_write or (troubled and len(model.voters) < 3):
        yield EVERYONE, OUTAGE | {"node-waits", "not-storing", "not-reported"}
    for condition in model.conditions:
        yield condition.machine or EVERYONE, BY_STEP.get(condition.step, frozenset())
    for name, harms in model.harms.copy().items():
        yield from ((name, BY_HARM[harm]) for harm in harms)
    for name in model.retired.copy():
        yield name, ABSENT | OUTAGE
    if model.exceeded & {Limit.ROLLBACK, Limit.LOST_MAJORITY}:
        yield EVERYONE, ABSENT | HISTORIES | TLS | BACKUP
    if model.exceeded & {Limit.ROLLBACK, Limit.UNNOTICED_DAMAGE}:
        yield EVERYONE, codes("corrupt")


class Explanations:
    """Remembers what has happened, on one clock of `Patience`, whose stops explain `timeouts`."""

    def __init__(self, timeouts: frozenset[str] = TIMEOUTS) -> None:
        self._timeouts = timeouts
        self._last_seen: dict[tuple[str, str], float] = {}
        self._clocks: deque[tuple[float, float]] = deque()
        self._fair = 0.0

    def note(
        self, causes: Iterable[tuple[str, frozenset[str]]], fair: float, starved: float
    ) -> None:
        self._fair = fair
        self._clocks.append((fair, starved))
        while self._clocks[0][0] < fair - STARVED_WITHIN_SECONDS:
            self._clocks.popleft()
        if starved - self._clocks[0][1] >= STARVED_SECONDS:
            causes = [*causes, (EVERYONE, self._timeouts)]
        for machine, explained_codes in causes:
            for code in explained_codes:
                self._last_seen[EVERYONE if code in SHARED else machine, code] = fair

    def unexplained(self, message: Received) -> list[Finding]:
        """Of a message that has just arrived."""
        is_news = message.event in ("problem", "repaired")
        return [each for each in findings(message) if is_news and not self._explains(each)]

    def _explains(self, finding: Finding) -> bool:
        code, subject, sender = finding
        machines = {EVERYONE, subject}
        if code in ABSENT | OUTAGE:
            machines.add(sender)  # one that is cut off sees the others as absent
        if not subject and code not in OUTAGE:
            machines.update(machine for machine, _ in self._last_seen)
        oldest = self._fair - LINGER_SECONDS if code in PASSING else -math.inf
        return any(self._last_seen.get((name, code), -math.inf) > oldest for name in machines)
