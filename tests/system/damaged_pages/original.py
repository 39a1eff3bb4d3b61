"""A small data directory with every kind of page, written through the API of kvshim or etcd."""

import random
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from kvshim.pb.etcd.auth_pb2 import Permission
from kvshim.pb.etcd.kv_pb2 import KeyValue
from tests.serving.api.users import ROOT_PASSWORD, UserClient, add_root, add_user, auth, login
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import ALL, EtcdClient

KEYS = [b"/pods/%03d-%s" % (number, b"x" * 40) for number in range(100)]
LONG_KEYS = [b"/long/%02d-" % n + b"y" * (900 if n > 2 else 1100) for n in range(28)]
"""They give the trees of keys a third level, and overflow pages."""
MARKED_KEY = b"/pods/050-marked"
PRESENT, OLD, LARGE = b"<present value>", b"<old value 08>", b"<large value>"
"""Each is in one version. The page of `OLD` has no present value."""
USER = "the-reader"
DAY_SECONDS = 86400


@dataclass(frozen=True)
class Contents:
    """What root can read."""

    revision: int
    keys: dict[bytes, KeyValue]
    leases: set[int]
    users: set[str]
    roles: set[str]


@dataclass(frozen=True)
class Original:
    """A stopped node. `images` has its store after each of its runs."""

    node: Datastore
    images: list[bytes]
    contents: Contents

    def damaged_copy(self, directory: Path, at: int, data: bytes, *flags: str) -> Datastore:
        node = Datastore(self.node.kind, directory, [*self.node.flags, *flags])
        shutil.copytree(self.node.data_dir, node.data_dir, ignore=shutil.ignore_patterns("reserve"))
        overwrite(store_file(node), at, data)
        return node


def store_file(node: Datastore) -> Path:
    if node.kind is Kind.ETCD:
        return node.data_dir / "member/snap/db"
    return max(node.data_dir.glob("kv-*.db"))


def overwrite(path: Path, at: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        file.write(data)


@contextmanager
def as_root(node: Datastore, password: str = ROOT_PASSWORD) -> Iterator[EtcdClient]:
    with closing(EtcdClient(node.target)) as anyone:
        token = login(anyone, "root", password)
    with closing(UserClient(node.target, ("token", token))) as root:
        yield root


def contents_of(root: EtcdClient) -> Contents:
    listed = root.range(ALL, ALL)
    return Contents(
        listed.header.revision,
        {pair.key: pair for pair in listed.kvs},
        {lease.ID for lease in root.leases().leases},
        set(auth(root, "UserList").users),
        set(auth(root, "RoleList").roles),
    )


def write_original(kind: Kind, directory: Path) -> Original:
    rng, images = random.Random(0), []
    node = Datastore(kind, directory, ["--bcrypt-cost=4"])
    for write in (_first_run, _second_run):
        with node:
            if not images:
                _enable_authentication(node)
            with as_root(node) as root:
                write(root, rng)
                contents = contents_of(root)
        images.append(store_file(node).read_bytes())
    return Original(node, images, contents)


def _enable_authentication(node: Datastore) -> None:
    with closing(EtcdClient(node.target)) as anyone:
        add_root(anyone)
        add_user(anyone, USER, (Permission.READ, LONG_KEYS[0], b""))
        auth(anyone, "Enable")


def _first_run(root: EtcdClient, rng: random.Random) -> None:
    root.grant(DAY_SECONDS, 1)
    root.put(b"/freed", rng.randbytes(14_000))
    _churn(root, rng, 40, leases=1)
    root.delete(b"/freed")
    for number, key in enumerate(LONG_KEYS):
        root.put(key, b"long", lease=int(number < 12))
    root.put(b"/large", rng.randbytes(6000) + LARGE + rng.randbytes(6000))
    _churn(root, rng, 100, leases=1)


def _second_run(root: EtcdClient, rng: random.Random) -> None:
    root.grant(DAY_SECONDS, 2)
    for key in LONG_KEYS[2:7]:
        root.delete(key)
    for number in range(16):
        root.put(b"/renewed", b"<old value %02d>" % number + rng.randbytes(700))
    _churn(root, rng, 60, leases=2)
    root.put(MARKED_KEY, PRESENT)
    _churn(root, rng, 60, leases=2)
    root.compact(root.range(LONG_KEYS[0]).kvs[0].mod_revision, physical=True)


def _churn(root: EtcdClient, rng: random.Random, count: int, leases: int) -> None:
    for key in rng.choices(KEYS, k=count):
        if rng.random() < 0.25 and root.delete(key).deleted:
            continue
        root.put(key, rng.randbytes(rng.randrange(60)), lease=rng.randrange(leases + 1))
