"""`python -m bench.pair_requests`: a pair's requests to its tie-breaker in a day (8 minutes).

Counts them between a real pair and a bucket, under writes and scrapes of the metrics. The
backups' requests are left out. An hourly renewal counts as much as the one after a member's return.
"""

import os
import tempfile
import time
from collections import Counter
from pathlib import Path

from bench.ha_probe import Probe
from conformance.backup.stores import GOFAKES3, cloud_variables
from conformance.pair.bucket import RelayedBucket, relayed_bucket
from kvshim.cluster.tie_breaker.renewal import BALLOT_SECONDS
from kvshim.logs import LogEvent
from tests.support.waiting import repeating
from tests.system.pair.load import until_logged
from tests.system.pair.pair import Pair, status_of

DAY_SECONDS = 86_400
COUNTED_SECONDS = 180
SETTLE_SECONDS = 35
"""The count then begins and ends between two periodic checks."""
SCRAPE_SECONDS = 15
VERBS = ("GET", "HEAD", "PUT", "LIST", "POST", "DELETE")


def steady(pair: Pair, bucket: RelayedBucket) -> Counter[str]:
    running = [member for member in pair.members if member.running]
    with (
        Probe([member.target for member in running], pace_seconds=0.5),
        repeating(lambda: [member.page("/metrics") for member in running], SCRAPE_SECONDS),
    ):
        time.sleep(SETTLE_SECONDS)
        since = len(bucket.requests)
        time.sleep(COUNTED_SECONDS)
        return bucket.count(since)


def in_a_day(counted: Counter[str], seconds: float) -> Counter[str]:
    return Counter({verb: round(n * DAY_SECONDS / seconds) for verb, n in counted.items()})


def measure(pair: Pair, bucket: RelayedBucket) -> dict[str, Counter[str]]:
    healthy, since = steady(pair, bucket), len(bucket.requests)
    leader, follower = pair.leader_and_follower()
    status_of(leader)
    status = bucket.count(since)
    follower.kill()
    alone, since = steady(pair, bucket), len(bucket.requests)
    with until_logged(leader, LogEvent.TIE_BREAKER_READY):
        pair.restart(follower)
    time.sleep(3)  # the old ballot is deleted
    renewal = bucket.count(since)
    return {
        "a healthy day": in_a_day(healthy, COUNTED_SECONDS) + in_a_day(renewal, BALLOT_SECONDS),
        "a day alone": in_a_day(alone, COUNTED_SECONDS),
        "one renewal": renewal,
        "one `kvshim status`": status,
    }


def main() -> None:
    for name in cloud_variables():
        del os.environ[name]
    with (
        tempfile.TemporaryDirectory() as directory,
        relayed_bucket(GOFAKES3, Path(directory)) as bucket,
        Pair(Path(directory), bucket.url) as pair,
    ):
        bucket.turn_on(pair)
        rows = measure(pair, bucket)
    print(f"| requests | {' | '.join(VERBS)} |\n| --- |{' ---: |' * len(VERBS)}")
    for name, counted in rows.items():
        print(f"| {name} | {' | '.join(f'{counted[verb]:,}' for verb in VERBS)} |")


if __name__ == "__main__":
    main()
