"""The parts of the search that need no cluster."""

import re
import time
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.logs import require_no_unexpected_error
from tests.support.sections import section
from tests.support.waiting import repeating
from tests.system.weeks.ledger import Ledger, Version
from tests.system.weeks.model import Condition, Effect, Harm, Model, Witness
from tests.system.weeks.patience import Patience
from tests.system.weeks.previous_release import KNOWN_FAULTS, is_known_fault
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Broken, Limit, Undecided, Violation

KEY = b"key"


def written_twice():
    ledger = Ledger()
    old, new = Version(2, ledger.new_value(KEY)), Version(3, ledger.new_value(KEY))
    ledger.wrote("a", KEY, old, guard=0, floor=1)
    ledger.wrote("a", KEY, new, guard=2, floor=2)
    return ledger, old, new


def kinds(ledger):
    return {violation.kind for violation in ledger.violations}


@pytest.mark.parametrize("kept", [None, 3, 1])
@pytest.mark.parametrize(
    ("listing", "revision", "floor", "broken"),
    [
        (lambda old, new: {KEY: new}, 3, 3, set()),
        (lambda old, new: {KEY: old}, 2, 2, set()),
        (lambda old, new: {KEY: old}, 2, 3, {Broken.STALE}),
        (lambda old, new: {KEY: old}, 3, 3, {Broken.LOST}),
        (lambda old, new: {}, 3, 3, {Broken.LOST}),
        (lambda old, new: {KEY: Version(3, old.value)}, 3, 3, {Broken.FORKED}),
        (lambda old, new: {KEY: Version(4, new.value)}, 4, 3, {Broken.FORKED}),
        (lambda old, new: {KEY: Version(3, new.value[:-1])}, 3, 3, {Broken.DAMAGED}),
    ],
)
def test_ledger_judges_a_list(listing, revision, floor, broken, kept):
    ledger, old, new = written_twice()
    if kept:
        ledger.may_lose(after=kept)
    ledger.listed("b", b"", listing(old, new), revision, floor)
    assert kinds(ledger) == (broken & {Broken.DAMAGED} if kept == 1 else broken)


def test_only_a_member_whose_data_can_be_outdated_may_wait():
    model = Model(members=set("abcde"), voters=set("abcde"), exceeded=set(Limit))
    model.harms = {"a": {Harm.STORE, Harm.ROLLBACK}, "b": {Harm.OUTDATED}, "c": {Harm.FORGOT}}
    model.conditions = [
        Condition("power-cut", "d", Effect.STOPS),
        Condition("unmounted-disk", "e", Effect.BREAKS),
    ]
    assert set(filter(model.may_wait, "abcdef")) == set("bcef")


def test_rollback_excuses_neither_writes_of_the_image_nor_those_after_the_healing():
    for is_image_kept in (False, True):
        ledger, old, _ = written_twice()
        ledger.may_lose(after=2)
        ledger.listed("a", b"", {KEY: old}, 2, 3)
        ledger.begin_again()
        if is_image_kept:
            ledger.wrote("a", KEY, Version(3, ledger.new_value(KEY)), guard=2, floor=2)
        assert not kinds(ledger)
        ledger.listed("a", b"", {KEY: old} if is_image_kept else {}, 3, 2)
        assert kinds(ledger) == {Broken.LOST}


def test_ledger_accepts_exactly_the_named_loss():
    ledger, old, new = written_twice()
    ledger.wrote("a", b"other", other := Version(4, ledger.new_value(b"other")), guard=0, floor=3)
    assert ledger.gone({KEY: old}) == {KEY: new, b"other": other}
    ledger.accept_loss(keys=[b"other"])
    assert ledger.gone({KEY: old}) == {KEY: new}
    ledger.accept_loss(after=2)
    assert (ledger.gone({KEY: old}), ledger.gone({}), ledger.revision) == ({}, {KEY: old}, 2)


@pytest.mark.parametrize(
    ("previous", "revision", "broken"),
    [
        (lambda old, new: None, 2, set()),
        (lambda old, new: old, 3, set()),
        (lambda old, new: None, 3, {Broken.PREVIOUS}),
        (lambda old, new: new, 3, {Broken.PREVIOUS}),
        (lambda old, new: old, 4, {Broken.PREVIOUS}),
        (lambda old, new: Version(2, b""), 3, {Broken.DAMAGED}),
    ],
)
def test_ledger_judges_a_previous_value(previous, revision, broken):
    ledger, old, new = written_twice()
    ledger.replaced("b", KEY, previous(old, new), revision)
    assert kinds(ledger) == broken


def test_ledger_notices_an_outdated_guard():
    ledger, old, _ = written_twice()
    ledger.wrote("b", KEY, Version(4, ledger.new_value(KEY)), guard=old.revision, floor=3)
    assert kinds(ledger) == {Broken.LOST}


@pytest.mark.parametrize(("seconds_left", "broken"), [(-1, set()), (3600, {Broken.LOST})])
def test_leased_key_may_vanish_only_after_its_time(seconds_left, broken):
    ledger, _, _ = written_twice()
    ledger.may_vanish(KEY, time.monotonic() + seconds_left)
    ledger.saw("b", KEY, Version(4, None))
    assert kinds(ledger) == broken


def cluster(voters, **effects):
    conditions = [Condition("step", name, effect) for name, effect in effects.items()]
    return Model(set("abc"), set(voters), conditions=conditions)


def test_model_demands_nothing_of_a_majority_that_needs_a_doubtful_voter():
    assert cluster("abc", a=Effect.STOPS, b=Effect.WARNS).must_write
    assert cluster("abc", a=Effect.STOPS, b=Effect.ISOLATES).cannot_write
    doubtful = cluster("abc", a=Effect.STOPS, b=Effect.IMPAIRS)
    assert (doubtful.must_write, doubtful.cannot_write) == (False, False)


def test_model_knows_who_reaches_no_majority():
    assert cluster("abc", a=Effect.ISOLATES, b=Effect.IMPAIRS).outvoted == {"a"}
    assert cluster("abc", a=Effect.STOPS, b=Effect.STOPS, c=Effect.IMPAIRS).outvoted == set("abc")
    assert cluster("a", a=Effect.ISOLATES).outvoted == set("bc")
    assert not cluster("abc", a=Effect.STOPS, b=Effect.BREAKS).outvoted


def test_model_demands_writes_of_standbys_and_of_a_sole_voter_that_is_cut_off():
    assert cluster("a").writers == set("abc")
    assert cluster("a", a=Effect.ISOLATES).writers == {"a"}
    assert not cluster("a", a=Effect.STOPS).writers
    assert not cluster("ab", a=Effect.ISOLATES).writers


def test_model_counts_exactly_beside_a_frozen_disk():
    assert list(cluster("abc").may_fail) == [1]
    assert list(cluster("abc", a=Effect.IMPAIRS).may_fail) == [0, 1]
    model = cluster("abc")
    model.conditions.append(Condition("frozen-disk", "a", Effect.IMPAIRS))
    assert (list(model.may_fail), model.cannot_write) == ([0], False)
    model.conditions.append(Condition("kill", "b", Effect.STOPS))
    assert model.cannot_write


def test_previous_release_excuses_only_a_failure_in_which_its_member_has_a_part(monkeypatch):
    def is_excused(model, kind, *members):
        return is_known_fault(Violation(kind, "", *members), ["step"], model, {"c"})

    assert not is_excused(cluster("abc"), Broken.FORKED, "c")
    monkeypatch.setitem(KNOWN_FAULTS, "step", (Broken.FORKED,))
    assert is_excused(cluster("abc"), Broken.FORKED, "c")
    assert is_excused(cluster("abc", c=Effect.BREAKS), Broken.FORKED)
    assert not is_excused(cluster("abc", c=Effect.BREAKS), Broken.FORKED, "a")
    assert not is_excused(cluster("abc", a=Effect.BREAKS), Broken.FORKED)
    assert not is_excused(cluster("abc"), Broken.LOST, "c")


def test_model_keeps_what_the_oldest_image_or_a_witness_holds():
    model = cluster("abc")
    model.witness = Witness(KEY, {"c"}, 9)
    assert model.revision_kept(Harm.FORGOT) == 9
    model.harms, model.images = {name: {Harm.ROLLBACK} for name in "ab"}, {"a": 5, "b": 7}
    assert model.revision_kept(Harm.ROLLBACK) == 5
    model.witness.holders.clear()
    assert model.revision_kept(Harm.FORGOT) == 0


def test_model_excuses_a_loss_only_beyond_a_limit():
    assert {cluster("abc").limit_of("a", harm) for harm in Harm} == {None}
    assert {cluster("a").limit_of("b", harm) for harm in Harm} == {None}
    assert cluster("a").limit_of("a", Harm.STORE) is None
    assert cluster("a").limit_of("a", Harm.LOG) is Limit.LOST_MAJORITY
    assert cluster("abc", b=Effect.STOPS).limit_of("a", Harm.FORGOT) is None
    assert cluster("abc", b=Effect.STOPS).limit_of("a", Harm.ROLLBACK) is Limit.ROLLBACK


def test_missed_deadline_of_a_starved_process_is_undecided():
    patience = Patience(lambda: {"1": 1000 * time.monotonic()})
    with repeating(patience.sample, 0.01), pytest.raises(Undecided):
        patience.require(Broken.NO_WRITES, 0.05, lambda: "late", 0)


def test_missed_deadline_of_a_process_that_had_a_cpu_is_a_failure():
    patience = Patience(lambda: {"1": 0.0})
    with pytest.raises(Violation):
        patience.require(Broken.NO_WRITES, 0.05, lambda: patience.sample() or "late", 0.06)


@pytest.mark.parametrize(
    ("kind", "verdict"), [(Broken.BACKUPS, Undecided), (Broken.NO_WRITES, Violation)]
)
def test_starved_worker_excuses_a_late_backup_but_no_late_write(kind, verdict):
    patience = Patience(lambda: {"1": 0.0}, Patience(lambda: {"2": 1e9 * time.monotonic()}))
    with pytest.raises(verdict):
        patience.require(kind, 0.05, lambda: time.sleep(0.06) or patience.sample() or "late", 0)


def test_manual_lists_every_limit_and_step():
    limits = section("limits.md", "Fault tolerance")
    assert set(re.findall(r"(?m)^\| `(.*?)`", limits)) == set(Limit)
    page = Path(__file__).with_name("README.md").read_text()
    assert [name for name in STEPS if f"`{name}`" not in page] == []
    assert set(KNOWN_FAULTS) <= set(STEPS)


def test_failed_storage_excuses_errors_only_until_the_next_start(tmp_path):
    def check(*events):
        log = tmp_path / "a.log"
        log.write_text("".join(f'{{"msg":"{event}"}}\n' for event in events))
        require_no_unexpected_error(log)

    check(LogEvent.STARTING, LogEvent.STORAGE_FAILED, LogEvent.FAULT)
    with pytest.raises(AssertionError, match=LogEvent.FAULT):
        check(LogEvent.STORAGE_FAILED, LogEvent.STARTING, LogEvent.FAULT)
