"""The stores that a cluster can come from: how to import each, as a command and as a trial."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import quote, urlencode, urlsplit

from kvshim.base.errors import KvshimError
from kvshim.base.kubernetes_folders import SEALED_TOKEN_KEY
from kvshim.base.text import shell
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.node.importing.endpoint import Credentials, import_endpoint
from kvshim.node.importing.files import import_files
from kvshim.node.importing.options import ImportOptions, ImportReport
from kvshim.node.importing.postgres import import_postgres
from kvshim.serving.transport.client.grpcio_client import EtcdSource, SourceError
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.kine import KineDatabase, is_sqlite
from kvshim.store.backend.paged_reader import PagedReader, store_in


@dataclass(frozen=True, slots=True)
class StoreFiles:
    """kine's SQLite file, or a member's directory."""

    path: Path
    is_checked: bool = False
    """The trial has made the full check of kine's file, so the import need not."""

    def __str__(self) -> str:
        return str(self.path)

    def load(self, data_dir: Path, options: ImportOptions) -> ImportReport:
        if self.is_checked:
            options = replace(options, skip_hash_check=True)
        return import_files([self.path], data_dir, options)

    def size_bytes(self) -> int:
        """An estimate of what an import writes; 0 if there is none. Raises `KvshimError`."""
        if not is_sqlite(self.path):
            return 0
        with KineDatabase.open(self.path.resolve()) as kine:
            return kine.present_bytes()

    def commands(self, command: Sequence[str]) -> list[str]:
        """Complete an import command, which is given line by line."""
        return [_continued(*command, shell(*["--skip-hash-check"] * self.is_checked, self.path))]


@dataclass(frozen=True, slots=True)
class StoreEndpoint:
    """A server of etcd's API."""

    url: str
    credentials: Credentials = field(default_factory=Credentials)

    @classmethod
    def of(cls, urls: str, ca: str | Path, cert: str | Path, key: str | Path) -> StoreEndpoint:
        """The first of several URLs. An empty name stands for no file."""
        files = [Path(name) if name else None for name in (ca, cert, key)]
        return cls(urls.partition(",")[0], Credentials(files[0], files[1], files[2]))

    def __str__(self) -> str:
        scheme, separator, rest = self.url.rpartition("://")
        return scheme + separator + rest.rpartition("@")[2]

    def load(self, data_dir: Path, options: ImportOptions) -> ImportReport:
        return import_endpoint(self.url, self.credentials, data_dir, options)

    def size_bytes(self) -> int:
        with EtcdSource.connected(self.url, self.credentials) as server:
            return server.size_bytes()

    def commands(self, command: Sequence[str]) -> list[str]:
        return [_continued(*command, shell("--from-endpoint", self.url), *self.tls_flags())]

    def tls_flags(self) -> list[str]:
        login = self.credentials
        files = {"--cacert": login.ca_file, "--cert": login.cert_file, "--key": login.key_file}
        return [shell(flag, path) for flag, path in files.items() if path is not None]

    def get(self, key: str) -> tuple[int, bool]:
        """The cluster's id, and whether it has the key. Raises `SourceError`."""
        with EtcdSource.connected(self.url, self.credentials) as server:
            answer = server.get(key.encode())
        return answer.header.cluster_id, bool(answer.kvs)

    def values(self, prefix: str) -> list[bytes]:
        """Those of the keys with this prefix. Raises `SourceError`."""
        with EtcdSource.connected(self.url, self.credentials) as server:
            return [each.value for each in server.values(prefix.encode())]

    def has_key_after(self, revision: int) -> bool:
        """Did a client write any present key later? Linearizable. Raises `SourceError`."""
        with EtcdSource.connected(self.url, self.credentials) as server:
            return any(key != SEALED_TOKEN_KEY for key in server.keys_after(revision, limit=2))

    def serves_reads(self) -> bool:
        try:
            self.get("/registry/health")
        except SourceError:
            return False
        return True

    def member_hosts(self, unit: str) -> list[str]:
        """The addresses of etcd's members. `unit` runs this one."""
        try:
            with EtcdSource.connected(self.url, self.credentials) as server:
                return [urlsplit(url).hostname or url for url in server.peer_urls()]
        except SourceError as error:
            raise KvshimError(
                f"{error}; the plan needs the running etcd: run `systemctl start {unit}`, or see"
                " docs/without-setup.md#migrate-by-hand to import a stopped one"
            ) from None


@dataclass(frozen=True, slots=True)
class StoreDatabase:
    """kine's table in PostgreSQL. The URL may hold a password, so it is never printed."""

    url: str = field(repr=False)
    origin: Path
    """The file that has the URL."""
    parameters: Mapping[str, str]
    """Those of libpq that the URL lacks."""

    def __str__(self) -> str:
        return f"the database that {self.origin} names"

    def load(self, data_dir: Path, options: ImportOptions) -> ImportReport:
        return import_postgres(self._full_url(), data_dir, options)

    def size_bytes(self) -> int:
        try:
            from kvshim.store.exchange.kine_table import KineTable
        except ImportError:  # `load` says what to install
            return 0
        with KineTable.open(self._full_url()) as table:
            return table.present_bytes()

    def _full_url(self) -> str:
        separator = "&" if "?" in self.url else "?"
        return self.url + separator + urlencode(self.parameters, quote_via=quote)

    def commands(self, command: Sequence[str]) -> list[str]:
        prompt = f"Paste the datastore endpoint from {self.origin}: "
        variables = [f"PG{name.upper()}={shell(text)}" for name, text in self.parameters.items()]
        # One command, so that `read` does not take the pasted lines that follow it.
        read = f'read -rsp {shell(prompt)} url &&\n  KINE_URL="$url"'
        return [_continued(read, *variables, *command, "--from-url-env KINE_URL")]


type StoreLocation = StoreFiles | StoreEndpoint | StoreDatabase


@contextmanager
def scratch_copy(
    source: StoreLocation, options: ImportOptions, size_bytes: int = 0
) -> Iterator[tuple[PagedReader, ImportReport]]:
    """Import into a temporary directory, and open the result. Raises `KvshimError`."""
    remove_leftovers()
    with scratch_dir() as scratch:
        require_space(scratch, 2 * size_bytes)  # with its WAL, or with the source's snapshot
        report = source.load(scratch / "trial", options)
        path = store_in(scratch / "trial")
        assert path is not None
        with closing(PagedReader(path)) as store:
            yield store, report


def _continued(*lines: str) -> str:
    return " \\\n  ".join(lines)
