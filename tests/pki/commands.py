"""Runs the commands for joining and certificates in this process."""

import asyncio

import pytest

from kvshim.cli.main import main
from kvshim.cluster.operator.admin_server import AdminServer
from kvshim.logs import make_logger
from tests.pki.cluster import KeptLines, cluster_of_one


@pytest.fixture
async def first(tmp_path):
    async with cluster_of_one(tmp_path) as voter:
        handlers = voter.admission.admin_handlers()
        path = tmp_path / "first" / "admin.sock"
        server = AdminServer(path, handlers, make_logger(KeptLines(), [], 50))
        await server.start()
        yield voter
        await server.stop()


def run(*arguments):
    return asyncio.to_thread(main, list(map(str, arguments)))


async def add_node(tmp_path, capsys, *arguments):
    assert await run("add-node", "--data-dir", tmp_path / "first", *arguments) == 0
    line = capsys.readouterr().out
    assert line.startswith("kvshim join 127.0.0.1:")
    assert line.count("\n") == 1
    return line.split()[2]


JOINING = ("--no-start", "--name=second", "--initial-advertise-peer-urls=https://127.0.0.1:7380")
