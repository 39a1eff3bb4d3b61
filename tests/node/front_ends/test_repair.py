"""`kvshim repair` at a front end discards its cache, which the next start rebuilds from the log."""

import os
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvshim.admin.calls import MemberRequest
from kvshim.base.json_values import to_json
from kvshim.cli.cluster.repair import run as repair
from kvshim.node.front_ends.cache import CacheDiscard
from kvshim.pb.kvshim.member_pb2 import Member
from tests.node.front_ends.conftest import Start
from tests.support.messages import says, wording


def test_repair_discards_the_cache_of_the_named_front_end(
    start: Start, capsys: pytest.CaptureFixture[str]
) -> None:
    one, two = start(), start()
    two.client.put(b"key", b"value")
    asked = f"--data-dir={one.directory / 'data'}"

    for named, flags in [(two, [f"--member={two.name}"]), (one, [])]:
        member_id, store = named.id, max((named.directory / "data").glob("kv-*.db"))
        with store.open("rb") as old_store:
            assert repair([asked, *flags]) == 0
            assert says(
                capsys.readouterr().out, wording("repair.front_end", member=f"{member_id:x}")
            )
            assert named.process.wait(30) != 0
            named.start()
            assert os.fstat(old_store.fileno()).st_nlink == 0
        assert named.client.range(b"key").kvs[0].value == b"value"


async def test_repair_of_a_front_end_claims_no_comparison(tmp_path) -> None:
    registry = SimpleNamespace(own_id=1, members=[Member(id=1, name="one")])
    context = Mock(registry=registry, data_dir=tmp_path)
    discard = CacheDiscard(context, Mock(), Mock(), lambda _: None)
    (repair,) = discard.admin_handlers()
    found = to_json(await repair.answer(MemberRequest()))
    assert found == {"member": "1", "equal": False, "named": [], "silent": []}
