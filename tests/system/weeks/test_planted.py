"""The planted bugs still fit the source, and cover the manual. test_weeks.py runs their weeks."""

import re
from dataclasses import replace
from itertools import chain

from tests.support.sections import section
from tests.system.operators.planted import ON_BAD_DAYS
from tests.system.weeks.planted import BUGS
from tests.system.weeks.setups import Variant
from tests.system.weeks.verdicts import Broken, Result, Verdict


def test_every_bug_applies_to_the_source():
    groups = [*(bug.edits for bug in BUGS.values()), *(edits for edits, _ in ON_BAD_DAYS.values())]
    for edit in chain(*groups):
        compile(edit.applied(), edit.file, "exec")


def test_every_promise_has_a_bug():
    page = section("limits.md", "Fault tolerance").replace("\n  ", " ")
    promises = re.findall(r"(?m)^- (.*)", page)
    quoted = {bug.promise for bug in BUGS.values()}
    assert promises
    assert not [promise for promise in promises if not any(words in promise for words in quoted)]
    assert not [words for words in quoted if words not in page]


def test_every_setup_has_a_bug():
    setups = [{bug.week.shape, *bug.week.variants} for bug in BUGS.values()]
    assert not {"one", "standby", "pair", "three", *Variant}.difference(*setups)
    assert any(setup.isdisjoint({Variant.NO_BACKUPS, Variant.BUCKET}) for setup in setups)


def test_failure_for_another_reason_does_not_count():
    bug = BUGS["reads-without-a-quorum"]
    found = Result("", Verdict.FAILED, Broken.STALE, "b reads without a majority", taken=["kill"])
    assert bug.explains(found)
    assert not bug.explains(replace(found, verdict=Verdict.EXCUSED))
    assert not bug.explains(replace(found, kind=Broken.HARNESS))
    assert not bug.explains(replace(found, text="a lacks a key"))
    assert not bug.explains(replace(found, taken=[]))
    assert not replace(bug, limit="rollback").explains(found)
