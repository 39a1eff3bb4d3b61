"""One public class name means one thing, in kvshim, raft and pglog together."""

import re
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).parents[2]


def shared_names(files: Iterable[Path]) -> dict[str, list[Path]]:
    homes = defaultdict(list)
    for file in files:
        for name in re.findall(r"(?m)^class ([A-Z]\w*)", file.read_text()):
            homes[name].append(file)
    return {name: found for name, found in homes.items() if len(found) > 1}


def test_no_two_public_classes_have_the_same_name():
    files = [file for top in ("kvshim", "raft", "pglog") for file in (ROOT / top).rglob("*.py")]
    assert files
    assert not shared_names(files), "give the new class a name that says how it differs"


def test_a_second_public_class_is_found_and_a_private_one_is_not(tmp_path):
    files = [tmp_path / "a.py", tmp_path / "b.py"]
    for file in files:
        file.write_text("class Entry(Base): ...\nclass _Row: ...\n")
    assert shared_names(files) == {"Entry": files}
