"""The committed message code is what `protos/` generates.

Runs `scripts/proto.py` itself, as `make proto` does. grpcio-tools is a development dependency:
without it these tests fail rather than skip.
"""

import pickle
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from google.protobuf import descriptor_database, descriptor_pb2, descriptor_pool
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse

from kvshim.pb.etcd import election_pb2, lock_pb2, rpc_pb2
from kvshim.serving.api.reflection import ReflectionService

pytestmark = [pytest.mark.long, pytest.mark.ci]

ROOT = Path(__file__).resolve().parents[2]


def check(root: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(root / "scripts" / "proto.py"), "--check"]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """A temporary tree with everything that the generator reads and writes."""
    for folder in ("protos", "scripts", "kvshim/pb", "raft/pb"):
        if (ROOT / folder).is_dir():
            shutil.copytree(ROOT / folder, tmp_path / folder)
    return tmp_path


def test_generated_proto_code_is_up_to_date():
    result = check(ROOT)
    assert (result.returncode, result.stderr) == (0, "")


def test_proto_check_names_stale_file(copy: Path):
    source = copy / "protos/etcd/kv.proto"
    source.write_text(source.read_text().replace("int64 lease = 6;", "int64 lease = 7;"))

    result = check(copy)

    assert result.returncode == 1
    assert result.stderr == (
        "kvshim/pb/etcd/kv_pb2.py differs from what protos/ generates: run `make proto`.\n"
    )


def test_proto_check_names_missing_and_orphaned_files(copy: Path):
    generated = copy / "kvshim/pb/etcd/lock_pb2.pyi"
    generated.rename(generated.with_name("unlock_pb2.pyi"))

    missing = check(copy)
    shutil.copy(generated.with_name("unlock_pb2.pyi"), generated)
    orphan = check(copy)

    assert missing.returncode == orphan.returncode == 1
    assert missing.stderr.startswith("kvshim/pb/etcd/lock_pb2.pyi is missing")
    assert orphan.stderr.startswith("kvshim/pb/etcd/unlock_pb2.pyi has no source")


def test_proto_check_reports_source_that_does_not_compile(copy: Path):
    with (copy / "protos/etcd/kv.proto").open("a") as source:
        source.write("message {\n")

    result = check(copy)

    assert result.returncode == 1
    assert "etcd/kv.proto:" in result.stderr
    assert "make proto" not in result.stderr


def test_proto_script_rewrites_all_files(copy: Path):
    shutil.rmtree(copy / "kvshim/pb")

    subprocess.run([sys.executable, str(copy / "scripts/proto.py")], timeout=60, check=True)

    assert check(copy).returncode == 0
    assert (copy / "kvshim/pb/etcd/rpc_pb2.py").stat().st_size > 0


def test_reflection_finds_every_service_and_its_files():
    """A client that knows no file can build each service from one response."""
    modules = (rpc_pb2, lock_pb2, election_pb2)
    services = {s.full_name: s for m in modules for s in m.DESCRIPTOR.services_by_name.values()}
    reflection = ReflectionService(services)
    for name, service in services.items():
        request = ServerReflectionRequest(file_containing_symbol=name)
        response = reflection.answer(request, ServerReflectionResponse, set())

        received = descriptor_database.DescriptorDatabase()
        for file in response.file_descriptor_response.file_descriptor_proto:
            received.Add(descriptor_pb2.FileDescriptorProto.FromString(file))
        built = descriptor_pool.DescriptorPool(received).FindServiceByName(name)
        assert list(built.methods_by_name) == list(service.methods_by_name)


def test_proto_messages_know_their_module():
    message = rpc_pb2.RangeRequest(key=b"/registry/", limit=500)
    assert type(message).__module__ == "kvshim.pb.etcd.rpc_pb2"
    assert pickle.loads(pickle.dumps(message)) == message
