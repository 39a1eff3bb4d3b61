"""The commands add-node, join, certs and remove-node, against a running admission."""

import asyncio
import io
import json
import shlex
import shutil
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvshim.admin.calls import AddNodeRequest
from kvshim.base.errors import RequestTimedOut
from kvshim.cli.main import main
from kvshim.cluster.membership.joined import JOINED_NAME, Joined
from kvshim.config.loading import LoadedConfig, load
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.join import procedure
from kvshim.machine.services import service
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from tests.pki.cluster import make_expired
from tests.pki.commands import JOINING, add_node, first, run
from tests.support.messages import says, wording
from tests.support.names import Names
from tests.support.terminal import command_in, paste, steps_in

pytestmark = pytest.mark.ci

__all__ = ["first"]


async def test_add_node_join_and_remove_node(first, tmp_path, capsys):
    where = await add_node(tmp_path, capsys)
    second = tmp_path / "second"
    for said in (wording("join.done"), wording("join.already_joined"), "cluster-state=existing"):
        assert await run("join", where, "--data-dir", second, *JOINING) == 0
        assert says(capsys.readouterr().err, said)
    assert [m.name for m in first.shared.members] == ["first", "second"]

    assert await run("remove-node", "second", "--data-dir", tmp_path / "first") == 0
    assert says(capsys.readouterr().out, wording("remove_node.done"))
    assert [m.name for m in first.shared.members] == ["first"]


@pytest.mark.long
async def test_clone_of_the_first_node_joins_only_without_its_data(first, tmp_path, capsys):
    where, clone = await add_node(tmp_path, capsys), tmp_path / "clone"
    shutil.copytree(tmp_path / "first" / "pki", clone / "pki")
    closed_port = f"127.0.0.1:1#{where.partition('#')[2]}"
    assert await run("join", closed_port, "--data-dir", clone, *JOINING) == 1
    assert says(capsys.readouterr().err, wording("join.is_first_node", data_dir=clone))

    assert await run("join", where, "--data-dir", clone, *JOINING) == 1
    refusal = capsys.readouterr().err
    assert says(refusal, wording("join.is_clone", data_dir=clone))
    paste(next(step.command for step in steps_in(refusal) if step.command))

    assert await run("join", where, "--data-dir", clone, *JOINING) == 0
    assert [m.name for m in first.shared.members] == ["first", "second"]


@pytest.mark.long
async def test_member_that_has_joined_needs_no_joined_json(first, tmp_path, capsys):
    command = "join", await add_node(tmp_path, capsys), "--data-dir", tmp_path / "second", *JOINING
    assert await run(*command) == 0
    write_member(tmp_path / "second", MemberNote(began=Began.JOINED))
    (tmp_path / "second" / JOINED_NAME).unlink()
    assert await run(*command) == 0


@pytest.mark.long
async def test_removed_member_is_not_told_that_it_has_joined(first, tmp_path, capsys):
    command = "join", await add_node(tmp_path, capsys), "--data-dir", tmp_path / "second", *JOINING
    assert await run(*command) == 0
    write_member(tmp_path / "second", MemberNote(removed=True))
    assert await run(*command) == 4
    assert not says(capsys.readouterr().err, wording("join.already_joined"))


@pytest.mark.long
async def test_member_that_was_removed_while_down_joins_without_its_data(first, tmp_path, capsys):
    second = "--data-dir", tmp_path / "second", *JOINING
    assert await run("join", await add_node(tmp_path, capsys), *second) == 0
    old_id = first.shared.members[1].id
    await first.remove(old_id)
    capsys.readouterr()
    where = await add_node(tmp_path, capsys)

    assert await run("join", where, *second) == 1
    refusal = capsys.readouterr().err
    assert says(refusal, wording("join.was_removed", own_id=f"{old_id:x}"))
    assert command_in(refusal, "recover")  # for a cluster that was rolled back instead
    paste(next(step.command for step in steps_in(refusal) if step.command))

    assert await run("join", where, *second) == 0
    assert [m.name for m in first.shared.members] == ["first", "second"]


@pytest.mark.long
@pytest.mark.parametrize("has_quorum", [True, False])
async def test_member_is_not_refused_on_the_word_of_a_lagging_voter(
    first, tmp_path, capsys, monkeypatch, has_quorum
):
    command = "join", await add_node(tmp_path, capsys), "--data-dir", tmp_path / "second", *JOINING
    assert await run(*command) == 0
    unapplied, find_token = first.shared.members.pop(), first.token

    async def linearizable_read(token_id):
        if not has_quorum:
            raise RequestTimedOut
        first.shared.members.append(unapplied)
        return await find_token(token_id)

    monkeypatch.setattr(first, "token", linearizable_read)
    assert await run(*command) == 0
    assert says(capsys.readouterr().err, wording("join.already_joined"))


@pytest.mark.long
async def test_add_node_warns_of_a_name_on_the_loopback(first, tmp_path, capsys):
    first.shared.members[0].peer_urls[:] = ["https://first:2380"]
    for host, warns in (("127.0.1.1", True), ("10.0.0.1", False)):
        write_member(tmp_path / "first", MemberNote(own_names={"first": host}))
        assert await run("add-node", "--data-dir", tmp_path / "first") == 0
        assert bool(says(capsys.readouterr().err, wording("join.local_name", host=host))) == warns


async def service_flags(capsys, *arguments):
    """Run `join`; returns the flags of the service line that it prints."""
    assert await run("join", *arguments, "--no-start") == 0
    (line,) = [each for each in capsys.readouterr().err.splitlines() if "--data-dir" in each]
    flags = shlex.split(line)[1:]
    assert isinstance(load(flags, {}), LoadedConfig)
    return flags


async def test_joined_node_needs_no_name(first, tmp_path, capsys, monkeypatch):
    names = Names(monkeypatch, first="127.0.0.1")
    where = (await add_node(tmp_path, capsys)).replace("127.0.0.1", "first")
    command = where, "--data-dir", tmp_path / "second", "--listen-client-urls=http://127.0.0.1:1"
    names.is_down = True
    assert await run("join", *command, "--no-start") != 0
    assert says(capsys.readouterr().err, wording("dns.lookup_failed", host="first"))
    names.is_down = False
    flags = await service_flags(capsys, *command)
    names.hosts.clear()
    assert await service_flags(capsys, *command) == flags


async def test_renewed_node_keeps_its_name_and_its_address(first, tmp_path, capsys):
    second = ("--data-dir", tmp_path / "second")
    assert await run("join", await add_node(tmp_path, capsys), *second, *JOINING) == 0
    member_id = first.shared.members[1].id
    make_expired(first, Pki.of(tmp_path / "second"), member_id)
    where = await add_node(tmp_path, capsys, "--renew", "second")

    flags = await service_flags(capsys, where, *second)

    assert {"--name=second", "--initial-advertise-peer-urls=https://127.0.0.1:7380"} <= set(flags)


async def test_node_joins_under_a_host_name_and_listens_everywhere(first, tmp_path, capsys):
    where = await add_node(tmp_path, capsys)
    named = "--initial-advertise-peer-urls=https://node-2.example:7380"
    flags = await service_flags(capsys, where, "--data-dir", tmp_path / "second", named)
    assert {named, "--listen-peer-urls=https://0.0.0.0:7380"} <= set(flags)


async def test_node_announces_the_port_on_which_it_listens(first, tmp_path, capsys):
    where = await add_node(tmp_path, capsys)
    listened = "--listen-peer-urls=https://0.0.0.0:7380"
    flags = await service_flags(capsys, where, "--data-dir", tmp_path / "second", listened)
    assert {listened, "--initial-advertise-peer-urls=https://127.0.0.1:7380"} <= set(flags)
    assert list(first.shared.members[1].peer_urls) == ["https://127.0.0.1:7380"]


async def test_node_whose_config_file_begins_no_cluster_can_join(first, tmp_path, capsys):
    file = tmp_path / "config.yaml"
    file.write_text(f"data-dir: {tmp_path}/second\ninitial-cluster-state: existing\n")
    where = await add_node(tmp_path, capsys)
    assert await run("join", where, "--no-start", f"--config-file={file}") == 0
    assert Pki.of(tmp_path / "second").exists()


async def test_printed_start_command_works_in_any_directory(first, tmp_path, capsys, monkeypatch):
    (tmp_path / "config.yaml").write_text(f"data-dir: {tmp_path}/second\n")
    monkeypatch.chdir(tmp_path)
    where = await add_node(tmp_path, capsys)
    flags = await service_flags(capsys, where, "--config-file=config.yaml")
    assert f"--config-file={tmp_path}/config.yaml" in flags


async def test_add_node_moves_the_address_of_a_node_that_is_alone(first, tmp_path, capsys):
    own = first.shared.members[0]

    async def open_address(wanted):
        own.peer_urls[:] = [f"https://{wanted}"]

    first.admission._open_address = open_address
    elsewhere = ("--address", "127.0.0.1:7381")
    assert (await add_node(tmp_path, capsys, *elsewhere)).startswith("127.0.0.1:7381#")

    first.shared.members.append(Member(id=2, name="second"))
    elsewhere = ("--address", "127.0.0.1:7382")
    assert await run("add-node", "--data-dir", tmp_path / "first", *elsewhere) == 1
    assert says(capsys.readouterr().err, wording("admission.address_not_needed", "--address"))


async def test_add_node_opens_a_peer_address_for_others(first, tmp_path, capsys):
    own = first.shared.members[0]
    reachable = list(own.peer_urls)
    own.peer_urls[:] = ["http://localhost:2380"]
    assert await run("add-node", "--data-dir", tmp_path / "first") == 1
    assert says(capsys.readouterr().err, wording("admission.no_tls_address"))

    async def open_address(_wanted):
        own.peer_urls[:] = reachable

    first.admission._open_address = open_address
    assert first.address in await add_node(tmp_path, capsys)


@pytest.mark.long
@pytest.mark.parametrize(
    "way",
    [
        "stdin",
        "file",
        "whole line in a file",
        "stdin in two lines",
        "file in two lines",
        "file of PowerShell",
    ],
)
async def test_join_token_need_not_be_an_argument(first, tmp_path, capsys, monkeypatch, way):
    where = await add_node(tmp_path, capsys)
    address, _, token = where.partition("#")
    if way.endswith("two lines"):
        token = f"{token[:40]}\r\n{token[40:]}"
    arguments = []
    if way.startswith("stdin"):
        monkeypatch.setattr("sys.stdin", io.StringIO(token + "\n"))
    else:
        file = tmp_path / "token"
        encoding = "utf-16" if way.endswith("PowerShell") else "utf-8"
        file.write_text(
            token if way.startswith("file") else f"kvshim join {where} --cert-file=/a.crt\n",
            encoding,
        )
        arguments = ["--token-file", file]
    second = tmp_path / "second"
    assert await run("join", address, *arguments, "--data-dir", second, *JOINING) == 0
    assert Pki.of(second).exists()


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["join"], wording("join.address_missing")),
        (["join", "127.0.0.1:1#nonsense"], wording("join.invalid_token")),
        (["join", "nowhere#x"], wording("join.malformed_address", address="nowhere")),
        (["join", "127.0.0.1:1", "--token-file", "/absent"], wording("join.token_file_unreadable")),
        (
            ["add-node", "--data-dir", "/absent"],
            wording("admin_socket.no_data_dir", directory="/absent"),
        ),
        (["remove-node"], "Missing argument"),
        (
            ["remove-node", "x", "--data-dir", "/absent"],
            wording("admin_socket.no_data_dir", directory="/absent"),
        ),
        (["certs", "--data-dir", "/absent"], wording("certs.no_data_dir")),
        (["certs", "--nonsense"], "No such option"),
    ],
)
def test_join_mistakes_are_one_sentence(arguments, sentence, capsys):
    assert main(arguments) != 0
    error = capsys.readouterr().err
    assert says(error, sentence)
    assert error.count("\n") == 1


@pytest.mark.parametrize("at", [20, 30, -5])
async def test_join_accepts_a_line_with_a_line_break(first, tmp_path, capsys, at):
    """In quotes, the line break is part of the argument. Without quotes, it makes two arguments."""
    where = await add_node(tmp_path, capsys)
    for broken in ([f"{where[:at]}\n{where[at:]}"], [where[:at], where[at:]]):
        assert await run("join", *broken, "--data-dir", tmp_path / "second", *JOINING) == 0


async def test_join_prompt_reads_a_token_from_two_lines(first, tmp_path, capsys, monkeypatch):
    address, _, token = (await add_node(tmp_path, capsys)).partition("#")
    typed = iter([token[:50], token[50:]])
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("getpass.getpass", lambda _prompt: next(typed))
    assert await run("join", address, "--data-dir", tmp_path / "second", *JOINING) == 0


async def test_add_node_line_of_a_tls_node_has_its_tls_flags(first, tmp_path, capsys):
    first.admission._joiners_flags = ["--listen-client-urls=https://0.0.0.0:7379", "--auto-tls"]
    assert await run("add-node", "--data-dir", tmp_path / "first") == 0
    line = shlex.split(capsys.readouterr().out)
    assert await run(*line[1:], "--data-dir", tmp_path / "second", *JOINING) == 0
    service = capsys.readouterr().err.splitlines()[-1].split()
    assert "--listen-client-urls=https://0.0.0.0:7379" in service
    assert "--advertise-client-urls=https://127.0.0.1:7379" in service
    assert Joined.load(tmp_path / "second").client_urls == ("https://127.0.0.1:7379",)


async def test_passed_on_setting_replaces_its_variable(first, tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("ETCD_ELECTION_TIMEOUT", "3000")
    line = "join", await add_node(tmp_path, capsys), "--election-timeout=2000"
    assert await run(*line, "--data-dir", tmp_path / "second", *JOINING) == 0
    assert "--election-timeout=2000" in capsys.readouterr().err.split()


async def test_add_node_called_twice_opens_one_peer_address(first, monkeypatch):
    opened: list[str] = []

    async def open_address(wanted: str) -> None:
        await asyncio.sleep(0.01)
        opened.append("127.0.0.1:2380")

    monkeypatch.setattr(first.admission, "_open_address", open_address)
    monkeypatch.setattr(first.admission, "_own_address", lambda: "".join(opened))
    handler, _ = first.admission.admin_handlers()
    asked = [handler.answer(AddNodeRequest()) for _ in range(2)]
    answers = await asyncio.gather(*asked)
    assert [answer.address for answer in answers] == opened * 2


async def test_join_without_an_answer_is_one_sentence(first, tmp_path, capsys):
    where = await add_node(tmp_path, capsys)
    token = where.partition("#")[2]
    await first.stop()
    assert await run("join", f"127.0.0.1:1#{token}", "--data-dir", tmp_path / "x", *JOINING) == 1
    assert says(capsys.readouterr().err, wording("join.unreachable", address="127.0.0.1:1"))


async def test_join_refuses_a_directory_in_use(first, tmp_path, capsys):
    from kvshim.store.backend.datadir import DataDir

    where = await add_node(tmp_path, capsys)
    held = DataDir.open(tmp_path / "second")
    assert await run("join", where, "--data-dir", tmp_path / "second", *JOINING) == 1
    assert says(capsys.readouterr().err, wording("data_dir.in_use"))
    held.close()


async def test_remove_node_names_an_unknown_member(first, tmp_path, capsys):
    assert await run("remove-node", "ghost", "--data-dir", tmp_path / "first") == 1
    assert says(capsys.readouterr().err, wording("admission.unknown_member", member="'ghost'"))


def test_certs_shows_files_subjects_and_expiry(tmp_path, capsys):
    import time

    pki = Pki.of(tmp_path)
    pki.found(0xC1, 0xA1, ["10.0.0.1"], time.time())
    assert main(["certs", "--data-dir", str(tmp_path)]) == 0
    table = capsys.readouterr().out
    assert "00000000000000a1" in table
    assert says(table, wording("certs.days_left", days=364))
    assert "node.pem" in table
    assert says(table, wording("certs.holds_ca_key"))

    assert main(["certs", "--data-dir", str(tmp_path), "-o", "json"]) == 0
    said = json.loads(capsys.readouterr().out)
    assert said["holds_ca_key"] is True
    assert said["certificates"][0]["member_id"] == "a1"
    assert "PRIVATE" not in json.dumps(said)


async def test_remove_node_on_a_machine_that_was_removed_itself_claims_nothing(tmp_path, capsys):
    write_member(tmp_path, MemberNote(cluster_id=1, member_id=2, removed=True))
    assert await run("remove-node", "other", "--data-dir", tmp_path) == 1
    assert says(capsys.readouterr().err, wording("admin_socket.no_node"))


async def test_join_without_a_typed_token_is_one_sentence(monkeypatch, tmp_path, capsys):
    def end(_prompt):
        raise EOFError

    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("getpass.getpass", end)
    assert await run("join", "127.0.0.1:1", "--data-dir", tmp_path / "second", *JOINING) != 0
    assert "join token" in capsys.readouterr().err


async def test_add_node_tells_the_first_node_how_to_begin_no_second_cluster(
    first, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    assert await run("add-node", "--data-dir", tmp_path / "first") == 0
    assert "--initial-cluster-state=existing" in capsys.readouterr().err


@pytest.mark.parametrize("looks_while_starting", [0, 3])
async def test_interrupted_setup_of_a_joined_node_continues_beside_its_service(
    first, tmp_path, capsys, monkeypatch, looks_while_starting
):
    second = tmp_path / "second"
    line = ["join", await add_node(tmp_path, capsys), f"--data-dir={second}"]
    assert await run(*line, *JOINING) == 0
    states = iter(["activating"] * looks_while_starting)
    monkeypatch.setattr(service_state, "unit_property", lambda _: next(states, "active"))
    monkeypatch.setattr(service_settings, "service_variables", dict)
    monkeypatch.setattr(service, "check", Mock())
    monkeypatch.setattr(procedure, "check_before_joining", Mock())
    monkeypatch.setattr(procedure, "complete_join", complete := Mock(return_value=0))
    with closing(DataDir.open(second)):
        assert await run(*line, *JOINING[1:], "--install-service", "--setup-for=k3s") == 0
    assert says(capsys.readouterr().err, wording("join.already_joined"))
    assert complete.call_args.args[3] == Joined.load(second)
    assert [m.name for m in first.shared.members] == ["first", "second"]
