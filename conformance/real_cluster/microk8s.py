"""Puts MicroK8s's stand-in on a bare machine, with the data and the files of a real Dqlite."""

import json
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from conformance.distributions.microk8s_stand_in import BACKEND
from conformance.distributions.stand_ins import CERT, KEY, KUBECONFIG, SNAP
from conformance.real_cluster.node import Node
from kvshim.base.types import KeyRange
from kvshim.machine.kubernetes.sources import StoreFiles, scratch_copy
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.store.backend.version_ids import SUB_BITS
from tests.support.distributions import microk8s_files
from tests.support.dqlite import SCHEMA, sample

SCRIPTS = {
    "/snap/bin/microk8s": """
        export PATH=/opt/k3s/bin:/snap/bin:$PATH PYTHONPATH=/opt/k3s
        exec python3 -P -m conformance.distributions.microk8s_stand_in "$@"
    """,
    "/usr/bin/snap": """
        verb=$1; shift
        case $verb in list | refresh) exit ;; esac
        case $1 in --*) verb="${1#--} --now"; shift ;; esac
        exec systemctl $verb "${@/#/snap.}"
    """,
}
UNIT = """[Install]
WantedBy=multi-user.target
[Service]
ExecStart=/snap/bin/microk8s {name}
Restart=on-failure
TimeoutStopSec=10
"""


def install_microk8s(node: Node) -> None:
    """As `snap install microk8s` and `microk8s status --wait-ready`."""
    node.run(f"mkdir -p {SNAP.parent}/7; ln -s 7 {SNAP}")
    files = {f"/{path}": text for path, text in microk8s_files().items()}
    files[f"{SNAP}/credentials/client.config"] = json.dumps(KUBECONFIG)
    files |= {path: f"#!/bin/bash{script}" for path, script in SCRIPTS.items()}
    for name in ("kubelite", "k8s-dqlite", "apiserver-kicker"):
        files[f"/etc/systemd/system/snap.microk8s.daemon-{name}.service"] = UNIT.format(name=name)
    for path, text in files.items():
        node.run(f"install -D -m {755 if path in SCRIPTS else 644} /dev/stdin {path}", input=text)
    with tempfile.TemporaryDirectory() as name:
        real = sample("killed", Path(name))
        _copy_for_kine(real)
        for file in real.iterdir():
            if file.suffix != ".yaml":
                node.copy_in(file, str(BACKEND))
    node.run(f"""
        for path in {SNAP}/certs/ca {BACKEND}/cluster; do
            install -D -m 644 {CERT} $path.crt; install -m 600 {KEY} $path.key
        done
        /snap/bin/microk8s configure; /snap/bin/microk8s start
    """)
    node.wait("/snap/bin/microk8s kubectl get --raw=/readyz")


def _copy_for_kine(backend: Path) -> None:
    """kine cannot write to the table that k8s-dqlite has made, so its keys go into a new one."""
    with scratch_copy(StoreFiles(backend), ImportOptions(ImportChecks.NONE, 0)) as (store, _):
        rows, entries = [], store.entries(KeyRange(b"/", b"0"), store.revisions()[1])
        for key, revision, sub, created, *_ in entries:
            value = store.value(revision << SUB_BITS | sub)
            rows.append((revision, key.decode(), created == revision, created, value))
    with closing(sqlite3.connect(backend / "state.db")) as database, database:
        database.executescript(SCHEMA)
        database.executemany("INSERT INTO kine VALUES (?, ?, ?, 0, ?, 0, 0, ?, NULL)", rows)
