"""An operator who reads `kvshim status`, and types the commands that it prints."""

import json
import os
import re
import subprocess
from collections.abc import Sequence

from conformance.kubernetes import controllers
from conformance.real_cluster.blocks import block
from conformance.runaways.plane import SECONDS_MAX, Plane
from conformance.runaways.runaways import NO_SPACE, Reports, Runaway
from kvshim.admin.status import Cause, Health
from kvshim.base.json_values import from_json
from tests.support.datastore import BUILD_DIR
from tests.support.program import KVSHIM
from tests.support.terminal import command_in, paste
from tests.support.waiting import wait_until


def type_in(plane: Plane, line: str, seconds: float) -> subprocess.CompletedProcess[str]:
    """Run a line in a shell on the first member, and answer its question with yes."""
    member = plane.cluster.members[0]
    folders = [controllers.programs(), KVSHIM.parent, BUILD_DIR, *os.get_exec_path()]
    environment = {
        "PATH": os.pathsep.join(map(str, folders)),
        "HOME": str(plane.cluster.directory),
        "ETCD_DATA_DIR": str(member.data_dir),
        "ETCDCTL_ENDPOINTS": member.client_url,
        "KUBECONFIG": str(plane.apiserver.kubeconfig),
    }
    done: subprocess.CompletedProcess[str] = paste(
        line, answer="y", check=False, env=environment, cwd=plane.cluster.directory, timeout=seconds
    )
    return done


def space_causes(plane: Plane) -> list[Cause]:
    status = json.loads(type_in(plane, "kvshim status -o json", SECONDS_MAX).stdout)
    causes = from_json(Health, status).causes
    return [cause for cause in causes if cause.code.startswith(("quota-", "nospace"))]


def wait_named(plane: Plane, writer: str) -> Cause:
    def look() -> list[Cause]:
        return [cause for cause in space_causes(plane) if writer in cause.text]

    return wait_until(look, SECONDS_MAX, lambda: space_causes(plane), every=2)[0]


def commands(cause: Cause) -> list[str]:
    return re.findall(r"`([^`]+)`", cause.advice)


def follow(plane: Plane, lines: Sequence[str], seconds: float = 3 * SECONDS_MAX) -> int:
    """Type the lines, and repeat them when the advice says so. Returns the rounds."""
    rounds = 0

    def attempt() -> bool:
        nonlocal rounds
        rounds += 1
        results = [type_in(plane, line, seconds) for line in lines]
        errors = "".join(done.stderr for done in results)
        if NO_SPACE in errors:
            return False
        assert not any(done.returncode for done in results), errors
        return True

    wait_until(attempt, seconds, every=30)
    return rounds


def delete(plane: Plane, select: str, seconds: float = 3 * SECONDS_MAX) -> int:
    """List a choice, and type the deletion that this prints. Returns the rounds."""
    listed = type_in(plane, f"{select} -o chosen.json --force", seconds)
    print(listed.stdout, listed.stderr)
    return follow(plane, [command_in(listed.stderr, "kubectl", "delete")], seconds)


def cure(plane: Plane, runaway: Runaway, cause: Cause, seconds: float = 3 * SECONDS_MAX) -> int:
    """Type the advice, and add the choice of one who knows the runaway. Returns the rounds."""
    rounds = follow(plane, commands(cause), seconds)
    if runaway.choice:
        rounds = delete(plane, f"{commands(cause)[-1]} {runaway.choice}", seconds)
    if isinstance(runaway, Reports):
        follow(plane, [block("runaway-finalizers")], seconds)
    return rounds
