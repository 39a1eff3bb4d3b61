"""Runs a week in network, mount, IPC and PID namespaces of its own. Any thread."""

import json
import os
import re
import select
import shutil
import subprocess
import sys
import time
from collections.abc import Collection, Sequence
from pathlib import Path

from tests.support.datastore import REPOSITORY
from tests.support.logs import log_tail
from tests.support.postgres import find_programs
from tests.support.program import KVSHIM
from tests.system.real_cuts import disk
from tests.system.weeks.destinations import S3_SERVER
from tests.system.weeks.plan import Week
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import MEMORY
from tests.system.weeks.verdicts import Broken, Result, Verdict

WEEK_SECONDS_MAX = 1800
STORY = "week.txt"
PROGRAMS = ("bindfs", "fsfreeze", "gcc", "ip", "nft", "nsenter", "tc", "unshare")
_LEADS_OUTSIDE = re.compile("_proxy$|^AWS_", re.IGNORECASE)


def why_unavailable(variants: Collection[Variant] = ()) -> str:
    if Variant.BUCKET in variants and not S3_SERVER.exists():
        return "needs gofakes3: run `make programs/etcd`, or search with VARIANTS=-bucket"
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        return f"needs {', '.join(missing)}"
    if Variant.POSTGRES in variants and find_programs() is None:
        return "needs PostgreSQL: install it, or search with VARIANTS=-postgres"
    return disk.why_unavailable("ext4") if os.path.exists("/dev/fuse") else "needs /dev/fuse"


def launch(
    week: Week, logs: Path, flags: Sequence[str] = (), program: Sequence[str] = (str(KVSHIM),)
) -> Result:
    """`logs` is an absolute path. `flags` are added to those of every node."""
    (logs / MEMORY).mkdir(parents=True)
    keeper = ("unshare", "--net", "--mount", "--ipc", "sh", Path(__file__).with_name("keeper.sh"))
    order = json.dumps([str(logs), str(week), program, flags])
    environment = {k: v for k, v in os.environ.items() if not _LEADS_OUTSIDE.search(k)}
    began = time.monotonic()
    with (
        (logs / STORY).open("w") as story,
        subprocess.Popen(
            [*keeper, logs / MEMORY, sys.executable, "-m", "tests.system.weeks.week", order],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=story,
            cwd=REPOSITORY,
            env=environment | {"GRPC_ENABLE_FORK_SUPPORT": "0", "TZ": "UTC"},
            start_new_session=True,  # the keeper must outlive a signal to the caller's group
        ) as process,
    ):
        has_ended = select.select([process.stdout], [], [], WEEK_SECONDS_MAX)[0]
        line = process.stdout.readline() if has_ended else b""
    if line:
        result = Result(**json.loads(line))
    else:
        result = Result(str(week), Verdict.FAILED, Broken.HARNESS, log_tail(logs / STORY))
    result.seconds = round(time.monotonic() - began, 1)
    result.program, result.flags = program[0], list(flags)
    return result
