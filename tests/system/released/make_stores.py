"""Makes a set of released stores with a commit's program.

The version that writes the data also says what it holds. Later versions must serve the same.
"""

import argparse
import gzip
import json
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Iterable
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.support.datastore import REPOSITORY
from tests.support.postgres import Postgres, find_programs
from tests.support.waiting import wait_until
from tests.system.released.contents import (
    CONTENT,
    Client,
    enable_authentication,
    state_of,
    write_everything,
    write_keys,
)
from tests.system.released.nodes import PEER_PORTS, SECONDS_MAX, Node, Version, holding_peer_ports
from tests.system.released.store_sets import FOLDER, Store, key_file, start_front_end

PASSPHRASE = "kvshim test passphrase"
MOMENT_MARGIN_SECONDS = 2.0
"""Backups know the time of a write to about a second. No write is this close to a moment."""


def make_set(commit: str | None, name: str, into: Path) -> None:
    """Write `name`.json and its archives. Without a commit, the version under test writes them."""
    makers = {"one.tar.gz": _one, "three.tar.gz": _three}
    with tempfile.TemporaryDirectory() as scratch, Version.of(commit, Path(scratch)) as version:
        flags = version.output("help")
        if "--backup-to" in flags:
            makers["backup.tar.gz"] = _backups
        if "--datastore-endpoint" in flags:
            makers["postgres.sql.gz"] = _dump
        archives = {Path(scratch, f"{name}-{part}"): make for part, make in makers.items()}
        stores = [Store(archive, make(version, archive)) for archive, make in archives.items()]
        if private := [found for store in stores for found in store.private_data()]:
            raise SystemExit(f"the stores hold private data, so none was kept: {private}")
        into.mkdir(parents=True, exist_ok=True)
        for store in stores:
            (into / store.archive.name).write_bytes(store.archive.read_bytes())
    facts = {store.archive.name: store.facts for store in stores}
    (into / f"{name}.json").write_text(json.dumps(facts, indent=2) + "\n")


def _one(version: Version, archive: Path) -> dict[str, Any]:
    node = version.start_alone("one")
    past = write_everything(node)
    enable_authentication(node)
    return _killed([node], "root", past, version, archive)


def _three(version: Version, archive: Path) -> dict[str, Any]:
    with holding_peer_ports():
        nodes = version.start_cluster(dict(zip(("m1", "m2", "m3"), PEER_PORTS, strict=True)))
        return _killed(nodes, None, write_everything(nodes[0]), version, archive)


def _killed(
    nodes: list[Node], user: str | None, past: int, version: Version, archive: Path
) -> dict[str, Any]:
    """Kill the nodes right after a write, so that their WALs hold what the other files lack."""
    with closing(Client(nodes[0], user)) as client:
        client.put(b"last", b"write")
    states = [_state(node, user, [past]) for node in nodes]
    for node in nodes:
        node.kill()
    assert all(state == states[0] for state in states), states
    names = [node.name for node in nodes]
    _pack(version.directory, names, archive)
    return {"kind": "members", "members": names, "state": states[0]}


def _backups(version: Version, archive: Path) -> dict[str, Any]:
    """Two folders, each with a moment between two full copies, which only its changes restore."""
    key = key_file(version.directory, PASSPHRASE)
    nodes = {}
    for name, flags in (("plain", []), ("encrypted", [f"--backup-key-file={key}"])):
        (version.directory / name).mkdir()
        to = f"--backup-to={version.directory / name}"
        nodes[name] = version.start_alone(f"{name}-node", to, *flags)
    for node in nodes.values():
        write_everything(node)
        version.output("backup", "now", f"--data-dir={node.name}")
        write_keys(node, "c")
    time.sleep(MOMENT_MARGIN_SECONDS)
    moment = datetime.now(UTC).isoformat(timespec="milliseconds")
    time.sleep(MOMENT_MARGIN_SECONDS)
    folders: dict[str, Any] = {"plain": {}, "encrypted": {"passphrase": PASSPHRASE}}
    for name, node in nodes.items():
        then = _content(node, None)
        write_keys(node, "d")
        enable_authentication(node)
        version.output("backup", "now", f"--data-dir={node.name}")
        folders[name]["moments"] = {moment: then, "newest": _content(node, "root")}
        dry_run = ("restore", "--dry-run", f"--from={name}", f"--key-file={key}", f"--at={moment}")
        wait_until(
            lambda asked=dry_run: version.output(*asked),
            SECONDS_MAX,
            ignoring=AssertionError,
            every=1,
        )
        node.stop()
    _pack(version.directory, folders, archive)
    return {"kind": "backups", "folders": folders}


def _dump(version: Version, archive: Path) -> dict[str, Any]:
    """From a PostgreSQL of its own, so that every test loads the dump into another one."""
    postgres = Postgres.create()
    try:
        node = start_front_end(version, "writer", postgres.url())
        write_everything(node)
        enable_authentication(node)
        state = _content(node, "root")
        node.kill()
        dump = subprocess.check_output([find_programs() / "pg_dump", "--no-owner", postgres.url()])
    finally:
        postgres.destroy()
    archive.write_bytes(gzip.compress(dump))
    return {"kind": "dump", "state": state}


def _state(node: Node, user: str | None, past: Iterable[int] = ()) -> dict[str, Any]:
    with closing(Client(node, user)) as client:
        return state_of(client, past)


def _content(node: Node, user: str | None) -> dict[str, Any]:
    return {key: value for key, value in _state(node, user).items() if key in CONTENT}


def _pack(directory: Path, names: Iterable[str], archive: Path) -> None:
    def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return member

    with tarfile.open(archive, "w:gz", compresslevel=6) as packed:
        for name in names:
            packed.add(directory / name, name, filter=without_owner)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", help="default: the checkout, as it is now")
    parser.add_argument("--into", type=Path, default=FOLDER, help="default: %(default)s")
    arguments = parser.parse_args()
    git = ["git", "-C", REPOSITORY, "rev-parse", "--verify", "--quiet", "--short"]
    found = subprocess.run(
        [*git, f"{arguments.commit or 'HEAD'}^{{commit}}"],
        capture_output=True,
        text=True,
        check=False,
    )
    if not (name := found.stdout.strip()):
        parser.error(f"this clone has no commit {arguments.commit or 'HEAD'}")
    for path in arguments.into.glob("*.json"):
        if name.startswith(path.stem):
            parser.error(f"{path} exists, and a released set is never replaced: pass --into")
    if find_programs() is None:
        parser.error("PostgreSQL is not installed, and a set includes its log: install it")
    make_set(arguments.commit, name, arguments.into)
    print(f"Wrote {arguments.into / name}.json and its archives.")


if __name__ == "__main__":
    main()
