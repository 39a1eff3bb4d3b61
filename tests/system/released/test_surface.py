"""Programs that were written against a release keep working: no fact of surface.txt is lost."""

import pytest

from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import RELEASES
from tests.system.released import surface
from tests.system.released.surface import UNRELEASED, broken_promises, recorded

pytestmark = pytest.mark.ci

DIGESTS = {
    "0.1.0": "daa8d4206d9943b0",
    "0.2.0": "0c013c44d680cfe4",
    "0.3.0": "6973bb925bd6443b",
    "0.4.0": "3ffacdddc4ad4281",
    "0.5.0": "0a56710ff153d9d7",
    "0.6.0": "305373dbcead8a1b",
    "0.7.0": "410829ec36b8a2e7",
}
"""Of each release's lines. A lost fact is brought back or corrected below, never deleted."""

_HEALTH = "`etcd_server_health_success` and `etcd_server_health_failures` are counters"
CORRECTIONS = {
    "exit of join --no-start when interrupted: 0": "An interrupted command exits with 130",
    "exit of status under the alarm NOSPACE: 0": "`kvshim status` exits with 3",
    'flag --cors defaults to "*"': "The default of `--cors` is empty",
    "metric etcd_server_health_failures is a gauge with labels ()": _HEALTH,
    "metric etcd_server_health_success is a gauge with labels ()": _HEALTH,
    'option import --bump-revision defaults to "1000000000"': "`kvshim import` without",
}
"""Released facts that were wrong results, each with the start of its note in CHANGELOG.md."""

RECORD = surface.read()
NOTES = """# Changelog
## 0.3.0
- Not a correction.
### Corrected results in 0.3.0
- The sum is
  now right.
### Going back to 0.2.0
- Not one either.
## 0.2.0
### Corrected results in 0.2.0
- An older one.
"""


@pytest.fixture(scope="module")
def facts(tmp_path_factory: pytest.TempPathFactory) -> set[str]:
    return surface.observe(None, tmp_path_factory.mktemp("surface"))


@pytest.mark.long
@pytest.mark.timeout(400)  # the fixture runs many commands
@pytest.mark.xdist_group("surface")
def test_surface_of_every_release_still_holds(facts: set[str]):
    changelog = (REPOSITORY / "CHANGELOG.md").read_text()
    broken = list(broken_promises(RECORD, facts, CORRECTIONS, changelog))
    assert not broken, "\n".join(["see CONTRIBUTING.md, 'The public surface'", *broken])


@pytest.mark.long
@pytest.mark.timeout(400)  # the fixture runs many commands
@pytest.mark.xdist_group("surface")
def test_surface_that_is_not_released_yet_is_recorded(facts: set[str]):
    now = recorded(RECORD, facts).keys()
    changes = [f"+ {fact}" for fact in sorted(now - RECORD.keys())]
    changes += [f"- {fact}" for fact in sorted(RECORD.keys() - now)]
    assert not changes, "\n".join(["run `make surface`, and review the diff", *changes])


def test_surface_file_is_sorted_and_its_released_lines_are_untouched():
    assert surface.FILE.read_text() == surface.text_of(RECORD)
    assert surface.digests(RECORD) == DIGESTS
    assert DIGESTS.keys() == RELEASES.keys() - {"0.8.0"}  # its additions count as unreleased


def test_recording_never_drops_or_changes_a_released_line():
    record = {"gone": "0.1.0", "kept": "0.1.0", "dropped": UNRELEASED, "ripe": UNRELEASED}
    facts = {"kept", "ripe", "new"}
    released = {"gone": "0.1.0", "kept": "0.1.0"}
    assert recorded(record, facts) == released | dict.fromkeys(("ripe", "new"), UNRELEASED)
    assert recorded(record, facts, "0.2.0") == record | dict.fromkeys(("ripe", "new"), "0.2.0")


def test_surface_check_lists_every_lost_fact_of_every_kind():
    lost = {fact.split()[0]: fact for fact, release in RECORD.items() if release != UNRELEASED}
    kinds = "command config exit flag json log make metric option python route variable"
    assert sorted(lost) == kinds.split()
    broken = list(broken_promises(RECORD, RECORD.keys() - lost.values(), {}, ""))
    assert [line.partition(": ")[2] for line in broken] == sorted(lost.values())


@pytest.mark.parametrize(
    ("passage", "excused"),
    [
        ("The sum is now right", True),
        ("An older one", True),
        ("The sum is now wrong", False),
        ("Not a correction", False),
        ("Not one either", False),
        ("", False),
    ],
)
def test_correction_needs_its_note_in_the_changelog(passage: str, excused: bool):
    broken = list(broken_promises({"sum: 3": "0.1.0"}, set(), {"sum: 3": passage}, NOTES))
    assert len(broken) == (0 if excused else 1)


def test_required_option_may_become_optional_but_not_the_other_way():
    one, two, none = (f"option a requires {each}" for each in ("--x", "--x, --y", "no option"))
    assert not list(broken_promises({one: "0.1.0"}, {none}, {}, ""))
    assert list(broken_promises({none: "0.1.0"}, {one}, {}, ""))
    assert list(broken_promises({one: "0.1.0"}, {two}, {}, ""))


def test_correction_of_a_fact_that_holds_or_was_never_released_is_refused():
    corrections = dict.fromkeys(("holds", "unknown"), "The sum")
    assert len(list(broken_promises({"holds": "0.1.0"}, {"holds"}, corrections, NOTES))) == 2
