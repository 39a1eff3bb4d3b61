"""The advice for each runner equals its file in `golden/`.

`pytest tests/advice --rewrite-golden` updates the files; review the diff.
"""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.advice import damage_steps, etcd_steps
from kvshim.advice.detection import own_machine
from kvshim.advice.member_steps import MemberReplacement, any_voter
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod
from kvshim.base.advice import printed
from kvshim.cli.main import main
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.backend.member_file import change_member
from tests.backup.old_clusters import backups_of
from tests.node.startup.starting import recover_member
from tests.store.exchange.support import open_store
from tests.support.importing import instant_watch

pytestmark = [pytest.mark.long, pytest.mark.ci]

GOLDEN = Path(__file__).with_name("golden")
CLUSTER = "db-0=http://a:2380,db-1=http://b:2380"
PEERS = {"ETCD_INITIAL_CLUSTER": CLUSTER, "ETCD_NAME": "db-0"}
PEERS |= {"ETCD_INITIAL_ADVERTISE_PEER_URLS": "http://a:2380"}
PEERS |= {"ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380"}
AUTO = {**PEERS, "ETCD_INITIAL_CLUSTER_STATE": "auto"}

RUNNERS = {
    "shell": {},
    "shell-on-kubeadm-node": {"ca": True},
    "service": {"service": True},
    "container": {"container": True},
    "compose": {"container": True, "variables": AUTO},
    "pod": {"container": True, "variables": {**AUTO, "KVSHIM_POD": "shop/db-0"}},
    "kubeadm": {"container": True, "ca": True},
}

ADVICE_BEGINS = re.compile(r"(?m)^(Next:|Do not re|Start th|kvshim: )")


@pytest.fixture
def runner(request, tmp_path, monkeypatch):
    """Makes the process look as it does under that runner."""
    traits = RUNNERS[request.param]
    files = {
        "kvshim.advice.detection.KUBEADM_CA": "" if traits.get("ca") else None,
        "kvshim.base.launch._FIRST_PROCESS": "kvshim\n" if traits.get("container") else None,
        "kvshim.base.launch._CGROUP": "0::/system.slice/kvshim.service\n"
        if traits.get("service")
        else None,
    }
    for name, content in files.items():
        monkeypatch.setattr(name, path := tmp_path / name.rpartition(".")[2])
        if content is not None:
            path.write_text(content)
    for name, value in traits.get("variables", {}).items():
        monkeypatch.setenv(name, value)
        monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    return request.param


def procedures(runner, data):
    here = own_machine(data, NodeSetup(service_dir=str(data) if runner == "service" else ""))
    other = here.other("db-1")
    replacement = MemberReplacement(0xB, "db-1", other, any_voter(here))
    yield "stop, start", [here.stop(), here.start(), other.stop(), other.start()]
    yield "keep stopped", [replace(here, is_stopped=True).stop()]
    yield "start alone", [here.start_alone()]
    yield "move data aside", [here.move_data_aside(), other.move_data_aside()]
    yield "on a running node", [here.save_snapshot(7, "save it"), here.certify_clients()]
    yield "restore", here.restore(["--from", "/backups"], "restore it", "the last writes")
    yield "raise the quota", [here.raise_quota("4096MiB")]
    yield "replace by token", replacement.steps(["http://b:2380"], has_own_ca=True)
    yield "replace by flags", replacement.steps(["http://b:2380"], has_own_ca=False)
    yield "start empty", damage_steps.start_empty(here)
    yield "salvage", damage_steps.salvage_with_members(here)
    yield "join the converted", etcd_steps.join_others(here, JoinMethod.UNKNOWN)
    yield "back to etcd", etcd_steps.way_back(here, data / "member.kept")


def commands(runner, folder):
    """Runs each command in an empty data directory."""
    data, store = folder / "data", folder / "kv-1.db"
    open_store(store).close()
    # A variable and a flag for the same setting are refused by a node.
    as_node = [] if "variables" in RUNNERS[runner] else [f"--data-dir={data}"]

    def restore(**member):
        urls = [[f"https://10.0.0.{n}:2380"] for n in (1, 2)]
        old = [Member(id=n + 1, name=f"db-{n}", peer_urls=urls[n], **member) for n in (0, 1)]
        (place := folder / f"restored-{len(member)}").mkdir()
        address = ["--address=10.0.0.1"] if as_node else []
        main(["restore", f"--from={backups_of(place, *old)}", f"--data-dir={data}", *address])

    def recover():
        data.mkdir(mode=0o700)
        (data / "lock").touch()
        if runner == "service":
            change_member(data, lambda note: replace(note, setup={"service_dir": str(data)}))
        recover_member(store, data)

    def export_with(files):
        for name, content in files.items():
            (data / name).parent.mkdir(parents=True, exist_ok=True)
            (data / name).write_text(content)
        main(["export", str(folder / "out"), f"--data-dir={data}"])

    yield "recover", recover
    yield "import", lambda: main(["import", str(store), f"--data-dir={data}"])
    yield "restore a snapshot", lambda: main(["restore", f"--from={store}", f"--data-dir={data}"])
    yield "restore members with peer flags", restore
    yield "restore members that joined", lambda: restore(managed=True)
    yield "etcd's folder", lambda: export_with({"member/snap/db": "x", "raft.db": "", "lock": ""})
    yield "nothing left", lambda: export_with({"member.json": "{", "raft.db": "", "lock": ""})
    if as_node:
        yield "no data", lambda: main([*as_node, "--initial-cluster-state=existing"])


def without_random_parts(text, folder):
    text = re.sub(r"#\S+", "#TOKEN", text.replace(str(folder), "/tmp"))
    return re.sub(r"restored-\d/", "", text)


@pytest.mark.parametrize("runner", RUNNERS, indirect=True)
def test_advice_equals_the_recorded_one(runner, tmp_path, monkeypatch, capsys, request):
    sections = [
        (title, "\n".join(printed(steps))) for title, steps in procedures(runner, tmp_path / "data")
    ]

    def record(title, command):
        with instant_watch():
            command()
        output = "".join(capsys.readouterr())
        advice = ADVICE_BEGINS.search(output)
        assert advice, output
        sections.append((title, output[advice.start() :].strip()))
        if (tmp_path / "data").exists():
            (tmp_path / "data").rename(tmp_path / title)

    for title, command in commands(runner, tmp_path):
        record(title, command)
    if "variables" in RUNNERS[runner]:
        monkeypatch.setenv("ETCD_NAME", "db-2")
        monkeypatch.setenv("ETCD_INITIAL_CLUSTER_STATE", "new")
        record("not listed", lambda: main([]))

    text = "\n".join(f"# {title}\n{text}\n" for title, text in sections)
    text, golden = without_random_parts(text, tmp_path), GOLDEN / f"{runner}.txt"
    if request.config.getoption("--rewrite-golden"):
        golden.write_text(text)
    assert text == golden.read_text()
