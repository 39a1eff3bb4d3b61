"""A store with a changed ID looks like another member's. docs/damaged-store.md has the way back."""

import json
import re
from pathlib import Path

import pytest

from kvshim.store.mvcc.encoding import varint
from tests.support.messages import wording
from tests.support.page_damage import root_of
from tests.support.terminal import paste
from tests.system.damaged_pages.original import as_root, contents_of, store_file
from tests.system.damaged_pages.way_back import NoWayBack, health_of

MANUAL = Path(__file__).parents[3] / "docs/damaged-store.md"


@pytest.mark.nightly(part="damaged-pages")
@pytest.mark.parametrize("name", ["cluster_id", "member_id"])
def test_store_with_a_changed_id_is_restored_as_the_manual_says(original, tmp_path, name):
    number = int(json.loads((original.node.data_dir / "member.json").read_text())[name], 16)
    stored = number.to_bytes(8) if name == "cluster_id" else varint(number)
    at = original.images[-1].index(stored, root_of(store_file(original.node), "meta"))
    node = original.damaged_copy(tmp_path / "node", at, bytes([stored[0] ^ 1]))
    try:
        node.spawn(node.command())
        with pytest.raises(NoWayBack, match=wording("data_dir.store_of_another")):
            health_of(node)
    finally:
        node.kill()

    (command,) = re.findall(r"^kvshim restore .*", MANUAL.read_text(), re.MULTILINE)
    paste(command.replace("/var/lib/kvshim", str(node.data_dir)))

    with node, as_root(node) as root:
        assert contents_of(root).keys == original.contents.keys
        root.put(b"/after", b"the restore")
