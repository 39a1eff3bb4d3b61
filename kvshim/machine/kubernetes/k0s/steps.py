"""k0s on its managed etcd, or on kine with SQLite or PostgreSQL. `spec.storage` selects it."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

from kvshim.base.text import shell
from kvshim.config.datastore_url import SCHEMES
from kvshim.config.yaml_text import Value
from kvshim.machine.kubernetes.distribution import DistributionError
from kvshim.machine.kubernetes.foreign_settings import (
    parse_yaml,
    read_text,
    scalars,
    section,
)
from kvshim.machine.kubernetes.k0s.etcd import ETCD_UNIT, STOP_ETCD, etcd_command
from kvshim.machine.kubernetes.k0s.settings import EMPTY_CONFIG, K0sSettings, storage_settings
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
    dropped_settings,
    keep_copy,
    move_aside,
    original,
    refuse_overrides,
    unsupported,
    wait_for_etcd,
    write_lines,
)
from raft.paths import exists


class K0s(K0sSettings, Distribution):
    """The steps of a k0s controller."""

    def procedure(self) -> MigrationProcedure:
        refuse_overrides(self.passed("api"), self.config_file)
        procedure = self._from_storage()
        return self._with_scraper(procedure) if self.has_scraper else procedure

    def _from_storage(self) -> MigrationProcedure:
        if self.storage_type() == "etcd":
            return self._from_etcd()
        if self.storage_type() != "kine":
            raise unsupported(f"the storage type {self.storage_type()} in {self.config_file}")
        if (database := _database(self.spec, self.config_file)) is not None:
            return self._from("PostgreSQL", database, [] if self.is_single else None)
        file = self._sqlite_file()
        return self._from("SQLite", StoreFiles(file), [], file.parent)

    def old_store(self) -> StoreLocation | None:
        if exists(file := original(self.config_file)):
            spec = section(parse_yaml(read_text(file), file), "spec")
            if (database := _database(spec, file)) is not None:
                return database
        folders = (self.data_dir / "etcd", *self.kine_folders)
        for folder in (*map(original, folders), *folders):
            if exists(folder / "member"):
                return StoreFiles(folder)
            if exists(folder / "state.db"):
                return StoreFiles(folder / "state.db")
        return None

    def leftover(self) -> Leftover | None:
        for path in (self.data_dir / "etcd/member", self.data_dir / "db/state.db"):
            if exists(path):
                return Leftover(
                    f"k0s would serve the outdated {path.parent} if {self.config_file} lost its"
                    " externalCluster. Move it aside:",
                    [move_aside(path.parent)],
                )
        return None

    def _etcd_settings(self) -> dict[str, str]:
        """etcd also gets the controller's variables."""
        variables = {
            name.removeprefix("ETCD_").lower().replace("_", "-"): setting.text
            for name, setting in self.command.environment.items()
            if name.startswith("ETCD_")
        }
        return variables | self.passed("storage", "etcd")

    def _sqlite_file(self) -> Path:
        url = scalars(self.spec, "storage", "kine").get("dataSource", "")
        if not url:  # k0s derives the default from --data-dir only under --single
            own, standard = self.kine_folders
            return (own if self.is_single else standard) / "state.db"
        if not url.startswith("sqlite://"):
            scheme = re.match(r"\w+://", url)
            raise unsupported(
                f"the dataSource {scheme[0] if scheme else ''}… in {self.config_file}"
            )
        name = url.removeprefix("sqlite://").partition("?")[0]
        if name.startswith("file:"):
            name = unquote(name.removeprefix("file:"))
        file = self.data_dir / re.sub("/+", "/", name or "db/state.db")
        if file not in (folder / "state.db" for folder in self.kine_folders):
            raise unsupported(f"kine's file at {file}, whose folder may hold other data")
        return file

    def _with_scraper(self, procedure: MigrationProcedure) -> MigrationProcedure:
        """The scraper loads these files even for an external etcd, and k0s exits without them."""
        links, commands = [], []
        for suffix in ("crt", "key"):
            link, target = (
                self.pki_dir / f"apiserver-etcd-client.{suffix}",
                f"kvshim/client.{suffix}",
            )
            links.append(link)
            commands.append(f"test {shell(link)} -ef {shell(self.pki_dir / target)} ||")
            commands.append(f"  {move_aside(link)}")
            commands.append(shell("ln", "-sfn", target, link))
        unlink = f"find {shell(self.pki_dir)}/ -maxdepth 1 -lname 'kvshim/*' -delete"
        note = "For --enable-metrics-scraper, the steps link etcd's client certificate to kvshim's."
        return replace(
            procedure,
            switch=[*commands, *procedure.switch],
            kept=[*procedure.kept, *links],
            undo=[*procedure.undo, unlink],
            notes=[*procedure.notes, note],
        )

    def _from(
        self, store: str, source: StoreLocation, hosts: Sequence[str] | None, *old: Path
    ) -> MigrationProcedure:
        certificates, file = self.certificates, shell(self.config_file)
        # The API server has a user of its own, who owns this key.
        give = shell("chown", "-R", f"--reference={self.pki_dir / 'server.key'}", certificates)
        switch = []
        if not exists(self.config_file):
            switch.append(f"mkdir -p {shell(self.config_file.parent)}")
            switch.append(f"test -e {file} || {write_lines(EMPTY_CONFIG, f'> {file}')}")
        switch += [keep_copy(self.config_file), *self._replace_storage(certificates)]
        return MigrationProcedure(
            store=store,
            source=source,
            hosts=hosts,
            stop=["systemctl disable --now k0scontroller"],
            retire=[*map(move_aside, old)],
            freed_ports=(2380,),  # kine's metrics
            certificates=certificates,
            switch=[*switch, f"k0s config validate --config {file}"],
            before_start=[give],
            start=["systemctl enable --now k0scontroller"],
            kept=[*old, self.config_file],
            landmark=source.path if isinstance(source, StoreFiles) else None,
            undo=[],
            stopped_backups=[
                "`k0s backup` and `k0sctl backup`",
                f"your own copies of {old[0] if old else 'the database'}",
            ],
            notes=[
                f"`k0s backup` also saved {self.pki_dir} and {self.config_file}: keep a copy of"
                " both.",
                "If you use k0sctl, put the new spec.storage into k0sctl.yaml too. Otherwise the"
                " next `k0sctl apply` starts an empty cluster.",
            ],
        )

    def _from_etcd(self) -> MigrationProcedure:
        settings = self._etcd_settings()
        for name in sorted({"data-dir", "wal-dir"} & settings.keys()):
            raise unsupported(f"etcd's {name} in {self.config_file}")
        tls, data = self.pki_dir / "etcd", self.data_dir / "etcd"
        client = self.pki_dir / "apiserver-etcd-client"
        etcd = StoreEndpoint.of(ENDPOINT, tls / "ca.crt", f"{client}.crt", f"{client}.key")
        common = self._from("etcd", etcd, etcd.member_hosts(self.unit), data)
        alone = MigrationStep(
            Machines.EVERY,
            "start etcd alone, so that the import gets every committed write.",
            [etcd_command(self.data_dir, self.command, settings)],
        )
        return replace(
            common,
            prepare=[alone, wait_for_etcd(etcd, ETCD_UNIT)],
            retire=[STOP_ETCD, *common.retire],
            freed_ports=(2379, 2380),
            landmark=data / "member",
            warnings=dropped_settings(settings),
            quota=settings.get("quota-backend-bytes", ""),
            undo=[STOP_ETCD],
        )

    def _replace_storage(self, certificates: Path) -> list[str]:
        """Commands that edit by indentation: the file differs between machines, and has secrets."""
        found = re.search(r"(?m)^spec:.*\n(?:\s*(?:#.*)?\n)*( +)", self.written)
        indent = found[1] if found else "  "
        lines = [indent + line for line in storage_settings(ENDPOINT, certificates, self.prefix)]
        key, storage = rf"^({indent})?[^ #\r]", f"^{indent}storage:"
        if not self._is_editable(key, storage, lines):
            raise MigrationError(
                f"the steps cannot edit {self.config_file}: write spec and spec.storage in YAML's"
                " block style, as `k0s config create` does"
            )
        program, file = f"/{key}/ {{old = /{storage}/}} !old", shell(self.config_file)
        return [
            f"awk {shell(program)} \\\n  {shell(original(self.config_file))} > {file}",
            write_lines(lines, f"| sed -i '/^spec:/r /dev/stdin' {file}"),
        ]

    def _is_editable(self, key: str, storage: str, new: Sequence[str]) -> bool:
        """Do what the commands do, and see whether exactly `spec.storage` is replaced."""
        lines, is_old = [], False
        for line in self.written.splitlines():
            is_old = bool(re.match(storage, line)) if re.match(key, line) else is_old
            if not is_old:
                lines += [line, *new] if line.startswith("spec:") else [line]
        with suppress(DistributionError):
            edited = section(parse_yaml("\n".join([*lines, ""]), self.config_file), "spec")
            return edited == self.spec | section(parse_yaml("\n".join(new), self.config_file))
        return False


def _database(spec: Value, origin: Path) -> StoreDatabase | None:
    url = scalars(spec, "storage", "kine").get("dataSource", "")
    if not url.startswith(SCHEMES):
        return None
    return StoreDatabase(url, origin, {} if "sslmode=" in url else {"sslmode": "prefer"})
