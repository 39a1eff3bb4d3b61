"""Lives through one week, and prints its result. `launch` runs this in namespaces of its own."""

import json
import os
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random

import grpc

from tests.support.logs import require_no_unexpected_error
from tests.support.waiting import repeating
from tests.system.weeks import healing, judge, membership
from tests.system.weeks.front_ends import FrontEndSite
from tests.system.weeks.machine import NAMES, Machine
from tests.system.weeks.model import EVERYONE, Condition, Effect
from tests.system.weeks.patience import SAMPLE_SECONDS
from tests.system.weeks.plan import FOLLOWER, LEADER, Turn, Week
from tests.system.weeks.previous_release import is_known_fault
from tests.system.weeks.setups import SIZES, Variant
from tests.system.weeks.site import NOTIFY_SECONDS, Site, say
from tests.system.weeks.steps import STEPS
from tests.system.weeks.steps.step import EXITS
from tests.system.weeks.verdicts import Broken, Limit, Result, Undecided, Verdict, Violation


@dataclass(slots=True)
class _Lasting:
    condition: Condition
    needs: frozenset[str]
    rest: Iterator[None]
    last_turn: int
    began: float
    messages: int


class Run:
    def __init__(self, site: Site, week: Week) -> None:
        self.overlaps: set[str] = set()
        self._site, self._week = site, week
        self._lasting: list[_Lasting] = []
        self._unhealed: set[str] = set()
        """Steps that have ended, but whose harm may remain."""
        self._touched: set[str] = set()

    def live(self) -> None:
        site = self._site
        self._form()
        for at, turn in enumerate(self._week.turns):
            self._begin(turn, at)
            while due := [lasting for lasting in self._lasting if lasting.last_turn <= at]:
                self._end(due[-1])
        while self._lasting:
            self._end(self._lasting[-1])
        say("all faults are lifted")
        status = healing.heal(site)
        judge.require_exit_code(site, site.members[-1], "kvshim status --check", 0)
        healing.check_removed(site)
        healing.check_data(site)
        judge.check_prediction(site, site.members[0].status() or status, self._touched)
        for log in site.logs.glob("*.log"):
            try:
                require_no_unexpected_error(log)
            except AssertionError as error:
                raise Violation(Broken.TRACEBACK, str(error)) from None

    def _form(self) -> None:
        site, week = self._site, self._week
        machines = [site.add_machine(name) for name in NAMES[: SIZES[week.shape]]]
        if Variant.MIXED in week.variants:
            site.install_previous_release(machines[-1])
        if any(turn.step.startswith("heartbeat") for turn in week.turns):  # each costs a process
            machines[0].set_flags(f"--heartbeat-url-file={site.inbox.heartbeat_file}")
        membership.form(site)
        for _ in range(40):
            site.old_key = site.write_anywhere() or site.old_key
        first = machines[0]
        if week.shape == "pair":
            site.model.had_tie_breaker = True
            judge.require_exit_code(site, first, "kvshim roles --tie-breaker backups", 0)

        def lacks_backup() -> str:
            reports = first.status().get("backups") or ()
            return "" if any(report["proved_ms"] for report in reports) else "there is no backup"

        def lacks_watch() -> str:
            """A watch that begins only after a fault cannot show what that fault skips."""
            late = [m.name for m in machines if not site.clients[m.name].has_watched]
            return f"no watch has begun on {late}" if late else ""

        if site.has_backups:
            site.patience.require(Broken.BACKUPS, 90, lacks_backup, 1)
        site.patience.require(Broken.CACHE, 30, lacks_watch, 0.1)
        healing.heal(site)

    def _begin(self, turn: Turn, at: int) -> None:
        site, model, step = self._site, self._site.model, STEPS[turn.step]
        site.observe()
        site.random = Random(f"{self._week.seed} {turn.step} {turn.target}")
        machine = self._choose_machine(turn)
        if machine is None or not step.fits(len(model.members), site.variants):
            say("left out:", turn)
            return
        name = machine.name if step.hits is None else step.hits
        self._free(self._parts((*step.holds, *step.needs), name))
        while rivals := [each for each in self._lasting if step.ends(STEPS[each.condition.step])]:
            self._end(rivals[-1])
        condition = Condition(step.name, name, step.effect, self._parts(step.holds, name))
        was_calm = model.is_calm
        is_promised = model.is_pair and was_calm and judge.may_fail(machine.status())
        others = {lasting.condition.step for lasting in self._lasting}
        others |= self._unhealed if model.harms else set()
        is_failover = was_calm and step.effect in (Effect.STOPS, Effect.ISOLATES)
        if is_failover:  # so that a new leader always inherits a lease
            with suppress(grpc.RpcError):
                site.clients[machine.name].add_event()
        say(step.name, name)
        model.conditions = [*model.conditions, condition]
        site.taken.append(step.name)
        rest, messages = step.action(site, machine), len(site.inbox.messages)
        if not self._advance(step.name, rest):
            say("left out:", turn)
            model.conditions = model.conditions[:-1]
            site.taken.pop()
            return
        self.overlaps |= {" ".join(sorted((step.name, other))) for other in others}
        self._touched.add(name)
        needs, last_turn = self._parts(step.needs, name), at + (turn.span if step.lasts else 0)
        self._lasting.append(
            _Lasting(condition, needs, rest, last_turn, time.monotonic(), messages)
        )
        least_until = time.monotonic() + step.seconds
        if step.effect is Effect.ISOLATES:
            judge.check_minority(site)
        time.sleep(max(0, least_until - time.monotonic()))
        if is_promised and step.alarms:
            judge.require_survivor(site)
        if is_failover:
            judge.check_failover(site)
        judge.check(site)
        judge.check_status(site)

    def _end(self, lasting: _Lasting) -> None:
        site, model, condition = self._site, self._site.model, lasting.condition
        self._free(lasting.needs - condition.holds)
        step = STEPS[condition.step]
        has_lasted = time.monotonic() - lasting.began > 2 * NOTIFY_SECONDS
        concerns_cluster = step.hits is not None or condition.machine in model.voters
        if step.alarms and has_lasted and concerns_cluster and model.healthy & model.voters:
            judge.require_message(site, step.name, lasting.messages, condition.machine)
        if step.lasts:
            say("end of", step.name, condition.machine)
        self._advance(step.name, lasting.rest)
        self._lasting.remove(lasting)
        model.conditions = [other for other in model.conditions if other is not condition]
        if step.lasts or step.effect is not Effect.NONE:
            judge.check(site)

    def _free(self, parts: frozenset[str]) -> None:
        while holders := [lasting for lasting in self._lasting if lasting.condition.holds & parts]:
            self._end(holders[-1])

    def _advance(self, name: str, rest: Iterator[None]) -> bool:
        """Run a step up to its `yield`. False if it has ended instead."""
        harms = dict(self._site.model.harms)
        has_yielded = next(rest, StopIteration) is None
        if not harms:
            self._unhealed.clear()
        if any(harms.get(machine) != now for machine, now in self._site.model.harms.items()):
            self._unhealed.add(name)
        return has_yielded

    def _choose_machine(self, turn: Turn) -> Machine | None:
        """The target or, if other steps hold the parts that this one needs, a free member."""
        site, step = self._site, STEPS[turn.step]

        def is_target(machine: Machine) -> bool:
            return turn.target in (
                machine.name,
                LEADER if machine.name == site.leader else FOLLOWER,
            )

        def is_free(machine: Machine) -> bool:
            parts = self._parts((*step.holds, *step.needs), step.hits or machine.name)
            return not any(map(site.model.is_held, parts))

        settled = site.named(site.model.members - site.model.joining - site.model.leaving)
        return max(
            settled, key=lambda machine: (is_free(machine), is_target(machine)), default=None
        )

    def _parts(self, patterns: tuple[str, ...], machine: str) -> frozenset[str]:
        names = self._site.model.members if machine == EVERYONE else [machine]
        if Variant.BUCKET in self._site.variants:  # only a folder keeps a process from exiting
            patterns = tuple(pattern for pattern in patterns if pattern != EXITS)
        return frozenset(pattern.format(name) for pattern in patterns for name in names)


def judge_week(site: Site, week: Week, run: Run) -> Result:
    result, failure = Result(str(week)), None
    try:
        with (
            repeating(site.patience.sample, SAMPLE_SECONDS),
            repeating(site.supervise, 0.2),
            repeating(judge.Recipient(site).read, 0.2),
        ):
            run.live()
    except Undecided as error:
        result.verdict, result.text = Verdict.UNDECIDED, str(error)
    except Violation as error:
        failure = error
    except Exception:
        failure = Violation(Broken.HARNESS, traceback.format_exc())
    # What a client has seen counts however busy the machine was.
    if failure := next(iter(site.ledger.violations), failure):
        result.verdict, result.kind, result.text = Verdict.FAILED, failure.kind, str(failure)
        old = {machine.name for machine in site.members if machine.program != site.program}
        if is_known_fault(failure, site.taken, site.model, old):
            site.exceed(Limit.PREVIOUS_RELEASE)
            result.verdict = Verdict.EXCUSED
    result.limits, result.overlaps = sorted(site.limits), sorted(run.overlaps)
    result.taken, result.writes = site.taken, site.ledger.writes
    result.starved_seconds = round(site.patience.starved_seconds, 1)
    return result


def main() -> None:
    if os.getpid() > 10:
        sys.exit("a week needs namespaces of its own: run `make bad-weeks`")
    logs, line, program, flags = json.loads(sys.argv[1])
    say(line)
    week = Week.parse(line)
    for_steps = (flag for turn in week.turns for flag in STEPS[turn.step].flags)
    kind = FrontEndSite if Variant.POSTGRES in week.variants else Site
    site = kind(Path(logs), program, [*for_steps, *flags], week.variants)
    threading.excepthook = lambda raised: site.ledger.violations.append(
        Violation(Broken.HARNESS, "".join(traceback.format_exception(raised.exc_value)))
    )
    run = Run(site, week)
    result = judge_week(site, week, run)
    messages = (f"{message.title}\n{message.body}\n\n" for message in site.inbox.messages)
    (site.logs / "messages.txt").write_text("".join(messages))
    with (site.logs / "processes.txt").open("w") as file:
        subprocess.run(["ps", "-wweo", "pid,stat,time,wchan:24,args"], stdout=file, check=False)
    say(result.verdict, result.kind, result.text)
    print(json.dumps(asdict(result)), flush=True)
    os._exit(0)  # steps may still last, and the keeper ends them all


if __name__ == "__main__":
    main()
