"""Every status code is in one table, and has an entry in the reference."""

import re
from graphlib import TopologicalSorter

from kvshim.admin.status_codes import StatusCode
from kvshim.cli.code_help import sections
from scripts import status_codes as reference
from tests.project.sources import ROOT

TABLE = ROOT / "kvshim" / "admin" / "status_codes.py"


def other_sources():
    return {path: path.read_text() for path in ROOT.glob("kvshim/**/*.py") if path != TABLE}


def test_reference_is_current():
    assert reference.PAGE.read_text() == reference.page(), "run `python -m scripts.status_codes`"


def test_reference_has_each_code_once():
    listed = [code for entries in sections().values() for code in entries]
    assert sorted(listed) == sorted(StatusCode)


def test_no_cause_is_built_outside_the_table():
    builds = re.compile(r"\bCause\(|\breplace\([^)]*\bcode=")
    assert not [path for path, source in other_sources().items() if builds.search(source)]


def test_each_code_of_the_table_is_reported_somewhere():
    built = re.findall(r"StatusCode\.(\w+)\.cause\(", "".join(other_sources().values()))
    assert set(built) == {code.name for code in StatusCode}


def test_rules_name_only_listed_codes_and_leave_one_cause_of_each_incident():
    hidden = {}
    for code in StatusCode:
        rule = code.rule
        in_status = (*rule.hides, *rule.hides_if_critical, *rule.hides_on_member)
        hidden[code] = (*in_status, *rule.supersedes, *rule.covers)
    ordered = TopologicalSorter(hidden).static_order()  # raises if two codes hide each other
    assert set(ordered) == set(StatusCode)
