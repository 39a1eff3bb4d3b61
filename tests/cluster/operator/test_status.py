"""`kvshim status`: certificates, backups, and the exit codes."""

import asyncio
import json
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kvshim.admin.status import NodeStatus
from kvshim.base.advice import STEP_PREFIX
from kvshim.base.json_values import from_json, to_json
from kvshim.cli.cluster import status
from kvshim.cli.main import main
from kvshim.cli.status_text import details
from kvshim.cluster.joining.certificate_expiry import expiries, warnings
from kvshim.cluster.operator.admin_socket import SOCKET_NAME
from kvshim.cluster.operator.status_values import alarm_values, with_diagnosis
from kvshim.config import service_variables
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import Config, SetupFor
from kvshim.machine.facts.verdict import BACKUP_ADVICE, check_line, verdict_lines
from kvshim.pb.etcd import rpc_pb2
from kvshim.pki.files import Pki
from kvshim.store.backend.last_backup import BackupRecord, last_backup, record_backup
from tests.cluster.operator.answers import ANSWER, member
from tests.support.messages import says, wording

DAY = 86_400.0


def test_certificate_warnings_name_expiring_and_unreadable_files(tmp_path: Path) -> None:
    now = 1_800_000_000.0
    pki = Pki.of(tmp_path)
    pki.found(1, 2, [], now - 350 * DAY)
    broken = tmp_path / "server.crt"
    broken.write_text("no certificate")
    config = config_of("--cert-file", str(broken), "--key-file", str(broken))
    found = expiries(config, tmp_path)
    assert [expiry.kind for expiry in found] == ["member", "CA", "clients"]
    member, ca, clients = found
    assert member.not_after == pki.node().not_after
    assert ca.days_left(now) > 19 * 365 - 350
    near, unreadable = warnings(found, now)
    assert says(
        near,
        wording(
            "certificate.expires_soon",
            subject=f"member in {pki.node_file}",
            days=member.days_left(now),
        ),
    )
    assert 0 < member.days_left(now) < 30
    assert "clients" in unreadable
    assert clients.error
    assert says(warnings(found, now + 40 * DAY)[0], wording("certificate.expired"))
    assert len(warnings(found, now - 100 * DAY)) == 1


def config_of(*flags: str) -> Config:
    loaded = load(flags, {})
    assert isinstance(loaded, LoadedConfig)
    return loaded.config


def test_last_backup_is_the_newest_record(tmp_path: Path) -> None:
    (tmp_path / "lock").touch()
    assert last_backup(tmp_path) is None
    for revision in (7, 8):
        record_backup(tmp_path, BackupRecord(1_800_000_000.0, "recover", "/kept", revision))
    assert last_backup(tmp_path) == BackupRecord(1_800_000_000.0, "recover", "/kept", 8)
    (tmp_path / "last-backup.json").write_text("{")
    assert last_backup(tmp_path) is None


def test_backup_is_not_recorded_in_an_emptied_directory(tmp_path: Path) -> None:
    record_backup(tmp_path, BackupRecord(1_800_000_000.0, "backup-to", "/kept", 7))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("leader_id", "code", "expected"), [("1", 5, "WARNING: "), ("", 3, "CRITICAL")]
)
async def test_status_command_exits_by_the_diagnosis(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], leader_id: str, code: int, expected: str
) -> None:
    async with await node_that_answers(tmp_path, {**ANSWER, "leader_id": leader_id}):
        here = ("--data-dir", str(tmp_path))
        assert await asyncio.to_thread(main, ["status", "--check", *here]) == code
        assert capsys.readouterr().out.startswith(expected)
        assert await asyncio.to_thread(main, ["status", *here]) == (0 if leader_id else 3)
        assert "http://c:2380" in capsys.readouterr().out


async def test_status_json_invents_no_values_and_ignores_unknown_ones(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with await node_that_answers(tmp_path, {**ANSWER, "of_a_newer_node": 1}):
        arguments = ["status", "-o", "json", "--data-dir", str(tmp_path)]
        assert await asyncio.to_thread(main, arguments) == 0
    found = json.loads(capsys.readouterr().out)
    unchanged = ANSWER.keys() - {"quorum", "members"}
    assert {key: found[key] for key in unchanged} == {key: ANSWER[key] for key in unchanged}
    assert not found.keys() & {"revision", "quota_bytes", "alarms", "backups", "backup_configured"}


async def node_that_answers(data_dir: Path, result: dict[str, Any]) -> asyncio.Server:
    status = from_json(NodeStatus, result)
    has_leader = bool(status.view.leader_id)
    result = result | to_json(with_diagnosis(status, reads=has_leader, writes=has_leader))

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert json.loads(await reader.readline()) == {"call": "status", "arguments": {}}
        writer.write(json.dumps({"result": result}).encode() + b"\n")
        writer.close()

    return await asyncio.start_unix_server(answer, data_dir / SOCKET_NAME)


def test_alarm_values_give_unnamed_alarms_by_number() -> None:
    alarms = [to_json(each) for each in alarm_values([(1, rpc_pb2.CORRUPT), (1, 7)])]
    assert alarms == [{"member_id": "1", "alarm": "CORRUPT"}, {"member_id": "1", "alarm": "7"}]
    found = with_diagnosis(
        from_json(NodeStatus, {**ANSWER, "alarms": alarms}), reads=True, writes=True
    )
    texts = [cause.text for cause in found.health.causes]
    assert any("CORRUPT" in text for text in texts)
    assert any(says(text, wording("diagnosis.alarm_by_client", alarm="7…")) for text in texts)


@pytest.mark.parametrize("reports", [[], [{"url": "/backups", "sends": True}]])
def test_status_without_a_quorum_calls_the_backups_unknown(reports: list[object]) -> None:
    values = {**ANSWER, "leader_id": "", "backups": reports, "backup_configured": True}
    assert says(details(from_json(NodeStatus, values))[-1], wording("status.restore_point_unknown"))
    others_may_have_them = {**values, "backups": [], "backup_configured": False}
    assert BACKUP_ADVICE not in details(from_json(NodeStatus, others_may_have_them))


@pytest.mark.parametrize("sent_ms", [0, 1_800_000_000_000])
@pytest.mark.parametrize(
    ("url", "is_local"),
    [("/var/backups/kvshim", True), ("file:///var/backups/kvshim/", True), ("/mnt/nas", False)],
)
def test_status_says_that_local_backups_are_lost_with_their_machine(
    url: str, sent_ms: int, *, is_local: bool
) -> None:
    values = {**ANSWER, "backups": [{"url": url, "sends": True, "sent_ms": sent_ms}]}
    line = details(from_json(NodeStatus, values))[-1]
    assert says(line, wording("status.backups_local")) is is_local


def test_local_backups_of_all_members_are_one_line_with_the_oldest_times() -> None:
    local = {"url": "/var/backups/kvshim", "sends": True}
    backups = [
        {**local, "member_id": str(n), "place": str(n), "sent_ms": n, "proved_ms": n - 1}
        for n in (1, 2, 3)
    ]

    def lines(reports: list[dict[str, Any]], *, shows_all: bool = False) -> list[str]:
        shown = details(from_json(NodeStatus, {**ANSWER, "backups": reports}), shows_all=shows_all)
        return [line for line in shown if says(line, wording("status.backups_local"))]

    assert lines(backups) == [lines(backups[:1])[0].replace(" a)", " a, b, c)")]
    assert len(lines(backups, shows_all=True)) == 3


@pytest.mark.parametrize(
    ("count", "role", "expected"),
    [
        (1, "voter", wording("status.check_one", who="voter")),
        (1, "front end", wording("status.check_one", who="front end")),
        (3, "voter", "of 3 voters 1 may fail"),
    ],
)
def test_check_line_counts_failures_only_among_several(count, role, expected) -> None:
    members = [member(n + 1, f"m{n}", reached=True, leads=not n) for n in range(count)]
    found = from_json(NodeStatus, {**ANSWER, "members": [m | {"role": role} for m in members]})
    assert check_line(with_diagnosis(found, reads=True, writes=True)).endswith(expected)
    assert check_line(with_diagnosis(found, reads=True, writes=False)).startswith("CRITICAL: ")


def test_check_line_leaves_the_steps_for_a_lost_machine_to_status() -> None:
    found = with_diagnosis(from_json(NodeStatus, ANSWER), reads=True, writes=True, has_own_ca=True)
    assert "add-node" in found.health.causes[0].advice
    line = check_line(found)
    assert says(line, wording("diagnosis.bring_back", members="c"))
    assert line.endswith(wording("status.check_more_steps", "kvshim status --all"))
    assert len(line) < 200
    assert verdict_lines(found) == [line]


def test_setup_ends_with_a_line_for_each_step() -> None:
    found = from_json(NodeStatus, ANSWER)
    found = with_diagnosis(found, reads=True, writes=True, has_own_ca=True, setup_for=SetupFor.K3S)
    finding, first, *others = verdict_lines(found)
    assert finding == f"WARNING: {found.health.causes[0].text}"
    assert says(first, wording("diagnosis.bring_back", members="c"))
    assert others
    assert all(line.startswith(STEP_PREFIX) for line in (first, *others))


async def test_advice_names_members_of_one_name_by_their_ids(tmp_path, capsys):
    members = [member(n, "pi", reached=n != 0xABC, leads=n == 1) for n in (1, 2, 0xABC)]
    async with await node_that_answers(tmp_path, {**ANSWER, "members": members}):
        await asyncio.to_thread(main, ["status", "--data-dir", str(tmp_path)])
    assert says(capsys.readouterr().out, wording("diagnosis.bring_back", members="abc"))


TURN_ON = (
    "Continuous backups are off: to turn them on, run `kvshim {} --backup-to=FOLDER` on {} member,"
    " or with s3://BUCKET/PATH"
)


@pytest.mark.parametrize("flags", [[], ["--watch"]])
@pytest.mark.parametrize(
    ("service_dir", "variables", "advice"),
    [
        (".", {"KVSHIM_SETUP_FOR": "k3s"}, TURN_ON.format("setup", "one")),
        (".", {}, TURN_ON.format("install-service", "every")),
        ("other", {"KVSHIM_SETUP_FOR": "k3s"}, BACKUP_ADVICE),
    ],
    ids=["setup", "install-service", "no service"],
)
def test_backup_advice_names_the_command_that_made_the_node(
    flags, service_dir, variables, advice, *, tmp_path, monkeypatch, capsys
):
    found = from_json(NodeStatus, {**ANSWER, "backup_configured": False})
    answers = [with_diagnosis(found, reads=True, writes=True)]
    # The second refresh ends the program, as Ctrl-C does.
    monkeypatch.setattr(
        status, "ask_node", lambda *_, **__: answers.pop() if answers else sys.exit()
    )
    monkeypatch.setattr(status, "exit_on_signals", lambda _code: None)
    monkeypatch.setattr(status, "WATCH_SECONDS", 0)
    monkeypatch.setattr(service_variables, "service_data_dir", lambda: tmp_path / service_dir)
    monkeypatch.setattr(service_variables, "service_variables", lambda: variables)
    with suppress(SystemExit):
        main(["status", *flags, f"--data-dir={tmp_path}"])
    assert advice in capsys.readouterr().out.splitlines()
