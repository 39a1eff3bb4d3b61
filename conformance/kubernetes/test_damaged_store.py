"""An API server keeps nothing that it has read from a damaged store."""

import json
import sqlite3
from contextlib import ExitStack, closing
from pathlib import Path

from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiError
from conformance.kubernetes.objects import config_map, config_maps
from kvshim.logs import LogEvent
from tests.support.datastore import Datastore, Kind
from tests.support.waiting import wait_until

MAPS = config_maps("default")
DATA = {"db": "host-4"}
SECONDS_MAX = 120
GETS_FROM_THE_STORE = ["--feature-gates=ConsistentGetFromCache=false"]
"""Otherwise the cache answers a get, and nothing would read the flipped value before a scrub."""


def test_apiserver_lists_again_after_a_repair(tmp_path: Path) -> None:
    (nas := tmp_path / "nas").mkdir()
    store = Datastore(Kind.KVSHIM, tmp_path / "datastore", [f"--backup-to={nas}"])
    apiserver = ApiServer(store, tmp_path, GETS_FROM_THE_STORE)

    def damage(statement: str, name: str) -> None:
        with closing(sqlite3.connect(store.data_dir / "kv-1.db", timeout=30)) as db, db:
            assert db.execute(f"{statement} WHERE key = ?", (key(name).encode(),)).rowcount == 1

    def key(name: str) -> str:
        return f"/registry/configmaps/default/{name}"

    def wait_cached(*names: str) -> None:
        def is_cached() -> bool:
            items = api.get(MAPS, resourceVersion=0)["items"]
            return {each["metadata"]["name"]: each["data"] for each in items} == dict.fromkeys(
                names, DATA
            )

        wait_until(is_cached, SECONDS_MAX, store.tail, ignoring=(ApiError,))

    with store, ExitStack() as stack:
        # Given an API server whose cache lacks an object, which no read could notice
        wait_until(lambda: LogEvent.BACKUP_COPIED in store.log.read_text(), SECONDS_MAX, store.tail)
        for name in ("flipped", "hidden"):
            stored = config_map(name, DATA)
            stored["metadata"] |= {"namespace": "default", "uid": name}
            store.etcdctl("put", key(name), json.dumps(stored))
        damage("DELETE FROM kv", "hidden")
        stack.callback(apiserver.kill)
        apiserver.start()
        api = stack.enter_context(apiserver.client())
        wait_cached("flipped")
        # When it reads a value with a flipped bit
        damage(
            "UPDATE history SET value = CAST(replace(value, 'host-4', 'host-5') AS BLOB)", "flipped"
        )
        found = wait_until(
            lambda: api.get(f"{MAPS}/flipped"), SECONDS_MAX, store.tail, ignoring=(ApiError,)
        )
        # Then it gets only the true value, lists again, and writes the true value back
        assert found["data"] == DATA
        wait_cached("flipped", "hidden")
        label = {"metadata": {"labels": {"team": "a"}}}
        assert api.patch(f"{MAPS}/flipped", label, "application/merge-patch+json")["data"] == DATA
