"""Compares the cluster with the model while faults last. Raises `Violation` or `Undecided`."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from typing import Any

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import pattern, says, wording
from tests.support.process import http_get
from tests.system.weeks import alarms
from tests.system.weeks.client import CALL_SECONDS
from tests.system.weeks.machine import Machine
from tests.system.weeks.model import EVERYONE, SLOWING, Condition, Effect, Harm
from tests.system.weeks.site import NOTIFY_SECONDS, Site, say
from tests.system.weeks.verdicts import Broken, Limit, Undecided, Violation

FAILOVER_SECONDS = 10
WRITE_SECONDS = 30
"""The longest documented pause is 12 s, and a service restarts after 5 s."""

SLOW_CALL_SECONDS = 20
STATUS_SECONDS = 60
MESSAGE_SECONDS = 150
"""Some checks run once a minute, whatever the flags say."""

CANNOT_WRITE = 3
WAY_BACK = re.compile(
    pattern(
        "member add",
        "mktemp -d",  # with `auto`, a node joins again once its files are moved aside
        *(f"kvshim {command}" for command in ("add-node", "join", "recover", "restore")),
        wording("bootstrap.no_member_answers", reasons="http…"),
        wording("data_dir.advice_put_log_back"),
        wording("join.disk_may_be_unmounted"),
    )
)
"""A refusal to start names one of these: something to do, or members that do not answer."""


def check(site: Site) -> None:
    """After each step begins, and after it ends."""
    site.patience.require(Broken.NO_WRITES, WRITE_SECONDS, lambda: _majority_objection(site))
    site.patience.require(Broken.NO_WRITES, 2 * WRITE_SECONDS, lambda: _slow_objection(site))
    check_minority(site)
    _check_forgetful(site)
    _check_readiness(site)
    if Limit.ROLLBACK in site.model.exceeded:
        _check_one_history(site)


def check_failover(site: Site) -> None:
    """After a member of a healthy cluster has stopped or was cut off."""
    site.patience.require(Broken.NO_WRITES, FAILOVER_SECONDS, lambda: _majority_objection(site))


def check_status(site: Site) -> None:
    model = site.model
    healthy = site.named(model.healthy)
    site.random.shuffle(healthy)
    isolated = [m for m in site.awake if m.name in model.under(Effect.ISOLATES)]
    # Without a majority, each answer takes seconds.
    for asked in (healthy if model.must_write else healthy[:1]) + isolated[:1]:
        site.patience.require(
            Broken.STATUS, STATUS_SECONDS, partial(_status_objection, site, asked), 2
        )
    if healthy and site.model.cannot_write:
        require_exit_code(site, healthy[0], "kvshim status", CANNOT_WRITE)


def require_exit_code(site: Site, machine: Machine, line: str, code: int) -> None:
    def objection() -> str:
        output = machine.run(line)
        return "" if output.code == code else f"`{line}` on {machine.name}: {output}"

    site.patience.require(Broken.STATUS, STATUS_SECONDS, objection, 2)


def problems(status: dict[str, Any]) -> list[str]:
    causes = (cause for cause in status["causes"] if cause["severity"] != "info")
    return [f"{cause['code']}: {cause['text']} -> {cause['advice']}" for cause in causes]


def may_fail(status: dict[str, Any]) -> int:
    return status["quorum"]["failures_tolerated"] if status else 0


def _status_objection(site: Site, asked: Machine) -> str:
    status = asked.status()
    site.observe()
    model = site.model
    if not status:
        must_answer = model.must_write and asked.name in model.healthy
        return f"status on {asked.name} does not answer" if must_answer else ""
    said = can_write, tolerated = status["can_write"], may_fail(status)
    if asked.name in model.outvoted or model.cannot_write:
        is_right = said == (False, 0) and not status["healthy"]
    elif asked.name not in model.healthy:
        is_right = not (tolerated or status["healthy"]) or Limit.ROLLBACK in model.exceeded
    else:
        error = site.write_error(asked.name, SLOW_CALL_SECONDS if can_write else CALL_SECONDS)
        if not (can_write or error or model.must_write):  # the write may have outlasted a restart
            status = asked.status() or status
            said = can_write, tolerated = status["can_write"], may_fail(status)
        if can_write == bool(error):
            return f"status on {asked.name} gives can write as {can_write}: {error or 'it writes'}"
        is_right = Limit.ROLLBACK in model.exceeded or _fits_model(site, status)
    if is_right:
        return ""
    return (
        f"status on {asked.name} gives (can write, may fail) as {said}, with the "
        f"voters {sorted(model.voters)} and {sorted(model.healthy)} healthy: {problems(status)}"
    )


def _fits_model(site: Site, status: dict[str, Any]) -> bool:
    model, tolerated = site.model, may_fail(status)
    if model.must_write and model.is_exact and not status["can_write"]:
        return False
    if model.is_pair and model.hit_by(frozenset({"share-down", "share-hung"})) and tolerated:
        return False
    if model.is_pair and model.is_calm and "tie_breaker" in status and not tolerated:
        return False
    return tolerated in model.may_fail and not (status["healthy"] and model.uncounted)


def check_prediction(site: Site, status: dict[str, Any], spared: set[str]) -> None:
    """Kill as many voters as may fail, so that the cluster depends on the `spared` ones."""
    voters = [member["name"] for member in status["members"] if member["role"] == "voter"]
    voters = sorted(site.model.healthy.intersection(voters))
    site.random.shuffle(voters)
    victims = site.named(sorted(voters, key=spared.__contains__)[: may_fail(status)])
    if not victims:
        return
    say("  status says that these may fail:", *(victim.name for victim in victims))
    before = site.model.conditions
    site.model.conditions = before + [Condition("kill", v.name, Effect.STOPS) for v in victims]
    for victim in victims:
        victim.crash()
    require_survivor(site)
    for victim in victims:
        victim.start()
    site.model.conditions = before


def require_survivor(site: Site) -> None:
    text = "nobody writes, although status said that this may fail"
    site.patience.require(
        Broken.STATUS, STATUS_SECONDS, lambda: "" if site.write_anywhere() else text
    )


def require_message(site: Site, about: str, since: int = 0, machine: str = "") -> None:
    """A problem must be open, or be sent after `since` messages.

    `about` is a step that lasts, or any other words for a harm that needs the operator.
    """
    model = site.model
    is_step = any(condition.step == about for condition in model.conditions)
    machines = [machine] if machine or is_step else [*model.harms] or [EVERYONE]

    def objection() -> str:
        site.observe()
        told = alarms.told(site.inbox.messages, since)
        if any(alarms.is_about(each, about, name, model) for each in told for name in machines):
            return ""
        return f"nothing was sent about {' '.join((about, *machines)).strip()}, only {sorted(told)}"

    site.patience.require(Broken.NO_MESSAGE, MESSAGE_SECONDS, objection)


class Recipient:
    """Reads each message as it arrives, on a thread of its own, and reports false alarms."""

    def __init__(self, site: Site) -> None:
        self._site, self._count, self._forms_until = site, 0, 0.0
        self._explanations = {
            site.patience: alarms.Explanations(),
            site.patience.workers: alarms.Explanations(alarms.WORKERS_TIMEOUTS),
        }

    def read(self) -> None:
        site, now = self._site, self._site.patience.workers.fair_seconds
        arrived = site.inbox.messages[self._count :]
        self._count += len(arrived)
        if not site.taken:  # a message about a slow join may be under way at the first step
            self._forms_until = now + NOTIFY_SECONDS
        causes = list(alarms.explained(site.model)) if site.taken else []
        for clock, explanations in self._explanations.items():
            explanations.note(causes, clock.fair_seconds, clock.starved_seconds)
        for message in arrived:
            say("  message:", message.title)
            by_clock = (set(each.unexplained(message)) for each in self._explanations.values())
            for finding in sorted(set.intersection(*by_clock)):
                if now > self._forms_until or finding.code not in alarms.PASSING:
                    text = f"sends {finding.code}, which no step explains: {message.body}"
                    site.ledger.report(Broken.FALSE_ALARM, finding.sender, text)


class Silence:
    """Begins when the cluster is healthy. Nothing bad may be done to it until `check`."""

    STARVED_SECONDS_MAX = 5

    def __init__(self, site: Site) -> None:
        self._site, self._clock = site, site.patience.workers
        self._messages, self._starved = len(site.inbox.messages), self._clock.starved_seconds

    def check(self) -> None:
        for message in self._site.inbox.messages[self._messages :]:
            if message.event == "problem":
                if self._clock.starved_seconds - self._starved > self.STARVED_SECONDS_MAX:
                    raise Undecided(f"{Broken.FALSE_ALARM}: {message.body}")
                raise Violation(Broken.FALSE_ALARM, message.body)


def _majority_objection(site: Site) -> str:
    site.observe()
    if Limit.ALARM in site.model.exceeded and site.write_anywhere():
        site.model.exceeded.discard(Limit.ALARM)
    errors = map(site.write_error, sorted(site.model.writers))
    error = next(filter(None, errors), "")
    if error and _is_alarm_justified(site):
        site.exceed(Limit.ALARM)
    return error


def _slow_objection(site: Site) -> str:
    """A majority also writes if it needs a slow voter, unless that has megabytes to fetch."""
    site.observe()
    patient = site.model.without(SLOWING)
    has_backlog = {
        "log-truncated",
        "runaway",
        "large-compaction",
        "interrupted-snapshot",
    }.intersection(site.taken)
    if site.model.must_write or has_backlog or patient.doubtful or not patient.must_write:
        return ""
    error = site.write_error(min(patient.healthy & patient.voters), SLOW_CALL_SECONDS)
    return "" if error and _is_alarm_justified(site) else error


def _is_alarm_justified(site: Site) -> bool:
    """Does an alarm name a member that has its cause, and cannot clear it yet?"""
    model = site.model
    hindered = model.under(Effect.IMPAIRS, Effect.BREAKS) | model.absent | model.stuck
    causes = {
        pb.CORRUPT: model.harmed(Harm.STORE) & hindered,
        pb.NOSPACE: hindered if "full-disk" in site.taken else (),
    }
    with suppress(grpc.RpcError):
        alarms = (
            site.clients[min(model.healthy or model.voters)].etcd.alarm(pb.AlarmRequest.GET).alarms
        )
        is_tie = any((alarm.memberID, alarm.alarm) == (0, pb.CORRUPT) for alarm in alarms)
        if is_tie and site.distrusted and len(model.healthy) == 1:  # too few to outvote it
            return True
        return any(alarm.memberID in map(site.ids.get, causes[alarm.alarm]) for alarm in alarms)
    return False


def check_minority(site: Site) -> None:
    """No member reads or writes without a majority, not even a leader that was just cut off."""
    model = site.model
    names = [m.name for m in site.awake if m.name in model.outvoted or model.cannot_write]
    with ThreadPoolExecutor(2 * len(site.machines)) as pool:
        reads = {name: pool.submit(site.has, name, b"any", serializable=False) for name in names}
        writes = {name: pool.submit(site.write_error, name) for name in names}
    for name in names:
        has_read, has_written = reads[name].result() is not None, not writes[name].result()
        if has_read or has_written:
            site.observe()  # the voters may have changed
            if name in model.outvoted or (has_written and model.cannot_write):
                kind, deed = (Broken.FORKED, "writes") if has_written else (Broken.STALE, "reads")
                raise Violation(kind, f"{name} {deed} without a majority", name)


def _check_forgetful(site: Site) -> None:
    """A member that has lost its votes never serves. Beside a majority, it exits with advice."""
    model = site.model

    def objection() -> str:
        site.observe()
        changing = model.joining | model.leaving | model.wiped
        for machine in site.named(model.harmed(Harm.FORGOT) - changing):
            if site.has(machine.name, b"any", serializable=True) is not None:
                raise Violation(Broken.NOT_REFUSED, f"{machine.name} serves without its log")
            is_undisturbed = machine.name not in model.under(*set(Effect) - {Effect.WARNS})
            if is_undisturbed and not site.may_exit_until.get(machine.name):
                _check_way_back(machine)
            must_refuse = model.must_write and model.is_exact and is_undisturbed
            if must_refuse and not (machine.last_exit or _waits_alone(site, machine)):
                return f"{machine.name} runs without its log"
        return ""

    site.patience.require(Broken.NOT_REFUSED, STATUS_SECONDS, objection)


def _waits_alone(site: Site, machine: Machine) -> bool:
    """Beside backups, it waits if its flags name no member that could refuse it."""
    listed = "".join(flag for flag in machine.flags if flag.startswith("--initial-cluster="))
    return site.model.healthy.isdisjoint(re.findall(r"[=,](\w)=", listed)) and machine.is_waiting


def _check_way_back(machine: Machine) -> None:
    if (ended := machine.last_exit) and not (ended.code and WAY_BACK.search(ended.stderr)):
        raise Violation(Broken.ADVICE, f"{machine.name} has lost its log, and says only {ended}")
    if ended and says(ended.stderr, wording("raft_log.committed_entries_lost")):
        # Only a leader can tell it that, so it could have voted before.
        raise Violation(Broken.NOT_REFUSED, f"{machine.name} took part in Raft without its log")


def _check_readiness(site: Site) -> None:
    """A member whose store was harmed is ready only with its data."""
    for machine in site.awake:
        if machine.name in site.model.harmed(Harm.STORE) and not site.ledger.allows_loss:
            with suppress(OSError, HTTPException):
                is_ready = http_get(f"{machine.probe_url}/readyz")[0] == 200
                if is_ready and site.has(machine.name, site.old_key, serializable=True) is False:
                    raise Violation(Broken.LOST, f"{machine.name} is ready without its data")


def _check_one_history(site: Site) -> None:
    """A rollback may lose writes, but members that serve linearizable reads still agree.

    That does not hold if the image may win a tie-breaker, or remembers other voters.
    """
    has_fixed_voters = len(site.machines) <= 3 and not {"join", "remove", "replace"} & {*site.taken}
    if has_fixed_voters and not site.model.had_tie_breaker and (key := site.write_anywhere()):
        for machine in site.awake:
            if site.has(machine.name, key, serializable=False) is False:
                raise Violation(Broken.STALE, f"{machine.name} lacks {key}, which was just written")
