"""The Compose files and the Dockerfile agree with the program and with the released image."""

import json
import re
import shlex
from contextlib import closing

import pytest
import yaml

from kvshim import __version__
from kvshim.config.loading import load
from kvshim.config.model import ClusterState
from kvshim.config.settings import NoticeKind
from kvshim.pb.etcd import rpc_pb2
from scripts.image import BACKUPS, DATA, images
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.terminal import paste

RELEASED, _ = images(__version__, [], None)
METRICS = "ETCD_LISTEN_METRICS_URLS"


@pytest.fixture(params=["compose.yaml", "deploy/compose/cluster.yaml"])
def file(request):
    return REPOSITORY / request.param


@pytest.fixture
def services(file):
    return yaml.safe_load(file.read_text())["services"]


def test_compose_publishes_distinct_ports_on_loopback_only(services):
    ports = [port for service in services.values() for port in service["ports"]]
    assert len(set(ports)) == len(services)
    assert all(re.fullmatch(r"127\.0\.0\.1:\d+:2379", port) for port in ports)


def test_compose_builds_its_image_once_and_never_pulls_it(file, services):
    (context,) = (service["build"] for service in services.values() if "build" in service)
    assert (file.parent / context / "Dockerfile").is_file()
    used = {(service["image"], service["pull_policy"]) for service in services.values()}
    assert used == {(RELEASED.name, "never")}


def test_compose_nodes_accept_their_settings_and_list_each_other(services, tmp_path):
    for name, service in services.items():
        paths = {"ETCD_DATA_DIR": f"{tmp_path}/data", "KVSHIM_BACKUP_TO": f"{tmp_path}/backups"}
        loaded = load(service["command"], service["environment"] | paths)
        assert {notice.kind for notice in loaded.notices} <= {NoticeKind.ADVICE}
        assert loaded.config.name == name
        assert loaded.config.initial_cluster_state is ClusterState.AUTO
        assert [listed for listed, _ in loaded.config.initial_cluster] == list(services)


def test_compose_nodes_have_their_own_data_and_share_the_backups(services):
    data, backups = zip(*(service["volumes"] for service in services.values()), strict=True)
    assert len({volume for volume in data if volume.endswith(f":/{DATA}")}) == len(services)
    assert set(backups) == {f"backups:/{BACKUPS}"}
    for service in services.values():
        assert service["environment"]["ETCD_DATA_DIR"].startswith(f"/{DATA}/")
        assert service["environment"]["KVSHIM_BACKUP_TO"] == f"/{BACKUPS}"


def test_compose_nodes_have_one_health_check(services):
    (single,) = yaml.safe_load((REPOSITORY / "compose.yaml").read_text())["services"].values()
    for service in services.values():
        assert service["healthcheck"] == single["healthcheck"]
        assert service["environment"][METRICS] == single["environment"][METRICS]


@pytest.mark.long
def test_health_check_writes_nothing_and_fails_when_writes_do(tmp_path):
    (service,) = yaml.safe_load((REPOSITORY / "compose.yaml").read_text())["services"].values()

    def is_healthy():
        _, *words = service["healthcheck"]["test"]
        command = shlex.join(words).replace("2381", str(node.metrics_port))
        # Docker passes on the proxy of its own settings.
        variables = {"ETCD_DATA_DIR": str(node.data_dir), "http_proxy": "http://127.0.0.1:1"}
        return paste(command, env=variables, check=False).returncode == 0

    with Datastore(Kind.KVSHIM, tmp_path) as node, closing(EtcdClient(node.target)) as etcd:
        etcd.put(b"k", b"v")
        before = etcd.status()
        assert is_healthy()
        assert etcd.status().raftIndex == before.raftIndex
        assert service["environment"][METRICS] == "http://127.0.0.1:2381"

        member_id = before.header.member_id
        etcd.alarm(rpc_pb2.AlarmRequest.ACTIVATE, member_id=member_id, alarm=rpc_pb2.NOSPACE)
        assert not is_healthy()
    assert not is_healthy()


def test_dockerfile_starts_the_node_as_the_released_image_does():
    last_stage = (REPOSITORY / "Dockerfile").read_text().rpartition("\nFROM ")[2]
    assert dict(line.split(" ", 1) for line in last_stage.splitlines()[1:]) == {
        "USER": RELEASED.config["User"],
        "WORKDIR": RELEASED.config["WorkingDir"],
        "VOLUME": " ".join(RELEASED.config["Volumes"]),
        "EXPOSE": " ".join(RELEASED.config["ExposedPorts"]),
        "ENTRYPOINT": json.dumps(RELEASED.config["Entrypoint"]),
        "CMD": json.dumps(RELEASED.config["Cmd"]),
    }


def test_docker_build_gets_the_target_of_every_link_in_the_sources():
    lines = (REPOSITORY / ".dockerignore").read_text().splitlines()
    sent = [REPOSITORY.resolve() / line[1:] for line in lines if line.startswith("!")]
    targets = [path.resolve() for top in sent for path in top.rglob("*") if path.is_symlink()]
    assert [path for path in targets if not any(map(path.is_relative_to, sent))] == []
