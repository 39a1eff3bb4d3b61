"""Calls as clients and handlers see them, by the same tests as for the grpcio transport."""

from kvshim.serving.transport.http2.server import Http2Server
from tests.serving.transport import call_cases as calls
from tests.serving.transport.serving import serving

SAME = {
    name: story
    for name, story in vars(calls).items()
    if name.startswith("test_") and name != "test_a_compressed_message_is_refused"
}
globals().update(SAME)


async def test_the_stories_are_about_this_transport():
    async with serving() as served:
        assert isinstance(served.server, Http2Server)
        assert len(SAME) > 20
