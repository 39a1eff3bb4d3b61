"""A node's answer to `kvshim status`, as it is on the admin socket."""

from typing import Any

from tests.support.messages import wording


def member(number: int, name: str, *, reached: bool, leads: bool = False) -> dict[str, Any]:
    return {
        "id": f"{number:x}",
        "name": name,
        "role": "voter",
        "failure_domain": "",
        "leads": leads,
        "reached": reached,
        "lag_entries": 0 if reached else None,
        "program_version": 5,
        "peer_urls": [f"http://{name}:2380"],
        "client_urls": [],
    }


ANSWER: dict[str, Any] = {
    "cluster_id": "c1",
    "member_id": "1",
    "leader_id": "1",
    "leader_since": "2026-11-23T17:31:46Z",
    "term": 3,
    "applied_index": 9,
    "commit_index": 9,
    "cluster_version": 5,
    "program_version": 5,
    "db_bytes": 1 << 20,
    "db_bytes_in_use": 1 << 20,
    "wanted": {"voters": 3, "standbys": 2},
    "members": [
        member(1, "a", reached=True, leads=True),
        member(2, "b", reached=True),
        member(3, "c", reached=False),
    ],
    "quorum": {
        "voters": 3,
        "majority": 2,
        "failures_tolerated": 1,
        "voters_reached": 2,
        "warnings": [wording("diagnosis.no_failure_tolerated")],
    },
    "certificates": [],
    "last_backup": None,
    "warnings": [],
}
"""The required values of a node's answer, before the diagnosis."""
