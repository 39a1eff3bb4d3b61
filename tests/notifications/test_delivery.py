"""Files of URLs, and the real child process with Apprise. All servers are on loopback."""

import asyncio
import email
import socket
import ssl
import time
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import DataLost, MemberRemoved, StartupError, StorageError
from kvshim.cli.main import main
from kvshim.config.joiner_flags import flags_for_joiner, shared_flags
from kvshim.config.loading import load
from kvshim.config.model import NotifyConfig
from kvshim.node.shutdown import unexpected_stop
from kvshim.notifications import delivery
from kvshim.notifications.delivery import HEARTBEAT, Recipients
from kvshim.notifications.ledger_file import load_ledger
from kvshim.notifications.messages import Message, Occasion, compose
from kvshim.notifications.not_serving import LoneSender
from kvshim.notifications.url_files import UrlFileError, read_urls
from kvshim.store.backend.datadir import InUse
from tests.support.authority import Authority
from tests.support.certs import write_self_signed
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.receiver import SECRET, Received, Receiver

MESSAGE = Message("title ü", "run `a <b> && c`", "warning")
MAIL_OPTIONS = "smtp=127.0.0.1&from=a@example.com&to=b@example.com"


async def smtp(mails, reader, writer):
    writer.write(b"220 test\r\n")
    async for line in reader:
        if line.upper().startswith(b"DATA"):
            writer.write(b"354 go\r\n")
            mails.append(email.message_from_bytes((await reader.readuntil(b"\r\n.\r\n"))[:-5]))
        writer.write(b"250 ok\r\n")
    writer.close()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_url_file_is_read_as_editors_save_it(tmp_path, encoding, newline):
    lines = ["# für uns", "", " a://b/#room\t# chat", '"c://d"\u00a0', "; off://e", "c://d"]
    (tmp_path / "urls").write_bytes(newline.join(lines).encode(encoding))
    assert read_urls(tmp_path / "urls") == {"a://b/#room": 3, "c://d": 4}


def test_unusable_url_file_is_refused_by_cause(tmp_path):
    (tmp_path / "urls").write_text("# nothing\n")
    with pytest.raises(UrlFileError, match=pattern(wording("notify.no_url"))):
        read_urls(tmp_path / "urls")
    with pytest.raises(UrlFileError, match=pattern(wording("notify.not_a_file"))):
        read_urls(tmp_path)
    (tmp_path / "urls").write_text("a://b", encoding="utf-16-le")
    with pytest.raises(UrlFileError, match=pattern(wording("config_file.nul_bytes"))):
        read_urls(tmp_path / "urls")


@pytest.mark.long
async def test_webhook_ntfy_and_mail_get_the_message_beside_bad_lines(receiver):
    mails = []

    async with await asyncio.start_server(partial(smtp, mails), "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        urls = (
            f"nonsense {SECRET}",
            f"json://127.0.0.1:{free_ports(1)[0]}/{SECRET}",
            receiver.url,
            f"ntfy://{receiver.address}/{SECRET}?mode=private&rto=60",
            f"mailto://127.0.0.1:{port}?{MAIL_OPTIONS}",
        )
        receiver.notify_file.write_text("\n".join(urls))
        outcome = await Recipients(receiver.notify_file).send(MESSAGE)
    assert list(outcome.reached.values()) == [3, 4, 5], outcome
    assert receiver.messages == [Received(MESSAGE.title, MESSAGE.body)] * 2
    [plain] = [part for part in mails[0].walk() if part.get_content_type() == "text/plain"]
    assert plain.get_payload(decode=True).decode() == MESSAGE.body
    assert says(outcome.failures[0], wording("notify.invalid_url"))
    assert says(outcome.failures[1], wording("notify.connection_refused"))
    assert SECRET not in str(outcome)


@pytest.mark.long
async def test_https_needs_a_trusted_certificate(tmp_path, monkeypatch):
    (cert, key), server = write_self_signed(tmp_path), Receiver(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert, key)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.notify_file.write_text(server.url.replace("json", "jsons"))
    server.heartbeat_file.write_text(f"https://me:{SECRET}@{server.address}/?status=up&msg=ü")
    files = delivery.recipients_of(server.notify_file, server.heartbeat_file)
    monkeypatch.delenv("REQUESTS_CA_BUNDLE", raising=False)
    with server:
        failures = (await delivery.try_all(files, MESSAGE)).failures
        assert sum(wording("notify.untrusted") in each for each in failures) == 2
        monkeypatch.setenv("SSL_CERT_FILE", str(cert))
        assert not (await delivery.try_all(files, MESSAGE)).failures


@pytest.mark.long
async def test_ca_without_extensions_is_trusted_only_once_it_is_named(tmp_path, monkeypatch):
    authority, server = Authority(tmp_path, has_key_usage=False), Receiver(tmp_path)
    issued = authority.issue("server")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(issued.cert_file, issued.key_file)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.heartbeat_file.write_text(f"https://{server.address}/")
    files = delivery.recipients_of(server.notify_file, server.heartbeat_file)
    monkeypatch.delenv("REQUESTS_CA_BUNDLE", raising=False)
    with server:
        async with await asyncio.start_server(partial(smtp, []), "127.0.0.1", 0, ssl=tls) as mail:
            port = mail.sockets[0].getsockname()[1]
            mail_url = f"mailtos://127.0.0.1:{port}?mode=ssl&{MAIL_OPTIONS}"
            server.notify_file.write_text(f"{server.url.replace('json', 'jsons')}\n{mail_url}")
            failures = (await delivery.try_all(files, MESSAGE)).failures
            assert sum(wording("notify.untrusted") in each for each in failures) == 3
            monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca_file))
            assert not (await delivery.try_all(files, MESSAGE)).failures


async def test_server_that_hangs_ends_the_attempt(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        (tmp_path / "url").write_text(f"http://127.0.0.1:{silent.getsockname()[1]}/")
        outcome = await Recipients(tmp_path / "url", True, 0.5).send(HEARTBEAT)
    assert says(outcome.failures[0], wording("notify.no_answer"))


async def test_missing_library_is_named(receiver, monkeypatch):
    monkeypatch.setattr(delivery, "find_spec", lambda _: None)
    outcome = await Recipients(receiver.notify_file).send(MESSAGE)
    assert says(outcome.failures[0], wording("notify.no_library"))


@pytest.mark.long
def test_notify_test_reports_refusals_without_the_urls(receiver, capfd):
    receiver.status = 403
    files = [receiver.flags()[0], f"--heartbeat-url-file={receiver.heartbeat_file}"]
    assert main(["notify", "test", *files]) == 1
    printed = capfd.readouterr().err
    assert printed.count(wording("notify.http_status") + " 403") == 2
    assert SECRET not in printed


@pytest.mark.parametrize("command", [[], ["notify", "test"]])
def test_url_in_place_of_a_file_is_refused_and_not_printed(receiver, capsys, command):
    assert main([*command, f"--notify-file={receiver.url}"])
    printed = capsys.readouterr().err
    assert says(printed, wording("notify.url_in_flag"))
    assert SECRET not in printed


def test_joining_node_gets_the_flags_and_backups_do_not():
    flags = ["--notify-file=/n", "--heartbeat-url-file=/h", "--notify-delay=1h"]
    config = load(flags, {}).config
    assert (flags_for_joiner(config), shared_flags(config)) == (flags, [])


def sender(receiver, data_dir: Path, delay_s: float = 3600) -> LoneSender:
    return LoneSender(NotifyConfig(receiver.notify_file, None, delay_s), "one", data_dir)


@pytest.mark.long
def test_crash_loop_sends_each_kind_of_error_once_and_no_stored_value(receiver, tmp_path):
    (tmp_path / "raft.db").touch()
    (tmp_path / "notified.json").write_bytes(b"\xff damaged")
    for start in range(5):
        crash = StorageError(unexpected_stop(ValueError(b"stored-value")))
        for error in (crash, StartupError(f"page {start} is bad"), InUse("a"), MemberRemoved("b")):
            assert not sender(receiver, tmp_path).report_exit(error)
    assert len(receiver.messages) == 2
    assert "stored-value" not in str(receiver.messages)


@pytest.mark.long
def test_crash_loop_retries_a_failed_message_after_the_delay(receiver, tmp_path):
    receiver.status = 500
    for _ in range(5):
        sender(receiver, tmp_path / "unmounted").report_exit(StartupError("bad"))
    assert receiver.refused == 1
    receiver.status = 200
    sender(receiver, tmp_path / "unmounted", delay_s=0).report_exit(StartupError("bad"))
    assert len(receiver.messages) == 1


@pytest.mark.long
def test_service_does_not_report_a_failed_start_just_after_a_boot(receiver, tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "systemd"))
    sender(receiver, tmp_path, time.monotonic() + 3600).report_exit(StartupError("no address"))
    assert not receiver.messages
    sender(receiver, tmp_path, time.monotonic()).report_exit(StartupError("no address"))
    assert receiver.messages


@pytest.mark.long
def test_command_of_a_refusal_is_its_advice_and_is_not_repeated_at_its_end(receiver, tmp_path):
    error = DataLost("bad").with_advice("run `it`")
    sender(receiver, tmp_path).report_exit(error)
    assert "`it`" in receiver.messages[0].body.partition("What to do:")[2]
    ledger = asyncio.run(load_ledger(tmp_path))
    problems = [entry.problem for entry in ledger.values() if entry.problem]
    assert "`it`" not in compose(Occasion.RESOLVED, problems, "", "").body


def test_damaged_stores_are_one_problem_with_one_repair():
    damaged = [StatusCode.CORRUPT.cause(f"{name} is damaged", f"repair {name}") for name in "ab"]
    full = StatusCode.DISK_NEAR.cause("a is nearly full", "free space")
    body = compose(Occasion.PROBLEM, [*damaged, full], "", "").body
    assert body.count("What happened:") == 2
    assert "repair a" in body
    assert "repair b" not in body
    assert "Another problem: a is nearly full [disk-near]; free space" in body


def test_unreadable_file_names_the_command_that_shares_it(receiver):
    with (
        patch.object(Path, "open", side_effect=PermissionError),
        pytest.raises(UrlFileError, match="install-service"),
    ):
        read_urls(receiver.notify_file)
