"""Which node a command uses without --data-dir. /proc is replaced: only these nodes are found."""

import errno
import os
import re
import shlex
import subprocess

import pytest

from kvshim.base.text import shell
from kvshim.cli import admin_options
from kvshim.cli.main import main
from kvshim.cluster.operator import local_nodes
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient, AdminError
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.program import KVSHIM

READ_ONLY = ["status", "status --check", "roles", "backup list", "backup verify"]
CHANGING = [
    *("add-node", "remove-node b", "roles --voters=5", "repair", "move --to=postgresql://db/k"),
    *("backup dismiss", "backup prune", "backup prune --cluster=1", "backup unpin old"),
    *("certs client --into=client", "export snapshot.db", "recover"),
]


def advised_commands(text):
    return [shlex.split(command) for command in re.findall(r"`(.*?)`", text)]


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Makes a process with an open lock file, and returns its data directory."""
    monkeypatch.setattr(local_nodes, "PROCESSES", tmp_path / "proc")
    monkeypatch.setattr(admin_options, "service_data_dir", lambda: tmp_path / "service")
    monkeypatch.delenv("ETCD_DATA_DIR", raising=False)
    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.chdir(tmp_path)

    def start(pid, *, serves=True):
        data_dir, process = tmp_path / f"data {pid}", tmp_path / "proc" / str(pid)
        data_dir.mkdir()
        (data_dir / "lock").touch()
        if serves:
            (data_dir / SOCKET_NAME).touch()
        (process / "fd").mkdir(parents=True)
        (process / "fd/3").symlink_to(data_dir / "lock")
        (process / "comm").write_text("kvshim\n")
        return data_dir

    return start


@pytest.fixture
def asked(monkeypatch):
    """The data directories whose nodes were called."""
    directories = []

    def call(client, *_):
        directories.append(client._path.parent.absolute())
        raise AdminError("refused")

    monkeypatch.setattr(AdminClient, "call", call)
    return directories


@pytest.mark.parametrize(
    ("there", "meant"),
    [((), "default"), (("one",), "one"), (("one", "default"), "default"), (("a", "b"), "default")],
)
def test_commands_find_the_data_directory_in_the_working_directory(
    there, meant, tmp_path, start, capsys
):
    for name in there:
        (tmp_path / f"{name}.kvshim").mkdir()
    assert main(["status"]) == 1
    assert says(
        capsys.readouterr().err,
        wording("admin_socket.no_node", directory=f"{meant}.kvshim"),
        wording("admin_socket.no_data_dir", directory=f"{meant}.kvshim"),
    )


@pytest.mark.parametrize(
    ("there", "meant"),
    [
        ("a.etcd/member", "a.etcd"),
        ("a.etcd/member default.etcd/member", "default.etcd"),
        ("a.etcd/raft.db default.etcd/member service/raft.db", "a.etcd"),
        ("default.etcd/member service/raft.db", "service"),
        ("a.etcd/raft.db a.kvshim/raft.db", "a.kvshim"),
        ("a.etcd/raft.db a.kvshim/raft.db b.kvshim/raft.db", "default.kvshim"),
        ("a.etcd/raft.db b.etcd/raft.db default.etcd/member", "default.kvshim"),
    ],
)
def test_commands_find_the_default_directory_of_etcd(there, meant, tmp_path, start, asked):
    for path in map(tmp_path.joinpath, there.split()):
        path.parent.mkdir()
        path.touch()
        path.with_name("lock").touch()
    main(["status"])
    assert asked == [tmp_path / meant]


def test_folder_that_etcdutl_left_does_not_hide_a_running_node(tmp_path, start, asked):
    (tmp_path / "default.etcd/member").mkdir(parents=True)
    node = start(20)
    main(["status"])
    assert asked == [node]


@pytest.mark.parametrize("command", [*READ_ONLY, *CHANGING, "backup now"])
def test_no_command_creates_a_directory_that_would_win_at_the_next_start(command, tmp_path, start):
    (tmp_path / "default.etcd").mkdir()
    main(command.split())
    assert not list(tmp_path.glob("*.kvshim"))


@pytest.mark.parametrize("command", [*READ_ONLY, "backup now"])
def test_reading_commands_and_backup_now_use_the_one_running_node_and_say_so(
    command, start, asked, capsys
):
    node = start(20)
    start(21, serves=False)  # such as `kvshim import`
    main(command.split())
    assert asked == [node]
    out, err = capsys.readouterr()
    assert says(err, wording("command.uses_running_node", option=shell(f"--data-dir={node}")))
    assert out == ""


def test_certs_reads_the_directory_of_the_one_running_node(start, capsys):
    node = start(20)
    main(["certs"])
    assert str(node) in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize("command", CHANGING)
def test_other_commands_refuse_and_print_the_complete_command(command, start, asked, capsys):
    node = start(20)
    assert main(command.split()) == 1
    err = capsys.readouterr().err
    assert says(err, wording("command.choose_data_dir"))
    assert asked == []

    (advised,) = advised_commands(err)
    assert [word for word in advised if word != f"--data-dir={node}"] == [
        "kvshim",
        *command.split(),
    ]
    assert main(advised[1:]) == 1
    assert asked == [node] or str(node) in capsys.readouterr().err


def test_complete_command_keeps_sudo_and_quotes_and_works_before_two_dashes(
    start, asked, capsys, monkeypatch
):
    node = start(20)
    monkeypatch.setenv("SUDO_USER", "alice")
    main(["remove-node", "--", "-b c"])
    option = f"--data-dir={node}"
    assert advised_commands(capsys.readouterr().err) == [
        ["sudo", "kvshim", "remove-node", option, "--", "-b c"]
    ]


@pytest.mark.parametrize("command", ["status", "backup now"])
def test_no_command_chooses_among_several_nodes(command, start, asked, capsys):
    expected = [["kvshim", *command.split(), f"--data-dir={start(pid)}"] for pid in (20, 21)]
    assert main(command.split()) == 1
    assert advised_commands(capsys.readouterr().err) == expected
    assert asked == []


def test_a_given_or_existing_directory_wins_over_a_running_node(
    tmp_path, start, asked, monkeypatch
):
    start(20)
    main(["status", "--data-dir=default.kvshim"])
    with monkeypatch.context() as patch:
        patch.setenv("ETCD_DATA_DIR", "absent")
        main(["status"])
    (tmp_path / "service").mkdir()
    main(["status"])
    assert [each.name for each in asked] == ["default.kvshim", "absent", "service"]


def test_service_is_found_from_a_closed_working_directory(tmp_path, start, asked, monkeypatch):
    real_stat = os.stat

    def stat(path, **options):
        if str(path).endswith(".kvshim"):
            raise PermissionError(errno.EACCES, "Permission denied")
        return real_stat(path, **options)

    (tmp_path / "service").mkdir()
    monkeypatch.setattr(os, "stat", stat)
    main(["status"])
    assert asked == [tmp_path / "service"]


def test_commands_with_a_url_look_for_no_node(tmp_path, start, capsys):
    start(20), start(21)
    main(["backup", "list", str(tmp_path / "absent")])
    assert "--data-dir" not in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("has_served", [False, True], ids=["port in use", "has served"])
def test_directory_that_a_bare_kvshim_left_does_not_hide_the_service(
    has_served, tmp_path, start, monkeypatch, capsys
):
    with Datastore(Kind.KVSHIM, tmp_path / "node") as service:
        monkeypatch.setattr(admin_options, "service_data_dir", lambda: service.data_dir)
        if has_served:
            with Datastore(Kind.KVSHIM, tmp_path / "trial") as trial:
                pass
            trial.data_dir.rename("default.kvshim")
        else:
            urls = (
                f"--{name}-client-urls={service.client_url}" for name in ("listen", "advertise")
            )
            assert subprocess.run([KVSHIM, *urls], capture_output=True, check=False).returncode
        assert (tmp_path / "default.kvshim/raft.db").exists()

        assert main(["status"]) == has_served
        if has_served:  # its owner may mean it, so no command guesses
            _, *advised = advised_commands(capsys.readouterr().err)[0]
            assert advised[0] == "status"
            assert main(advised) == 0
