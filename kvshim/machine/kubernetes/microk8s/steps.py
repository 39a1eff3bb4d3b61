"""MicroK8s on Dqlite, whether that still runs or not. Each service has a file of flags."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.text import shell
from kvshim.config.own_host import is_own_host
from kvshim.machine.kubernetes.distribution import DistributionError
from kvshim.machine.kubernetes.foreign_settings import parse_yaml, read_text, scalars
from kvshim.machine.kubernetes.microk8s.settings import ETCD_FLAGS, MicroK8sSettings
from kvshim.machine.kubernetes.sources import StoreEndpoint, StoreFiles, StoreLocation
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
    original,
    refuse_overrides,
    unsupported,
    write_lines,
)
from kvshim.store.exchange.dqlite.directory import is_dqlite_directory
from raft.paths import exists

_API_SERVER: Final = "microk8s.daemon-{apiserver-kicker,kubelite}"
"""The kicker starts kubelite when the machine's addresses change."""
_DQLITE: Final = "microk8s.daemon-k8s-dqlite"
_HOLD_REFRESHES: Final = "snap list microk8s | grep -w held || snap refresh --hold=24h microk8s"
_SPARE: Final = "2"
_HABITS: Final = (
    "Instead of `microk8s add-node`, run `kvshim add-node` for a control plane node, which needs"
    " MicroK8s 1.28 or newer. Workers join as before.",
    "Instead of `microk8s leave` on a control plane node, drain it, and run"
    " `snap remove microk8s` there.",
    "Instead of `microk8s remove-node`, run `microk8s kubectl delete node NAME` and, unless it is a"
    " worker, `kvshim remove-node NAME`.",
)


class MicroK8s(MicroK8sSettings, Distribution):
    """The steps of a control plane node of MicroK8s."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        dqlite = self.dqlite_flags
        self._backend = Path(dqlite.get("storage-dir") or self.snap_dir / "var/kubernetes/backend")
        self._lock = self.snap_dir / "var/lock/no-k8s-dqlite"
        self._socket = StoreEndpoint(dqlite.get("listen", ""))

    def procedure(self) -> MigrationProcedure:
        if not self._socket.url or "etcd-servers" not in self.api_server_flags:
            raise unsupported("a MicroK8s that has no k8s-dqlite service")
        refuse_overrides(
            {k: v for k, v in self.api_server_flags.items() if k not in ETCD_FLAGS},
            self.api_server_args,
        )
        roles, certificates = self._roles(), self.certificates
        running = MigrationProcedure(
            store="Dqlite",
            source=self._socket,
            hosts=list(roles),
            stop=[_HOLD_REFRESHES, f"snap stop --disable {_API_SERVER}"],
            retire=self._retire(),
            certificates=certificates,
            switch=self._switch(certificates),
            start=[f"snap start --enable {_API_SERVER}"],
            kept=[self._backend, self.api_server_args],
            landmark=self._backend / "cluster.yaml",
            undo=[f"rm -f {shell(self._lock)}", f"snap start --enable {_DQLITE}"],
            stopped_backups=["`microk8s dbctl backup`", f"your own copies of {self._backend}"],
            notes=[
                "Never `snap revert` to a revision from before the move: it has the old Dqlite.",
                f"Keep a copy of certs, credentials and args in {self.snap_dir}: a restored"
                " cluster needs them.",
            ],
            afterwards=_HABITS,
        )
        if self._socket.serves_reads():
            return replace(running, is_simple=len(roles) == 1)
        return self._from_files(running, [host for host, role in roles.items() if role != _SPARE])

    def old_store(self) -> StoreLocation | None:
        if self._is_running():
            return self._socket
        folders = (original(self._backend), self._backend)
        return next((StoreFiles(path) for path in folders if is_dqlite_directory(path)), None)

    def leftover(self) -> Leftover | None:
        if self._is_running():
            state = "is running"
        elif not exists(self._lock):
            state = "will start with the next `microk8s start`"
        else:
            return None
        return Leftover(
            f"Dqlite {state}, and `microk8s dbctl backup` then saves the abandoned store. Keep it"
            " off:",
            self._retire(),
        )

    def move_commands(self) -> MoveCommands:
        args = self.api_server_args
        return MoveCommands(
            pause=[_HOLD_REFRESHES, f"snap stop {_API_SERVER}"],
            resume=[f"snap start {_API_SERVER}"],
            switch_back=[shell("mv", "-T", original(args), args), shell("sync", args.parent)],
        )

    def lost_cluster_lock(self) -> bool:
        """`join` creates the lock and the token on both nodes. `leave` removes only the lock."""
        was_clustered = exists(self.snap_dir / "credentials/callback-token.txt")
        return was_clustered and not exists(self.cluster_lock)

    def _is_running(self) -> bool:
        return bool(self._socket.url) and self._socket.serves_reads()

    def _roles(self) -> dict[str, str]:
        """Dqlite's members, by their host."""
        path = self._backend / "cluster.yaml"
        try:
            listed = parse_yaml(read_text(path), path)
        except DistributionError:
            listed = None
        members = [scalars(each) for each in listed] if isinstance(listed, list) else []
        if not members or not all(":" in each.get("Address", "") for each in members):
            raise MigrationError(
                f"{path} does not list Dqlite's members: copy it from another node, or write a line"
                " such as `- Address: 127.0.0.1:19001` for each"
            )
        return {x["Address"].rpartition(":")[0].strip("[]"): x.get("Role", "") for x in members}

    def _retire(self) -> list[str]:
        """`microk8s start` enables every service, but the lock makes this one exit."""
        backend, kept = self._backend, shell(original(self._backend))
        return [
            f"snap stop --disable {_DQLITE}",
            f"test -e {kept} ||\n  mv -T {shell(backend)}{{,.before-kvshim}}",
            # Even without Dqlite, kubelite writes here, and `microk8s status` reads this file.
            f"mkdir -p -m 0770 {shell(backend)}",
            f"cp -p {shell(backend)}{{.before-kvshim,}}/info.yaml || true",
            # Last, since it says that nothing is left to do.
            f"sync -f {shell(backend)}",
            f"touch {shell(self._lock)}",
        ]

    def _switch(self, certificates: Path) -> list[str]:
        names = "--etcd-(servers|cafile|certfile|keyfile)"
        for line in re.sub("#.*", "", read_text(self.api_server_args)).splitlines():
            if re.search(names, line) and not re.fullmatch(rf"\s*{names}[= ]\S+\s*", line):
                raise MigrationError(
                    f"the steps cannot edit {self.api_server_args}: put each --etcd-… flag on"
                    " its own line"
                )
        files = (certificates / name for name in ("ca.crt", "client.crt", "client.key"))
        values = zip(ETCD_FLAGS, (ENDPOINT, *files), strict=True)
        flags = [f"--{name}={shell(value)}" for name, value in values]
        args, draft = self.api_server_args, shell(draft_of(self.api_server_args))
        return [
            f"! grep -q '^[^#]*kine.sock' {shell(args)} ||\n"
            f"  cp -p {shell(args)}{{,.before-kvshim}}",
            f"cp -p {shell(args)}{{,.new}}",
            f"sed -i -E '/^\\s*{names}/d' \\\n  {draft}",
            write_lines(["", *flags], f">> {draft}"),
            *commit_draft(args),
        ]

    def _from_files(
        self, running: MigrationProcedure, holders: Sequence[str]
    ) -> MigrationProcedure:
        """The rescue of a Dqlite that does not answer."""
        prepare = [
            MigrationStep(Machines.EVERY, "stop Dqlite.", [f"snap stop --disable {_DQLITE}"])
        ]
        folder = self.root / "root/dqlite-copies"
        others = [host for host in holders if len(running.hosts or ()) > 1]
        others = [host for host in others if not is_own_host(host)]
        if others:
            commands = [
                f"test ! -e {shell(folder)} || mv -T --backup=t {shell(folder)}{{,.old}}",
                f"mkdir -m 0700 {shell(folder)}",
            ]
            pack = shell("tar", "-C", self._backend, "-c", ".")  # scp fails at the socket
            for host in others:
                commands.append(f"mkdir {shell(folder / host)}")
                commands.append(
                    f"{shell('ssh', f'root@{host}', pack)} |\n  tar -C {shell(folder / host)} -x"
                )
            text = (
                "fetch the other members' files, so that the import can take the newest. Omit a"
                " server that is lost or has no data, here and in the import."
                " If most are lost, add --accept-missing-writes to the import: the"
                " last writes may then be missing. Delete the copies after the move."
            )
            prepare.append(MigrationStep(Machines.THIS, text, commands))
        return replace(
            running,
            store="Dqlite, which does not answer",
            source=StoreFiles(self._backend),
            prepare=prepare,
            copies=[folder / host for host in others],
        )
