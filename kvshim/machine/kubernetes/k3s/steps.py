"""K3s on SQLite, embedded etcd or PostgreSQL.

One last drop-in switches it, once the command line has no datastore flags.
"""

import re
import socket
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.text import shell
from kvshim.config.datastore_url import SCHEMES
from kvshim.machine.kubernetes.foreign_settings import (
    flags_in,
    is_true,
)
from kvshim.machine.kubernetes.k3s import elections
from kvshim.machine.kubernetes.k3s.settings import (
    DROP_IN_NAME,
    TLS_SETTINGS,
    K3sSettings,
    datastore_settings,
)
from kvshim.machine.kubernetes.sources import (
    StoreDatabase,
    StoreEndpoint,
    StoreFiles,
    StoreLocation,
)
from kvshim.machine.kubernetes.steps import (
    ENDPOINT,
    Distribution,
    Leftover,
    Machines,
    MigrationError,
    MigrationProcedure,
    MigrationStep,
    MoveCommands,
    commit_draft,
    draft_of,
    dropped_settings,
    keep_copy,
    move_aside,
    original,
    refuse_overrides,
    unsupported,
    wait_for_etcd,
    write_lines,
)
from kvshim.machine.kubernetes.units import unit_files
from kvshim.pki.client_paths import ClientFiles
from raft.paths import exists

_REPLACED: Final = ("datastore-endpoint", *TLS_SETTINGS, "cluster-init", "server")
_CONTROL_PLANE: Final = ("disable-apiserver", "disable-controller-manager", "disable-scheduler")

# For sed. K3s's installer puts each word in quotes (\x27), on a continued line of its own.
_FLAG_EDITS: Final = (
    r"/^\s*ExecStart\s*=/!b; :a; s/\n\s*[#;].*//; /\\\r?$/{$!{N;ba}}",
    r"s/\s[\x27\x22]?(--server|-s|--datastore-\w+)(=|[\x27\x22]?(\s|\\)+)\S*[^\\[:space:]]/ /g",
    r"s/\s[\x27\x22]?--cluster-init[^\\[:space:]]*/ /g",
)
_NODE_PATCH: Final = (
    '{"metadata": {"labels": {"node-role.kubernetes.io/etcd": null},\n'
    '    "$deleteFromPrimitiveList/finalizers": ["wrangler.cattle.io/managed-etcd-controller"]}}'
)
_RELEASE_SNAPSHOTS: Final = (  # an older K3s lacks that resource
    "k3s kubectl get crd etcdsnapshotfiles.k3s.cattle.io --ignore-not-found -o name |\n"
    "  cut -d / -f 2 | xargs -r k3s kubectl get -o name |\n"
    """  xargs -r k3s kubectl patch --type=merge -p '{"metadata": {"finalizers": null}}'"""
)
_RANCHER: Final = (
    "Rancher manages this K3s, and expects embedded etcd: its health checks, snapshots, upgrades"
    " and new servers would fail after the move. Do not move while Rancher provisions the cluster"
)
_LEADER_ELECTION: Final = (
    "Without SQLite, K3s turns leader election on. It then writes more, and restarts if the disk"
    " stalls for about 30 seconds, with the leases that `kvshim setup` gives it."
)
_METRICS: Final = (
    "etcd-expose-metrics has no effect after the move. To keep the metrics, then run"
    " `kvshim setup --listen-metrics-urls=http://ADDRESS:2381` on one server at a time,"
    " with its address"
)


class K3s(K3sSettings, Distribution):
    """The steps of a K3s server."""

    def procedure(self) -> MigrationProcedure:
        url = self.text("datastore-endpoint")
        self._refuse_unsupported()
        if self.has_etcd():
            return self._from_etcd()
        if url.startswith(SCHEMES):
            return self._from_postgres()
        if url:
            scheme = re.match(r"\w+://", url)
            origin = self.settings["datastore-endpoint"][-1].origin
            raise unsupported(f"the datastore-endpoint {scheme[0] if scheme else ''}… in {origin}")
        common = self._from("SQLite", StoreFiles(self.db_dir / "state.db"), [], self.db_dir)
        notes = [*common.notes, _LEADER_ELECTION]
        return replace(common, notes=notes, is_simple=not self._flags_to_remove())

    def old_store(self) -> StoreLocation | None:
        if exists(etcd := original(self.db_dir / "etcd")):
            return StoreFiles(etcd)
        if (database := self._earlier_database()) is not None:
            return database
        files = (folder / "state.db" for folder in (self.db_dir, original(self.db_dir)))
        return next((StoreFiles(file) for file in files if exists(file)), None)

    def leftover(self) -> Leftover | None:
        if exists(self.db_dir / "state.db"):
            return Leftover(
                f"K3s would serve the outdated {self.db_dir / 'state.db'} if it lost its"
                " datastore-endpoint, and backups of that file still succeed. Move it aside:",
                [move_aside(self.db_dir)],
            )
        return None

    def move_commands(self) -> MoveCommands:
        return MoveCommands(
            pause=["systemctl stop k3s"],
            resume=["systemctl start --no-block k3s"],
            switch_back=[
                shell("rm", "-f", self.drop_in, elections.path_of(self)),
                shell("sync", self.drop_in.parent),
            ],
        )

    def _is_managed_by_rancher(self) -> bool:
        has_settings = any(path.name == "50-rancher.yaml" for path in self.files)
        return has_settings or bool(unit_files(self.root, "rancher-system-agent"))

    def _refuse_unsupported(self) -> None:
        for name in ("disable-etcd", "disable-apiserver", "rootless", "cluster-reset"):
            if is_true(self.text(name)):
                raise unsupported(f"{name} in {self.settings[name][-1].origin}")
        refuse_overrides(self.passed("kube-apiserver-arg"), "kube-apiserver-arg")
        for name in sorted({"data-dir", "wal-dir"} & self.passed("etcd-arg").keys()):
            raise unsupported(f"{name} in etcd-arg")
        for name in (*_REPLACED, *_CONTROL_PLANE):
            for _, origin in self.settings.get(name, ()):
                if origin.parent == self.drop_in.parent and origin.name >= DROP_IN_NAME:
                    raise MigrationError(
                        f"{origin} sets {name}, and would conflict with the new {DROP_IN_NAME}:"
                        " give it a name that sorts earlier"
                    )
        for name in self._flags_to_remove():
            is_written = f"--{name}" in self.command.written or name == "s"
            if not is_written or " " in self.text(name):
                raise MigrationError(
                    f"{self.command.origin} passes {name} in a form that the steps cannot edit:"
                    " move that setting to config.yaml"
                )

    def _flags_to_remove(self) -> list[str]:
        return [name for name, _ in flags_in(self.command.words) if name in (*_REPLACED, "s")]

    def _from(
        self, store: str, source: StoreLocation, hosts: Sequence[str] | None, *old: Path
    ) -> MigrationProcedure:
        settings = datastore_settings(ENDPOINT, ClientFiles.in_folder(self.certificates))
        switch = self._write_drop_in([*settings, "cluster-init: false", 'server: ""'])
        token = self.server_dir / "token"
        notes = [f"Keep a copy of {token}, unless you encrypt your backups: a restore needs it."]
        kept, unit = list(old), self.command.origin
        # Other servers usually have --server, even if this one has no flags.
        if self._flags_to_remove() or hosts is None or len(hosts) > 1:
            edit = [f"sed -i -E {shell(unit)}", *(shell("-e", each) for each in _FLAG_EDITS)]
            switch += [keep_copy(unit), " \\\n  ".join(edit), "systemctl daemon-reload"]
            kept.append(unit)
            notes.append(
                "The steps remove --server, --cluster-init and --datastore-… from K3s's unit. Omit"
                " them when you run K3s's installer again."
            )
        removals = [shell("rm", "-f", path) for path in (self.drop_in, elections.path_of(self))]
        return MigrationProcedure(
            store=store,
            source=source,
            hosts=hosts,
            stop=["systemctl disable --now k3s"],
            retire=[*map(move_aside, old)],
            certificates=self.certificates,
            switch=switch,
            start=["systemctl enable --now --no-block k3s"],
            kept=kept,
            created=[self.drop_in],
            warnings=[_RANCHER] if self._is_managed_by_rancher() else [],
            landmark=source.path if isinstance(source, StoreFiles) else None,
            undo=[*removals, "systemctl daemon-reload"],
            stopped_backups=[f"your own copies of {path}" for path in old],
            notes=notes,
        )

    def _from_etcd(self) -> MigrationProcedure:
        tls = self.server_dir / "tls/etcd"
        files = (tls / name for name in ("server-ca.crt", "client.crt", "client.key"))
        etcd = StoreEndpoint.of(_etcd_url(), *files)
        common = self._from(
            "embedded etcd", etcd, etcd.member_hosts(self.unit), self.db_dir / "etcd"
        )
        settings = [*(f"{name}: true" for name in _CONTROL_PLANE), 'datastore-endpoint: ""']
        alone = MigrationStep(
            Machines.EVERY,
            "start K3s with etcd alone, so that the import gets every committed write.",
            [*self._write_drop_in(settings), "systemctl start --no-block k3s"],
        )
        patch = f"xargs -r -n 1 k3s kubectl patch -p \\\n  '{_NODE_PATCH}'"
        finalizers = MigrationStep(
            Machines.THIS,
            "remove embedded etcd's role, and its finalizers, which would block deletions.",
            [f"k3s kubectl get nodes -o name | {patch}", _RELEASE_SNAPSHOTS],
        )
        backups = ["`k3s etcd-snapshot`", *common.stopped_backups]
        if not is_true(self.text("etcd-disable-snapshots")):
            folder = self.text("etcd-snapshot-dir") or self.db_dir / "snapshots"
            backups.insert(0, f"K3s's scheduled snapshots in {folder}")
        if is_true(self.text("etcd-s3")):
            backups.append("the upload of snapshots to S3 (etcd-s3)")
        warnings = [*common.warnings, *dropped_settings(self.passed("etcd-arg"))]
        if is_true(self.text("etcd-expose-metrics")):
            warnings.append(_METRICS)
        return replace(
            common,
            prepare=[alone, wait_for_etcd(etcd, self.unit)],
            # With the new settings, a restart would serve the API from the old etcd.
            switch=["systemctl stop k3s", *common.switch],
            freed_ports=(2379, 2380),
            warnings=warnings,
            finish=[finalizers],
            quota=self.passed("etcd-arg").get("quota-backend-bytes", ""),
            landmark=self.db_dir / "etcd/member",
            stopped_backups=backups,
        )

    def _from_postgres(self) -> MigrationProcedure:
        common = self._from("PostgreSQL", self._database(), None)
        notes = [
            "Only servers that are running now are listed. After the move, change the password of"
            " K3s's database role, so that a forgotten server cannot use the old table.",
            f"These steps replace PostgreSQL. To keep it, see {self.page}.",
        ]
        backups = ["the database's own, which will hold only the abandoned table kine"]
        return replace(common, stopped_backups=backups, notes=[*common.notes, *notes])

    def _database(self) -> StoreDatabase:
        """With the TLS parameters that kine adds to the URL."""
        url, origin = self.settings["datastore-endpoint"][-1]
        files = dict(
            zip(("sslrootcert", "sslcert", "sslkey"), map(self.text, TLS_SETTINGS), strict=True)
        )
        added = files | {"sslmode": "verify-full" if any(files.values()) else "prefer"}
        missing = {name: text for name, text in added.items() if text and f"{name}=" not in url}
        return StoreDatabase(url, origin, missing)

    def _earlier_database(self) -> StoreDatabase | None:
        """The database that K3s would use after the way back."""
        earlier, units = K3s(self.root), unit_files(self.root, self.unit)
        earlier.read([original(x) if exists(original(x)) else x for x in units], DROP_IN_NAME)
        is_postgres = earlier.text("datastore-endpoint").startswith(SCHEMES)
        return earlier._database() if is_postgres else None

    def _write_drop_in(self, lines: Sequence[str]) -> list[str]:
        path = self.drop_in
        write = write_lines(lines, f"> {shell(draft_of(path))}")
        return [f"mkdir -p {shell(path.parent)}", write, *commit_draft(path)]


def _etcd_url() -> str:
    """Embedded etcd listens on ::1 instead if the cluster's services are IPv6 first."""
    for host, url in (("127.0.0.1", ENDPOINT), ("::1", "https://[::1]:2379")):
        with suppress(OSError), socket.create_connection((host, 2379), timeout=5):
            return url
    return ENDPOINT
