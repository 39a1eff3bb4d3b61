"""The admin socket: calls, errors and limits, between a real server and a real client."""

import asyncio
import json
import os
import socket
import stat
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from kvshim.admin.calls import AdminCall, Empty
from kvshim.base.advice import Step, lines
from kvshim.base.errors import ClusterHasNoLeader, KvshimError
from kvshim.cluster.operator.abstract_socket import AbstractSocket
from kvshim.cluster.operator.admin_server import REQUEST_BYTES_MAX, AdminServer
from kvshim.cluster.operator.admin_socket import (
    NOT_BEGUN_CODE,
    AdminClient,
    AdminError,
    NotBegun,
)
from kvshim.logs import make_logger
from tests.support.messages import pattern, says, wording


class Lines:
    def __init__(self):
        self.lines = []

    def write(self, line):
        self.lines.append(line)


@dataclass(frozen=True)
class Number:
    n: int = 0


@dataclass(frozen=True)
class Echo:
    echo: Number


ECHO = AdminCall("echo", Number, Echo)


async def echo(request):
    return Echo(request)


async def refuse(_):
    raise KvshimError("the cat sits on it")


STEPS = [Step("wait"), Step("push the cat", "push", condition="if it stays", loses="its trust")]


async def advise(_):
    raise KvshimError("the cat sits on it").with_advice(STEPS)


async def no_leader(_):
    raise ClusterHasNoLeader


async def broken(_):
    raise ZeroDivisionError("secret detail")


HANDLERS = [
    ECHO.answered_by(echo),
    AdminCall("refuse", Empty, Empty).answered_by(refuse),
    AdminCall("advise", Empty, Empty).answered_by(advise),
    AdminCall("no-leader", Empty, Empty).answered_by(no_leader),
    AdminCall("broken", Empty, Empty).answered_by(broken),
]


@pytest.fixture
async def node(tmp_path: Path):
    output = Lines()
    log = make_logger(output, [lambda _, fields: repr(fields).encode()], 10)
    server = AdminServer(tmp_path / "admin.sock", HANDLERS, log)
    await server.start()
    yield tmp_path / "admin.sock", output
    await server.stop()


def call(path, name, arguments=None):
    return asyncio.to_thread(AdminClient(path).call_json, name, arguments)


@pytest.mark.parametrize(
    ("text", "code", "expected"),
    [
        ("reworded", NOT_BEGUN_CODE, NotBegun),
        ("another refusal", "", AdminError),
    ],
)
async def test_waiting_member_is_known_by_its_code(tmp_path, text, code, expected):
    path, log = tmp_path / "admin.sock", make_logger(Lines(), [], 10)
    server = AdminServer(path, (), log, lambda: text, refusal_code=code)
    await server.start()
    try:
        with pytest.raises(AdminError) as refused:
            await call(path, "status")
    finally:
        await server.stop()
    assert (refused.type, str(refused.value)) == (expected, text)


async def test_refusal_reaches_the_command_with_its_steps(node):
    with pytest.raises(AdminError) as refused:
        await call(node[0], "advise")
    assert refused.value.finding == "the cat sits on it"
    assert lines(refused.value.steps) == lines(STEPS)


async def test_admin_socket_answers_calls_and_has_mode_0600(node):
    path, _ = node
    assert await call(path, "echo", {"n": 1}) == {"echo": {"n": 1}}
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


async def test_admin_call_converts_its_request_and_reply(node):
    path, _ = node
    assert await asyncio.to_thread(AdminClient(path).call, ECHO, Number(2)) == Echo(Number(2))
    assert await call(path, "echo", {"n": 1, "of_a_newer_command": 2}) == {"echo": {"n": 1}}


async def test_admin_call_refuses_a_request_or_reply_of_the_wrong_type(node):
    path, _ = node
    with pytest.raises(AdminError, match=r"\bn$"):
        await call(path, "echo", {"n": "1"})

    @dataclass(frozen=True)
    class Other:
        needed: int

    with pytest.raises(AdminError, match=r"\bneeded\b"):
        await asyncio.to_thread(AdminClient(path).call, AdminCall("echo", Empty, Other), Empty())


@pytest.mark.parametrize(
    ("name", "sentence"),
    [
        ("refuse", "the cat sits on it"),
        ("no-leader", "etcdserver: no leader"),
        ("unheard-of", wording("admin_socket.unknown_call")),
    ],
)
async def test_admin_call_fails_with_one_sentence(node, name, sentence):
    with pytest.raises(AdminError, match=pattern(sentence)):
        await call(node[0], name)


async def test_admin_handler_bug_goes_to_the_log_and_not_to_the_caller(node):
    path, output = node
    with pytest.raises(AdminError, match=pattern(wording("admin_socket.internal_error"))):
        await call(path, "broken")
    assert b"secret detail" in output.lines[0]


@pytest.mark.parametrize(
    "line", [b"[]\n", b"{}\n", b"nonsense\n", b'{"call":{}}\n', b"[" * 9999 + b"\n"]
)
async def test_admin_socket_refuses_malformed_requests_and_stays_open(node, line):
    reader, writer = await asyncio.open_unix_connection(node[0])
    for _ in range(2):
        writer.write(line)
        assert b'"error"' in await reader.readline()
    writer.close()


async def test_admin_socket_refuses_a_request_that_is_too_long(node):
    reader, writer = await asyncio.open_unix_connection(node[0])
    writer.write(b"x" * (3 * REQUEST_BYTES_MAX))
    assert says(await reader.readline(), wording("admission.request_too_long"))
    writer.close()


async def test_admin_socket_of_a_crashed_node_is_replaced(tmp_path):
    path = tmp_path / "admin.sock"
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    with pytest.raises(AdminError, match=pattern(wording("admin_socket.no_node"))):
        await call(path, "echo")
    server = AdminServer(path, HANDLERS, make_logger(Lines(), [], 50))
    await server.start()
    assert await call(path, "echo") == {"echo": {"n": 0}}
    await server.stop()
    with pytest.raises(AdminError, match=pattern(wording("admin_socket.no_node"))):
        await call(path, "echo")


@pytest.mark.parametrize("has_o_path", [True, False])
async def test_admin_socket_works_on_a_long_path(tmp_path, monkeypatch, has_o_path):
    if not has_o_path:
        monkeypatch.delattr(os, "O_PATH", raising=False)
    directory = tmp_path / ("d" * 120)
    directory.mkdir()
    server = AdminServer(directory / "admin.sock", HANDLERS, make_logger(Lines(), [], 50))
    await server.start()
    assert await call(directory / "admin.sock", "echo") == {"echo": {"n": 0}}
    await server.stop()


@pytest.fixture
async def without_modes(tmp_path, monkeypatch):
    """A node on a file system that ignores chmod, where everybody could open the socket."""
    monkeypatch.setattr(Path, "chmod", lambda path, _: os.chmod(path, 0o777))
    server = AdminServer(tmp_path / "admin.sock", HANDLERS, make_logger(Lines(), [], 50))
    await server.start()
    yield AbstractSocket.read(tmp_path)
    await server.stop()
    assert list(tmp_path.iterdir()) == []


async def test_abstract_socket_answers_only_callers_that_know_its_secret(without_modes, tmp_path):
    assert not (tmp_path / "admin.sock").exists()
    assert await call(tmp_path / "admin.sock", "echo") == {"echo": {"n": 0}}
    reader, writer = await asyncio.open_unix_connection(f"\0{without_modes.name}")
    writer.write(b'{"call":"echo"}\n' * 2)
    assert await reader.read() == b""
    writer.close()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
async def test_abstract_socket_refuses_another_user_who_has_read_the_secret(without_modes):
    with socket.socket(socket.AF_UNIX) as connection:
        os.seteuid(65534)
        try:
            connection.connect(f"\0{without_modes.name}")
        finally:
            os.seteuid(0)
        connection.sendall(without_modes.secret.encode() + b'\n{"call":"echo"}\n')
        with suppress(ConnectionResetError):
            assert await asyncio.to_thread(connection.recv, 100) == b""


async def test_abstract_socket_of_another_user_is_not_taken_for_the_node(without_modes):
    recorded = replace(without_modes, uid=without_modes.uid + 1)
    refusals = (ConnectionRefusedError, PermissionError)
    with socket.socket(socket.AF_UNIX) as connection, pytest.raises(refusals):
        recorded.connect(connection)


async def test_abstract_socket_of_an_older_node_is_reached(without_modes, tmp_path):
    written = {name: getattr(without_modes, name) for name in ("name", "uid", "secret")}
    (tmp_path / "admin.json").write_text(json.dumps(written))
    assert await call(tmp_path / "admin.sock", "echo") == {"echo": {"n": 0}}


async def test_kubeadm_pod_that_cannot_write_its_address_uses_a_socket_file(tmp_path, monkeypatch):
    monkeypatch.setattr("kvshim.cluster.operator.admin_server.is_kubeadm_pod", lambda: True)
    (tmp_path / "admin.json.tmp").mkdir()
    server = AdminServer(tmp_path / "admin.sock", HANDLERS, make_logger(Lines(), [], 50))
    await server.start()
    assert (tmp_path / "admin.sock").is_socket()
    assert await call(tmp_path / "admin.sock", "echo") == {"echo": {"n": 0}}
    await server.stop()


async def test_node_without_any_admin_socket_logs_why(tmp_path):
    output = Lines()
    log = make_logger(output, [lambda _, fields: repr(fields).encode()], 10)
    server = AdminServer(tmp_path / "gone" / "admin.sock", HANDLERS, log)
    await server.start()
    await server.stop()
    (line,) = output.lines
    assert b"cannot create the admin socket" in line
    assert b"No such file or directory" in line
