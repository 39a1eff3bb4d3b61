"""For tests of real nodes' backups: the commands that read them."""

import json
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from kvshim.base.errors import KvshimError
from kvshim.machine.facts.local_node import node_at
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from tests.support.backups import content
from tests.support.messages import without_progress
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

LOST_SECONDS_MAX = 10.0
"""Greatest loss of changes if the whole cluster is lost: docs/backups.md."""

SECONDS_MAX = 60.0


def kvshim(*arguments: object, code: int = 0, program: Sequence[object] = (KVSHIM,)) -> str:
    """All output of a command that must end with `code`."""
    done = subprocess.run(
        [*map(str, program), *map(str, arguments)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )
    assert done.returncode == code, done.stdout
    assert "Traceback" not in done.stdout
    return without_progress(done.stdout)


def restore(url: object, data_dir: Path, *options: object, **named: Any) -> str:
    where = (f"--from={url}", f"--data-dir={data_dir}", "--address=127.0.0.1")
    return kvshim("restore", *where, *options, **named)


def restored_keys(url: object, *options: object, **named: Any) -> set[bytes]:
    """The keys that `kvshim restore` brings back."""
    beside = () if "program" in named else ("--allow-running",)  # old versions lack it
    with tempfile.TemporaryDirectory() as name:
        restore(url, Path(name, "data"), *beside, *options, **named)
        (path,) = Path(name, "data").glob("kv-*.db")
        with closing(Store(Backend.open(path))) as store:
            return set(content(store))


def listed(url: object) -> list[dict[str, Any]]:
    """The clusters of `kvshim backup list`."""
    return list(json.loads(kvshim("backup", "list", url, "-o", "json"))["clusters"])


def wait_sender(data_dir: Path, after: float = 0.0) -> str:
    """The name of the sender, once it has a verified full backup and a moment after a time."""

    def look() -> str | None:
        status = node_at(data_dir).call_json("status", {})
        names = {member["id"]: member["name"] for member in status["members"]}
        for each in status["backups"]:
            if each["sends"] and each["proved_ms"] and each["sent_ms"] > after * 1000:
                return str(names[each["member_id"]])
        return None

    return wait_until(look, SECONDS_MAX, ignoring=KvshimError, every=0.3)
