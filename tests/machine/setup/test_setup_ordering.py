"""A fetch never goes backwards, and only an explicit flag shortens a retention."""

from dataclasses import dataclass, field

import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import KvshimError
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.membership.setup_messages import SetupReply
from kvshim.cluster.operator.settings_counters import members_behind
from kvshim.config.settings_version import VERSION_FILE, SettingsOrder, SettingsVersion
from kvshim.machine.setup import ordering
from kvshim.machine.setup.plan import SetupPlan
from tests.support.messages import pattern, says, wording

OTHER = "192.0.2.2:2380"
BUCKET, NEW_BUCKET = {"backup-to": "s3://old"}, {"backup-to": "s3://new"}


def version(changes):
    """A letter for each change; K is one with --backup-keep."""
    made = SettingsVersion()
    for change in changes:
        made = made.after(change, ["backup-keep"] if change == "K" else [])
    return made


@dataclass
class Members:
    """The changes and the settings of this member, and of the other."""

    own: str = ""
    saved: dict = field(default_factory=lambda: BUCKET)
    others: str = ""
    settings: dict = field(default_factory=lambda: NEW_BUCKET)

    def reply(self):
        return SetupReply(self.settings, {}, {}, changes=version(self.others).changes)

    @property
    def plan(self):
        return SetupPlan(self.saved, dict(self.saved))

    def missed(self):
        return ordering.missed_changes(TERMINAL, self.saved, ordering.other_members(self.plan))

    def require_same_backups(self, *chosen):
        ordering.require_same_backups(self.plan, ordering.other_members(self.plan), chosen)

    def fetched(self, *, overwrites=False):
        ordering.fetch_into(TERMINAL, plan := self.plan, OTHER, overwrites=overwrites)
        return plan


@pytest.fixture
def members(monkeypatch):
    made = Members()
    monkeypatch.setattr(SettingsVersion, "read", lambda: version(made.own))
    monkeypatch.setattr(ordering, "fetch", lambda *_: made.reply())
    monkeypatch.setattr(ordering, "fetch_from_all", lambda *_: {OTHER: made.reply()})
    monkeypatch.setattr(ordering, "peer_addresses", lambda _: ("192.0.2.1:2380", [OTHER]))
    return made


@pytest.mark.parametrize(
    ("own", "other", "order"),
    [
        ("ab", "ab", "SAME"),
        ("a", "abc", "BEHIND"),
        ("aba", "a", "AHEAD"),
        ("ab", "ac", "APART"),
        ("ab", "acd", "APART"),
        ("", "a", "UNKNOWN"),
        ("a", "", "UNKNOWN"),
    ],
)
def test_versions_are_ordered_by_their_changes(own, other, order):
    assert version(own).compared_with(version(other)) is SettingsOrder[order]


def test_version_survives_its_file_and_is_unknown_if_that_is_damaged():
    text = version("aK").text
    assert SettingsVersion.of(text.splitlines()) == version("aK")
    assert SettingsVersion.of(text[:5].splitlines()) == SettingsVersion()


@pytest.mark.parametrize(("own", "others"), [("a", "ab"), ("a", "a"), ("", "a"), ("", "")])
def test_fetch_takes_settings_that_are_not_known_to_be_older(members, own, others):
    members.own, members.others = own, others
    plan = members.fetched()
    assert (plan.shared_changes, plan.fetched_version) == (
        ["--backup-to=s3://new"],
        version(others),
    )


@pytest.mark.parametrize(
    ("own", "others", "refusal"),
    [
        ("ab", "a", wording("setup.older_settings")),
        ("ab", "acd", wording("setup.settings_differ")),
        ("a", "", wording("setup.settings_differ")),
    ],
)
def test_fetch_that_may_go_backwards_needs_a_flag(members, own, others, refusal):
    members.own, members.others = own, others
    with pytest.raises(KvshimError, match=pattern(refusal)):
        members.fetched()
    assert members.fetched(overwrites=True).fetched_version == version(others)

    members.settings = members.saved
    assert members.fetched().fetched_version is None


@pytest.mark.parametrize(
    ("own", "others", "kept"),
    [
        ("a", "aKb", "12h"),
        ("aK", "aKb", "720h"),
        ("", "", "720h"),
        ("", "aK", "12h"),
        ("", "aKb", "720h"),  # 0.7.0 may have set it here after K
    ],
)
def test_only_an_explicit_flag_shortens_the_retention(members, own, others, kept):
    members.own, members.saved = own, {**BUCKET, "backup-keep": "720h"}
    members.others, members.settings = others, {**BUCKET, "backup-keep": "12h"}
    assert members.fetched().settings["backup-keep"] == kept
    ordering.fetch_again(joining := members.plan, members.reply())
    assert joining.settings["backup-keep"] == kept


@pytest.mark.parametrize(("own", "others"), [("ab", "a"), ("ab", "ac"), ("a", "")])
def test_member_that_joins_again_keeps_settings_that_may_be_newer(members, own, others):
    members.own, members.others = own, others
    plan = SetupPlan(members.saved, dict(NEW_BUCKET))
    ordering.fetch_again(plan, members.reply())
    assert (plan.shared_changes, plan.fetched_version) == ([], None)


def test_share_that_this_machine_lacks_has_a_way_on_that_works_here_or_there(members):
    members.own, members.others, members.settings = "a", "ab", {"backup-to": "/var/absent/share"}
    with pytest.raises(KvshimError, match=pattern(wording("setup.lacks_share"))):
        members.missed()
    members.others, members.settings = "abc", NEW_BUCKET
    assert members.missed()


def test_member_that_is_behind_fetches_first(members):
    members.own, members.others = "a", "ab"
    address, plan = members.missed()
    assert (address, plan.shared_changes) == (OTHER, ["--backup-to=s3://new"])


@pytest.mark.parametrize(("own", "others"), [("ab", "a"), ("a", "a"), ("a", ""), ("", "")])
def test_member_that_is_not_known_to_be_behind_fetches_nothing(members, own, others):
    members.own, members.others = own, others
    assert members.missed() is None


@pytest.mark.parametrize(("own", "others"), [("ab", "ac"), ("", "a")])
def test_member_with_equal_settings_takes_the_version(members, own, others):
    members.own, members.others = own, others
    assert members.missed() is None
    members.settings = members.saved
    _, plan = members.missed()
    assert (plan.shared_changes, plan.fetched_version) == ([], version(others))


@pytest.mark.parametrize(
    ("own", "others"), [("ab", "ac"), ("", "a"), ("a", ""), ("", ""), ("a", "a")]
)
@pytest.mark.parametrize("flag", ["backup-to", "backup-key-file"])
def test_change_is_refused_while_it_could_undo_another(members, own, others, flag):
    members.own, members.others = own, others
    members.saved, members.settings = {**BUCKET, flag: "/var/own"}, BUCKET
    with pytest.raises(KvshimError, match=pattern(wording("setup.settings_differ"))):
        members.require_same_backups("notify-file")
    members.require_same_backups(flag)  # as Ansible passes it on each member


def test_second_change_need_not_wait_for_the_others(members):
    members.own, members.others = "ab", "a"
    members.require_same_backups("notify-file")


def test_setup_without_a_change_tells_of_members_that_were_changed_apart(members):
    def conflict():
        return ordering.changed_apart(members.plan, ordering.other_members(members.plan))

    members.own, members.others = "ab", "acd"
    assert says(str(conflict()), wording("setup.settings_differ"))
    members.others = "a"
    assert conflict() is None


def test_only_a_change_of_fetched_settings_is_counted(members):
    def counted(settings, *flags):
        plan = SetupPlan(members.saved, {**members.saved, **settings})
        ordering.count_change(plan, flags)
        return plan.files.get(VERSION_FILE)

    members.own = "a"
    assert counted({"log-level": "debug"}) is None
    assert counted(NEW_BUCKET) == counted(NEW_BUCKET) != counted({"backup-to": "s3://third"})
    assert counted({}, "backup-keep"), "0.7.0 may have set it here, without effect on the others"
    members.own = "aK"
    assert counted({}, "backup-keep") is None
    members.own = "aKb"
    assert counted({}, "backup-keep"), "a member without a version takes only the last change's"


def test_status_notes_only_members_whose_lower_counter_is_known():
    (note,) = members_behind({1: 3, 2: 2, 3: 0, 4: 3}, {2: "two"})
    assert (note.code, note.member_id) == (StatusCode.SETTINGS_BEHIND, 2)
