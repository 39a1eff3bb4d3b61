"""A set of stores that one version wrote, and the checks that the version under test opens it.

A set is `NAME.json`, which describes its archives `NAME-PART.*` (stores/README.md).
"""

import gzip
import json
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from compression.zstd import ZstdDecompressor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kvshim.logs import LogEvent
from tests.support.databases import new_database
from tests.support.ports import free_ports
from tests.support.postgres import find_programs
from tests.support.waiting import wait_until
from tests.system.pair.pair import MEMORY
from tests.system.released.contents import Client, assert_serves
from tests.system.released.nodes import (
    PEER_PORTS,
    SECONDS_MAX,
    Node,
    Version,
    holding_peer_ports,
)

FOLDER = Path(__file__).with_name("stores")
RESTORED_REVISION_MIN = 1_000_000_000

_PRIVATE = re.compile(rb"PRIVATE KEY|AGE-SECRET-KEY|/(?:home|root|tmp|Users|var|work)/[\w./-]+")


@dataclass(frozen=True)
class Store:
    """An archive, and what its set says about it."""

    archive: Path
    facts: Mapping[str, Any]

    @property
    def name(self) -> str:
        return self.archive.name.partition(".")[0]

    @property
    def kind(self) -> str:
        return self.facts["kind"]

    def unpack(self, directory: Path) -> None:
        subprocess.run(
            ["tar", "-xzf", self.archive, "--no-same-owner", "-C", directory], check=True
        )

    def check(self, directory: Path) -> None:
        """Open it with the version under test, in an empty directory."""
        checks = {
            "members": _check_members,
            "pair": _check_pair,
            "backups": _check_backups,
            "dump": _check_dump,
        }
        checks[self.kind](self, directory)

    def private_data(self) -> list[str]:
        """Private keys and paths of a machine in the archive."""
        return sorted(
            {
                f"{name}: {found!r}"
                for name, data in self._files()
                for found in _PRIVATE.findall(data)
            }
        )

    def _files(self) -> Iterator[tuple[str, bytes]]:
        if self.kind == "dump":
            dump = gzip.decompress(self.archive.read_bytes())
            yield self.name, dump
            for column in re.findall(rb"\\x([0-9a-f]+)", dump):
                yield self.name, bytes.fromhex(column.decode())
            return
        with tarfile.open(self.archive) as archive:
            for member in archive:
                if member.isfile():
                    data = archive.extractfile(member).read().rstrip(b"\0")
                    if member.name.endswith(".zst"):
                        data = ZstdDecompressor().decompress(data)
                    yield member.name, data


def stores_in(folder: Path) -> list[Store]:
    return [
        Store(folder / archive, facts)
        for path in sorted(folder.glob("*.json"))
        for archive, facts in json.loads(path.read_text()).items()
    ]


def start_front_end(version: Version, name: str, database: str) -> Node:
    peers = f"--listen-peer-urls=https://127.0.0.1:{free_ports(1)[0]}"
    return version.start(name, f"--datastore-endpoint={database}", peers).ready()


def key_file(directory: Path, passphrase: str) -> Path:
    path = directory / "passphrase"
    path.touch(0o600)
    path.write_text(f"{passphrase}\n")
    return path


def restore(today: Version, name: str, *options: str) -> Node:
    """Restore a backup into the data directory `name`, and start a node on it."""
    address = f"--address=127.0.0.1:{free_ports(1)[0]}"
    today.output("restore", f"--data-dir={name}", address, *options)
    return today.start(name, "--initial-cluster-state=existing").ready()


def assert_restored(node: Node, state: Mapping[str, Any], *errors: str) -> None:
    """The node serves the state, at a revision above all that the old cluster gave out."""
    assert_serves([node], state, errors)
    with closing(Client(node, "root" if state["users"] else None)) as client:
        assert client.revision() > RESTORED_REVISION_MIN
    node.stop()


def _check_members(store: Store, directory: Path) -> None:
    store.unpack(directory)
    names = store.facts["members"]
    with ExitStack() as stack:
        ports = free_ports(1)
        if len(names) > 1:
            stack.enter_context(holding_peer_ports())
            ports = PEER_PORTS
        today = stack.enter_context(Version(directory))
        nodes = today.start_cluster(dict(zip(names, ports, strict=True)))
        assert_serves(nodes, store.facts["state"])
        nodes[0].stop()


def _check_pair(store: Store, directory: Path) -> None:
    """Both members serve. Then one fails, and the other wins the stored ballot."""
    store.unpack(directory)
    ports = dict(zip(store.facts["members"], PEER_PORTS, strict=False))
    with (
        holding_peer_ports(),
        tempfile.TemporaryDirectory(dir=MEMORY) as other_file_system,
        Version(directory) as today,
    ):
        share = shutil.move(directory / store.facts["destination"], other_file_system)
        (ballot,) = Path(share).glob("tie-breaker/*/*")
        failing, survivor = nodes = today.start_cluster(ports, f"--backup-to={share}")
        assert_serves(nodes, store.facts["state"])

        def failures_tolerated() -> int:
            status = today.run("status", "-o", "json", f"--data-dir={survivor.name}")
            return json.loads(status.stdout)["quorum"]["failures_tolerated"]

        wait_until(failures_tolerated, SECONDS_MAX, survivor.tail, every=1)
        with closing(Client(failing)) as client:
            revision = client.put(b"before the failover").header.revision
        failing.kill()
        with closing(Client(survivor.ready())) as client:
            assert client.put(b"after the failover").header.revision == revision + 1
        assert (ballot / "claim").exists()
        survivor.stop()


def _check_backups(store: Store, directory: Path) -> None:
    store.unpack(directory)
    with Version(directory) as today:
        for name, backup in store.facts["folders"].items():
            folder, passphrase = directory / name, backup.get("passphrase")
            key = [f"--key-file={key_file(directory, passphrase)}"] if passphrase else []
            today.output("backup", "verify", "--all", *key, str(folder))
            for number, (moment, state) in enumerate(backup["moments"].items()):
                at = [] if moment == "newest" else [f"--at={moment}"]
                node = restore(today, f"{name}-{number}", f"--from={folder}", *at, *key)
                assert_restored(node, state)


def load_dump(store: Store) -> str:
    """Load a dump into a new database. Returns its URL."""
    # Only a psql of August 2025 or newer knows `\restrict`, which guards against foreign dumps.
    dump = re.sub(rb"(?m)^\\(un)?restrict .*", b"", gzip.decompress(store.archive.read_bytes()))
    database = new_database()
    psql = [find_programs() / "psql", "-Xq", "-v", "ON_ERROR_STOP=1", database]
    subprocess.run(psql, input=dump, stdout=subprocess.DEVNULL, check=True)
    return database


def _check_dump(store: Store, directory: Path) -> None:
    database = load_dump(store)
    with Version(directory) as today:
        # In another PostgreSQL the log counts as restored (docs/front-ends.md).
        node = start_front_end(today, "reader", database)
        assert_restored(node, store.facts["state"], LogEvent.HISTORY_LOST)
