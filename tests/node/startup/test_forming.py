"""The ids of a new cluster: etcd's if flags name the members, else random ones."""

import time
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from kvshim.base.errors import KvshimError, StartupError
from kvshim.cluster.membership.joined import Joined
from kvshim.config.loading import LoadedConfig, load
from kvshim.node.startup.initial_members import initial_members
from kvshim.node.startup.storage import Storage
from kvshim.pb.kvshim.member_pb2 import ClusterInfo
from kvshim.pki.files import Pki
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.recovery.offline.import_staging import make_data
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.mvcc.store import Store
from raft.core.types import HardState
from raft.interface import Term
from raft.storage.log_storage import LogStorage
from tests.config.helpers import config_of
from tests.node.startup.starting import begin
from tests.support.messages import pattern, wording

ALONE = "--initial-cluster=a=http://10.0.0.1:2380"
THREE = f"{ALONE},b=http://10.0.0.2:2380,c=http://10.0.0.3:2380"


async def test_added_member_finds_itself_under_another_spelling(tmp_path, monkeypatch) -> None:
    info = ClusterInfo(cluster_id=7)
    info.members.members.add(id=9, peer_urls=["http://[::ffff:10.0.0.1]:2380"])
    monkeypatch.setattr("kvshim.node.startup.forming.ask_cluster", AsyncMock(return_value=[info]))
    formation = await begin(tmp_path, THREE, "--initial-cluster-state=existing")
    assert (formation.cluster_id, formation.member_id) == (7, 9)


async def test_two_nodes_without_flags_are_two_clusters(tmp_path: Path) -> None:
    one = await begin(tmp_path / "one", runs=True)
    other = await begin(tmp_path / "other")
    assert one.cluster_id != other.cluster_id
    assert await begin(tmp_path / "one") == one  # and it stays so


@pytest.mark.parametrize("cut_short", [None, "rmdir", "forget_bootstrap", "store_initial_members"])
async def test_cluster_that_never_ran_is_founded_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cut_short: str | None
) -> None:
    """Its first start was refused, and the flags have been corrected since."""
    first = await begin(tmp_path)
    Pki.of(tmp_path).found(first.cluster_id, first.member_id, [], 0.0)
    if cut_short is not None:
        owner = {"rmdir": Path, "forget_bootstrap": LogStorage}.get(cut_short, Storage)
        with monkeypatch.context() as patch:
            patch.setattr(owner, cut_short, lambda *_: 1 // 0)
            with pytest.raises(ZeroDivisionError):
                await begin(tmp_path, ALONE)
    second = await begin(tmp_path, ALONE, runs=True)
    assert second == await begin(tmp_path / "new", ALONE)
    assert second == await begin(tmp_path, THREE)
    assert not Pki.of(tmp_path).exists()


async def test_cluster_that_never_ran_may_be_called_existing(tmp_path: Path) -> None:
    """Operators set the flag after the first start, also if that was refused."""
    existing = "--initial-cluster-state=existing"
    with pytest.raises(KvshimError, match=pattern(wording("flags.existing_without_data"))):
        await begin(tmp_path / "empty", ALONE, existing)
    await begin(tmp_path, ALONE)
    await begin(tmp_path, ALONE, existing, runs=True)


async def test_cluster_that_never_ran_leaves_no_members_to_one_that_joins(tmp_path: Path) -> None:
    await begin(tmp_path)
    config = config_of(["--data-dir", str(tmp_path)])
    directory = DataDir.open(tmp_path)
    storage = Storage.open(directory, config)
    storage.begin_joining(7, 8)
    assert (storage.members(), storage.store.applied_index) == ([], 0)
    storage.store.close()
    storage.log.close()
    assert check_start(gather(directory)) is DataDirContents.WAITING
    directory.close()


async def test_forming_by_equal_flags_gives_equal_ids(tmp_path: Path) -> None:
    alone = [await begin(tmp_path / name, ALONE) for name in ("alone", "also-alone")]
    assert alone[0] == alone[1]


def test_forming_gives_equal_ids_on_every_member() -> None:
    seen = []
    for number, name in enumerate("abc", 1):
        own = f"--initial-advertise-peer-urls=http://10.0.0.{number}:2380"
        loaded = load((f"--name={name}", own, THREE), {})
        assert isinstance(loaded, LoadedConfig)
        first = initial_members(loaded.config)
        assert first.own.name == name
        seen.append((first.cluster_id, first.members()))
    assert seen[0] == seen[1] == seen[2]


def fill(store: Store, _room: Path) -> None:
    with store.write() as batch:
        batch.skip(1000)


async def test_imported_data_begins_a_cluster_of_one(tmp_path: Path) -> None:
    path = tmp_path / "imported"
    make_data(path, fill)
    for flags in ((THREE,), (THREE, "--initial-cluster-state=existing")):
        with pytest.raises(
            StartupError, match=pattern(wording("bootstrap.import_with_other_members"))
        ):
            await begin(path, *flags)
    begun = await begin(path, ALONE)
    assert begun == await begin(path, THREE)  # what is on disk counts
    store = Store(Backend.open(path / "kv-1.db"))
    assert (store.revision, store.applied_index) == (1001, 1)
    store.close()


@pytest.mark.parametrize("own", ["b=http://10.0.0.1:2380", "a=http://10.0.0.9:2380"])
async def test_imported_data_needs_flags_that_agree(tmp_path: Path, own: str) -> None:
    make_data(tmp_path / "imported", fill)
    with pytest.raises(
        KvshimError,
        match=pattern(
            wording("flags.name_not_in_initial_cluster", "--initial-cluster"),
            wording("flags.peer_urls_differ"),
        ),
    ):
        await begin(tmp_path / "imported", f"--initial-cluster={own}")


async def test_restored_cluster_begins_above_the_old_term(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The same backup is restored twice, with the flags that give the cluster its old id."""

    def fill_at_term(store: Store, room: Path) -> None:
        fill(store, room)
        with store.write() as batch:
            batch.set_applied(0, 7)

    terms, ids = [7], set()
    for name, now in (("first", 1_800_000_000.9), ("second", 1_800_000_002.0)):
        monkeypatch.setattr(time, "time", lambda now=now: now)
        make_data(tmp_path / name, fill_at_term)
        ids.add(await begin(tmp_path / name, ALONE))
        log = LogStorage.open(tmp_path / name / "raft.db")
        state = log.hard_state
        terms.append(state.term)
        log.save_hard_state(HardState(Term(state.term + 1), state.vote, state.commit))  # elected
        log.close()
    assert len(ids) == 1
    assert terms[0] < terms[1]
    assert terms[1] + 1 < terms[2] + 1


async def test_imported_data_cannot_join_a_cluster(tmp_path: Path) -> None:
    make_data(tmp_path, fill)
    Pki.of(tmp_path).found(7, 8, ["10.0.0.1"], 0.0)
    Joined(7, 8, "a", ("http://10.0.0.1:2380",), (), ()).save(tmp_path)
    with pytest.raises(StartupError, match=pattern(wording("bootstrap.import_with_other_members"))):
        await begin(tmp_path)


async def test_imported_data_begins_a_cluster_although_it_is_to_join_one(tmp_path: Path) -> None:
    """What a restore prints for the service says `existing`, so that an empty disk is refused."""
    make_data(tmp_path / "imported", fill)
    existing = "--initial-cluster-state=existing"
    begun = await begin(tmp_path / "imported", existing)
    assert begun == await begin(tmp_path / "imported", existing)


async def test_member_that_cannot_form_a_cluster_says_what_is_missing(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    with pytest.raises(KvshimError, match=pattern(wording("flags.existing_without_data"))):
        await begin(tmp_path, "--initial-cluster-state=existing")


async def test_directory_of_a_joined_member_begins_no_cluster(tmp_path: Path) -> None:
    """Its flags name https:// addresses, and its certificate lies with its data."""
    with pytest.raises(StartupError, match=pattern(wording("bootstrap.https_without_certificate"))):
        await begin(tmp_path, "--listen-peer-urls=https://127.0.0.1:2380")
    await begin(tmp_path)
