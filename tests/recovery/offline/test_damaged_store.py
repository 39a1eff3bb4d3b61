"""One command rebuilds a damaged store after showing its price, and every refusal leads to it."""

import os
import re
import shlex
import shutil
import sys
from base64 import b64encode
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.auth.passwords import hash_password, password_matches
from kvshim.base.errors import KvshimError
from kvshim.base.types import KeyRange
from kvshim.cli.data import export_data, import_data, recover, restore
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.recovery.offline import recovery
from kvshim.recovery.offline.salvage_draft import loss_line
from kvshim.store.apply.auth import load_auth
from kvshim.store.backend import disk_reserve
from kvshim.store.backend.last_backup import last_backup
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.own_files import list_files
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.salvage import rebuild
from kvshim.store.salvage.report import Loss, LossKind
from tests.node.startup.starting import contents, refusal
from tests.recovery.data_dirs import KEYS, Life, formed
from tests.recovery.offline.damaged_nodes import (
    SALVAGE,
    VICTIM,
    flip,
    keys_after_rebuild,
    listed_losses,
    log_only,
    salvage,
    single_node,
)
from tests.recovery.offline.steps import STEPS, only_first_steps
from tests.support.bad_page import BadPage
from tests.support.messages import pattern, says, wording
from tests.support.page_damage import PAGE_BYTES, page_roles
from tests.support.terminal import command_in, commands_in, paste, terminal

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]

INTACT = KEYS - {VICTIM}
ONE_LOST = wording("salvage_price.sum", kept=len(INTACT), lost=1, uncertain=0)


@pytest.fixture
async def path(tmp_path: Path) -> Path:
    made = await single_node(tmp_path / "my data")
    flip(made / "kv-1.db")
    return made


def zero(file: Path, offset: int) -> None:
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(bytes(PAGE_BYTES))


def zero_table(path: Path, table: str) -> None:
    offsets = {role: offset for offset, role in page_roles(path / "kv-1.db").items()}
    zero(path / "kv-1.db", offsets[f"{table} root"])


def put(key: str) -> Command:
    return Command(id=1, put=pb.PutRequest(key=key.encode(), value=b"value of " + key.encode()))


def refused(command, path: Path, *arguments) -> str:
    before = contents(path)
    with pytest.raises(KvshimError) as error:
        command.run([*map(str, arguments), "--data-dir", str(path)])
    assert contents(path) == before
    return str(error.value)


async def test_advice_of_recover_loses_only_the_key_that_it_names(path):
    damaged = (path / "kv-1.db").read_bytes()
    shown = paste(shlex.join(["kvshim", "recover", "--data-dir", str(path)]), check=False)
    assert (shown.returncode, VICTIM in shown.stdout) == (1, True), shown.stderr

    before_question, _ = paste(command_in(shown.stdout, *SALVAGE)).stdout.split('"yes"')

    (loss,) = listed_losses(path)
    assert VICTIM in loss
    assert loss in before_question
    assert says(before_question, ONE_LOST)
    assert await keys_after_rebuild(path) == INTACT
    assert [kept.read_bytes() for kept in path.glob("backups/*/kv-1.db")] == [damaged]
    assert last_backup(path) is None
    assert list_files(path).foreign == []


@pytest.mark.parametrize("command", [recover, restore])
async def test_declined_price_changes_nothing(path, command, monkeypatch, capsys):
    own_store = ("--from", path / "kv-1.db", "--allow-missing", "--replace")
    with terminal("no") as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        said = refused(command, path, *(SALVAGE if command is recover else own_store))
    assert says(said, wording("recover.declined"))
    assert says(capsys.readouterr().out, ONE_LOST)


@pytest.mark.parametrize("table", ["history", "leases"])
async def test_every_refusal_names_the_same_command(path, tmp_path, table):
    zero_table(path, table)
    store, new = path / "kv-1.db", tmp_path / "new"
    for said in (
        refused(recover, path, "--from-this-node", "--yes"),
        refused(export_data, path, tmp_path / "snapshot.db"),
        refused(import_data, new, store),
        refused(restore, new, "--from", store),
        refused(restore, new, "--from", store, "--rehearse"),
        refused(restore, path, "--from", store, "--replace"),
        refused(restore, path, "--from", store, "--replace", "--dry-run"),
    ):
        words = shlex.split(commands_in(said)[0])
        assert sorted(words) == sorted(["kvshim", "recover", *SALVAGE, "--data-dir", str(path)])


async def test_keys_whose_names_are_lost_are_not_counted_as_none(path, capsys):
    offsets = {role: offset for offset, role in page_roles(path / "kv-1.db").items()}
    for table in ("kv", "history"):
        zero(path / "kv-1.db", offsets[f"{table} root"])
    salvage(path)
    assert says(capsys.readouterr().out, wording("salvage_price.sum", lost="unknown (0 named)"))


async def test_member_of_a_cluster_is_told_to_compare_first(tmp_path):
    path = (await formed(tmp_path / "data")).clean
    flip(path / "kv-1.db")
    said = refused(export_data, path, tmp_path / "snapshot.db")
    assert commands_in(said) == [f"kvshim recover --data-dir {path}"]


async def test_advice_for_a_broken_log_and_a_flipped_bit_keeps_the_intact_keys(path):
    zero(path / "raft.db", 0)
    damaged = (path / "kv-1.db").read_bytes()
    commands = commands_in(await refusal(path))
    assert commands_in(refused(recover, path, *SALVAGE, "--yes")) == commands

    for command in commands:  # the dry run, and the restore
        done = paste(command)
        assert says(done.stdout, ONE_LOST)
        assert rebuild.DRAFT_NAME not in done.stdout + done.stderr

    assert await keys_after_rebuild(path) == INTACT
    (kept,) = (path / "backups").iterdir()
    assert (kept / "kv-1.db").read_bytes() == damaged
    assert VICTIM in (kept / "lost.txt").read_text()


async def test_advice_for_a_damaged_copy_restores_it_elsewhere(path, tmp_path):
    copy, new = shutil.copy(path / "kv-1.db", tmp_path / "copy.db"), tmp_path / "new"
    (command,) = commands_in(refused(import_data, new, copy))
    paste(command)
    assert await keys_after_rebuild(new) == INTACT
    assert VICTIM in listed_losses(new)[0]


async def test_store_without_its_first_page_is_not_offered(path):
    zero(path / "kv-1.db", 0)
    assert commands_in(refused(recover, path, *SALVAGE, "--yes")) == []


async def test_logged_overwrite_takes_a_key_off_the_price(path):
    log_only(path, put(VICTIM), put("logged"))
    salvage(path)
    assert listed_losses(path) == []
    assert await keys_after_rebuild(path) == {*KEYS, "logged"}


@pytest.mark.parametrize(("entry", "kept"), [("key-19", {"a", "b", "c"}), ("b", {"a"})])
async def test_intact_entries_of_a_damaged_log_are_kept(path, entry, kept):
    log_only(path, *map(put, "abc"))
    flip(path / "raft.db-entries", entry)
    salvage(path)
    assert await keys_after_rebuild(path) == INTACT | kept


async def test_own_alarm_ends_with_the_damage(path):
    own = read_member(path).member_id
    alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=own, alarm=pb.CORRUPT)
    log_only(path, Command(id=1, alarm=alarm), put("refused"))
    salvage(path)
    assert await keys_after_rebuild(path) == INTACT


@pytest.mark.parametrize("has_log", [True, False])
@pytest.mark.parametrize("table", ["state", "meta", "leases", "alarms", "kv"])
async def test_dead_table_without_values_costs_no_key(tmp_path, table, has_log):
    path = await single_node(tmp_path / "data")
    zero_table(path, table)
    if has_log:
        salvage(path)
    else:
        (path / "raft.db").unlink()
        restore.run([*shlex.split(commands_in(await refusal(path))[-1])[2:], "--yes"])
    assert await keys_after_rebuild(path) == KEYS


async def test_lost_member_list_does_not_hide_the_other_members(tmp_path, capsys):
    made = await formed(tmp_path / "data")
    life = await Life.begin(made.clean, *made.flags)
    life.storage.record_peers(life.storage.members())
    life.stop()
    zero_table(made.clean, "meta")
    refused(recover, made.clean)
    assert says(capsys.readouterr().out, wording("recover.start_others"))


@pytest.mark.parametrize("table", ["auth", "auth_users", "auth_roles"])
@pytest.mark.parametrize("damage", ["zeros", "no rows"])
async def test_damaged_users_leave_authentication_on_and_root_a_way_in(
    tmp_path, capsys, table, damage
):
    hashed = b64encode(hash_password(b"old", 4)).decode()
    path = await single_node(
        tmp_path / "data",
        Command(id=1, user_add=pb.AuthUserAddRequest(name="root", hashedPassword=hashed)),
        Command(id=1, role_add=pb.AuthRoleAddRequest(name="root")),
        Command(id=1, user_grant_role=pb.AuthUserGrantRoleRequest(user="root", role="root")),
        Command(id=1, auth_enable=pb.AuthEnableRequest()),
    )
    offsets = {role: offset for offset, role in page_roles(path / "kv-1.db").items()}
    with (path / "kv-1.db").open("r+b") as file:  # bytes 3 and 4 of a page count its rows
        file.seek(offsets[f"{table} root"] + (0 if damage == "zeros" else 3))
        file.write(bytes(PAGE_BYTES if damage == "zeros" else 2))

    salvage(path)

    said = capsys.readouterr().out
    printed = re.findall(r"(?m): ([0-9a-f]{32})$", said)
    password = printed[0].encode() if printed else b"old"
    with opened_store(path / "kv-2.db") as store, store.read() as view:
        auth = load_auth(view)
    assert auth.enabled
    assert list(auth.users["root"].roles) == ["root"]
    assert password_matches(password, auth.users["root"].password)
    assert bool(printed) == (table == "auth_users")
    assert ("auth disable" in said) == (table == "auth")
    assert not (printed and any(password in each for each in contents(path).values()))


async def test_unreadable_sector_does_not_prevent_the_copy(path, monkeypatch):
    store = path / "kv-1.db"
    image = store.read_bytes()
    monkeypatch.setattr(os, "pread", BadPage(store, image.index(b"Value of")).pread)
    salvage(path)
    (kept,) = path.glob("backups/*/kv-1.db")
    assert (kept.stat().st_size, b"Value of" in kept.read_bytes()) == (len(image), False)


@pytest.mark.parametrize("free", [16 << 10, 1 << 20], ids=["for the survey", "for the stores"])
async def test_disk_without_room_changes_nothing(path, monkeypatch, free):
    for module in (disk_reserve, rebuild):
        monkeypatch.setattr(module, "disk_usage", lambda _: disk_reserve.DiskUsage(free, free))
    said = refused(recover, path, *SALVAGE, "--yes")
    assert says(said, wording("salvage_price.make_space"))
    assert "recovery.md#a-damaged-value" in said


async def test_store_that_fails_the_check_is_never_committed(tmp_path, monkeypatch):
    path, replay = (await formed(tmp_path / "data")).clean, recovery.replay

    def replay_on_a_bad_disk(log, store):
        replay(log, store)
        with closing(apsw.Connection(str(store.backend.path))) as db:
            db.execute("UPDATE history SET value = x'00'").fetchall()

    monkeypatch.setattr(recovery, "replay", replay_on_a_bad_disk)
    with pytest.raises(KvshimError, match=pattern(wording("recover.new_store_damaged"))):
        salvage(path)
    assert [file.name for file in path.glob("kv-*.db")] == ["kv-1.db"]


@pytest.mark.parametrize("done", range(1, len(STEPS)))
async def test_interrupted_salvage_is_finished_by_the_same_command(path, capsys, done):
    with only_first_steps(done):
        salvage(path)
    capsys.readouterr()
    salvage(path)
    assert "lost.txt" in capsys.readouterr().out
    assert await keys_after_rebuild(path) == INTACT


def test_lost_key_is_one_word_for_a_shell():
    key = b"/a b/'$(x)\n\x1b[2J\xff" + b"k" * 500
    line = loss_line(Loss(LossKind.KEY, "why", KeyRange.of(key, b"")))
    assert line.isprintable()
    word = line.split(" ", 2)[2].removesuffix(" (why)")
    assert bytes.fromhex(paste(f"printf %s {word} | od -An -v -tx1").stdout) == key
