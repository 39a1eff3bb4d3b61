"""docs/dev/COMPATIBILITY.md lists exactly the commands that etcdctl has."""

import re
import subprocess
from collections.abc import Iterator

from scripts.compatibility import data
from tests.support.datastore import ETCDCTL

COMMAND = re.compile(r"^  (\w[\w-]*) +\S", re.M)
LISTS = re.compile(r"^[\w -]*[Cc]ommands:?\n((?:^  .*\n)+)", re.M)


def commands(*path: str) -> Iterator[str]:
    """The commands below a command, without those that have subcommands themselves."""
    said = subprocess.run(
        [ETCDCTL, *path, "--help"], capture_output=True, text=True, timeout=10, check=True
    ).stdout
    below = [name for block in LISTS.findall(said) for name in COMMAND.findall(block)]
    if path and not below:
        yield " ".join(path)
    for name in below:
        if path and name == "help":
            continue
        # These take any argument for a shell or a topic.
        yield from [name] if name in ("completion", "help") else commands(*path, name)


def test_etcdctl_commands_are_all_in_the_compatibility_page():
    found = set(commands())
    assert len(found) > 50
    assert found == data()["etcdctl"].keys()
