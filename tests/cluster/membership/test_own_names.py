"""A member that listens at its name starts without DNS, and follows the name."""

from kvshim.cluster.membership.own_names import OwnNames
from kvshim.config.url import parse_url
from kvshim.store.backend.member_file import MemberNote, write_member
from tests.support.names import Names

URL = parse_url("https://first:2380")


async def test_address_of_the_own_name_outlasts_a_restart_until_dns_has_another(
    tmp_path, monkeypatch
):
    names = Names(monkeypatch, first="127.0.0.3")
    names.is_down = True
    write_member(tmp_path, MemberNote())
    assert not await OwnNames(tmp_path).leads_here("first")
    OwnNames(tmp_path).keep("first", "127.0.0.2")

    restarted = OwnNames(tmp_path)
    assert await restarted.leads_here("first")
    assert restarted.at(URL).host == "127.0.0.2"

    names.is_down = False
    assert await restarted.leads_here("first")
    assert OwnNames(tmp_path).at(URL).host == "127.0.0.3"
