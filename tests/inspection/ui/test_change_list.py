"""The rows of the page's list."""

from contextlib import closing

from kvshim.inspection import activity
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.values import Decoder
from kvshim.inspection.store_source import StoreSource
from kvshim.inspection.ui import change_list
from kvshim.inspection.ui.parameters import Parameters
from kvshim.inspection.ui.questions import Questions
from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.support import k8s, write_store
from tests.inspection.ui.incidents import CLOSING, OPENED, config, deleted, removed_namespace


def listed(data_dir, question=Questions.changes, **parameters):
    asked = Parameters({name: str(value) for name, value in parameters.items()})
    with closing(Inspector(StoreSource.of_data_dir(data_dir))) as inspector:
        return question(Questions(inspector, lambda: None), asked)


def rows(data_dir, **parameters):
    changes = listed(data_dir, fold=1, **parameters)["changes"]
    return [(each["name"], sum(each.get("counts", {}).values())) for each in changes]


def test_status_updates_are_hidden_and_read_only_up_to_a_bound(tmp_path):
    write_store(tmp_path, [config("a", status={"beat": number}) for number in range(61)])
    assert len(listed(tmp_path)["changes"]) == 61

    first, more = (listed(tmp_path, quiet=1, limit=limit) for limit in (1, 2))

    assert (first["changes"], first["has_more"], first["unread"]["revision"]) == ([], True, 22)
    assert (len(more["changes"]), more["has_more"], more["omitted_status"]) == (1, False, 60)


def test_status_updates_of_built_in_objects_are_hidden_without_decoding(tmp_path, monkeypatch):
    def beat(text):
        metadata = {"managedFields": [{"manager": text}]}
        return as_protobuf(k8s("v1", "Node", "", "n", metadata=metadata, status={"phase": text}))

    write_store(tmp_path, [(b"/registry/minions/n", beat(str(number))) for number in range(61)])
    monkeypatch.delattr(Decoder, "decode")
    assert listed(tmp_path, quiet=1, limit=1)["omitted_status"] == change_list.HIDDEN_PER_ROW


def test_the_histogram_hides_status_updates_or_says_that_it_has_them(tmp_path, monkeypatch):
    def bars(**parameters):
        found = listed(tmp_path, Questions.activity, **parameters)
        return found["changes"], found["has_status"]

    beats = [config("a", status={"beat": number}) for number in range(3)]
    write_store(tmp_path, [*beats, config("a", data={"a": "1"}), *deleted(config("a"))])
    assert bars(quiet=1) == ([1, 0, 0, 1, 1], False)
    assert bars(quiet=1, deleted=1) == ([0, 0, 0, 0, 1], False)
    monkeypatch.setattr(activity, "UPDATES_MAX", 2)
    assert bars(quiet=1) == bars() == ([1] * 5, True)


def test_a_removed_namespace_is_one_row_that_counts_all_its_objects(tmp_path, monkeypatch):
    monkeypatch.setattr(change_list, "MEMBERS_MAX", 150)
    write_store(tmp_path, removed_namespace(map(str, range(200))))

    assert rows(tmp_path, limit=2) == [("shop", 200), ("199", 0)]
    assert rows(tmp_path, deleted=1, revision=253) == [("shop", 50)]  # the slider is within it
    assert len(listed(tmp_path, fold=1, limit=1)["changes"][0]["members"]) == 150
    assert len(rows(tmp_path, deleted=1, resource="configmaps")) == 200
    assert rows(tmp_path, deleted=1, q="199") == [("199", 0)]


def test_a_removal_hides_no_other_change_and_no_other_removal(tmp_path):
    early, late = config("early"), config("late")
    address, volume = (b"/registry/ipaddresses/10.0.0.1", b"{}"), (b"/registry/volumes/v", b"{}")
    first = [OPENED, early, late, address, volume, *deleted(early), CLOSING]
    first += deleted(late, address, volume, OPENED)
    stuck = [*removed_namespace("ab")[:-1], CLOSING]
    write_store(tmp_path, first + stuck)

    assert rows(tmp_path, deleted=1) == [("shop", 2), ("shop", 1), ("v", 0), ("early", 0)]
    assert rows(tmp_path, deleted=1, limit=2) == [("shop", 2), ("shop", 1)]
