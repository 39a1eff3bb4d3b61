"""Which notifications a week accepts, and which it waits for."""

import re

import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.notifications.messages import Occasion, compose, signature
from tests.support.datastore import REPOSITORY
from tests.support.receiver import Received
from tests.system.weeks import alarms
from tests.system.weeks.model import NOBODY, Condition, Effect, Harm, Model
from tests.system.weeks.steps import STEPS

KILL, SHARE = Condition("kill", "a", Effect.STOPS), Condition("share-down", NOBODY, Effect.WARNS)


def sent(code, text, sender="b", occasion=Occasion.PROBLEM):
    cause = StatusCode(code).cause(text, "look")
    message = compose(occasion, [cause], "it waits", signature(sender, "host", 0))
    return Received(message.title, message.body)


def cluster(*conditions):
    return Model(set("abc"), set("abc"), conditions=list(conditions))


@pytest.mark.parametrize(
    ("condition", "message", "is_right"),
    [
        (KILL, sent("not-reached", "a is unreachable"), True),
        (KILL, sent("not-reached", "c is unreachable"), False),
        (KILL, sent("disk-hangs", "a disk write on a has been stalled"), False),
        (KILL, sent("no-quorum", "no leader"), False),
        (KILL, sent("no-quorum", "no leader", sender="a"), True),
        (KILL, sent("backup-failing", "b cannot send"), False),
        (SHARE, sent("backup-failing", "b cannot send"), True),
        (SHARE, sent("not-reached", "a is unreachable"), False),
    ],
)
def test_message_must_name_the_right_problem_and_machine(condition, message, is_right):
    model, explanations = cluster(condition), alarms.Explanations()
    explanations.note(alarms.explained(model), 0, 0)
    (finding,) = alarms.findings(message)
    assert alarms.is_about(finding, condition.step, condition.machine, model) == is_right
    assert explanations.unexplained(message) == ([] if is_right else [finding])


def test_damage_explains_only_the_repair_of_its_machine():
    model, explanations = cluster(), alarms.Explanations()
    model.harms["a"] = {Harm.STORE}
    explanations.note(alarms.explained(model), 0, 0)
    for name in "ab":
        message = sent("repaired", f"the store of {name}, at noon", occasion=Occasion.REPAIRED)
        assert bool(explanations.unexplained(message)) == (name == "b")


def test_old_copy_explains_only_the_refill_of_its_own_log():
    model = cluster(Condition("copy-boots-first", "a", Effect.BREAKS))
    explanations = alarms.Explanations()
    explanations.note(alarms.explained(model), 0, 0)
    for name in "ab":
        message = sent("repaired", f"the log of {name}, at noon", occasion=Occasion.REPAIRED)
        assert bool(explanations.unexplained(message)) == (name == "b")


def test_fault_explains_an_absence_only_for_a_while():
    explanations = alarms.Explanations()
    explanations.note(alarms.explained(cluster(KILL)), 0, 0)
    explanations.note(alarms.explained(cluster()), alarms.LINGER_SECONDS + 1, 0)
    assert explanations.unexplained(sent("not-reached", "a is unreachable"))


def test_recent_lack_of_cpu_explains_an_absence_but_no_damage():
    explanations, absent = alarms.Explanations(), sent("not-reached", "a is unreachable")
    explanations.note((), 0, 0)
    explanations.note((), 1, 100)
    assert not explanations.unexplained(absent)
    assert explanations.unexplained(sent("store-damaged", "the store of a is damaged"))
    explanations.note((), 100, 100)
    assert explanations.unexplained(absent)


def test_resolved_problem_does_not_count_for_a_later_fault():
    messages = [sent("not-reached", f"{name} is unreachable") for name in "ac"]
    messages.append(sent("not-reached", "a is unreachable", "c", Occasion.RESOLVED))
    assert {finding.subject for finding in alarms.told(messages, 2)} == {"c"}
    assert {finding.subject for finding in alarms.told(messages, 0)} == {"a", "c"}


def test_tables_name_only_steps_and_documented_codes():
    documented = re.findall(r"(?m)^### (.*)", (REPOSITORY / "docs/status-codes.md").read_text())
    used = alarms.TIMEOUTS.union(*alarms.BY_STEP.values(), *alarms.BY_HARM.values())
    assert used <= set(documented)
    assert set(alarms.BY_STEP) <= set(STEPS)
