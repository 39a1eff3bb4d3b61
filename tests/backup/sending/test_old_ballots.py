"""Which ballots the successor of a pair deletes."""

from kvshim.backup.layout.histories import read_histories
from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.names import BALLOT_BOXES, ballot_box_folder
from kvshim.backup.sending.old_ballots import delete_old_ballots
from tests.support.backups import CLUSTER


async def test_only_a_cluster_that_ended_before_its_successor_loses_its_ballots(pair):
    place, marks = pair.source.place, []
    for _ in range(2):
        await pair.write()
        (history,) = await read_histories(place)
        marks.append(history.newest)
    await pair.member.kill()
    (history,) = await read_histories(place)
    founding = history.id.founding
    own, other = (f"{ballot_box_folder(CLUSTER, f)}1/ticket-1" for f in (founding, founding + 1))
    for ticket in (own, other):
        await place.put(ticket, b"valid\n")

    for replaced_at, left in ((marks[0], [own, other]), (history.newest, [other])):
        await delete_old_ballots(place, [Predecessor(CLUSTER, founding, replaced_at)])
        assert [each.name for each in await place.files(BALLOT_BOXES)] == left
