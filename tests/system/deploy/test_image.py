"""The container images: their archives are complete, and a container serves."""

import gzip
import hashlib
import json
import os
import subprocess
import sys
import tarfile

import pytest

from kvshim.base.version import KVSHIM_VERSION as VERSION
from kvshim.pb.etcd import rpc_pb2 as pb
from scripts.etcd_tools import LICENCES, TOOLS, copy_licences
from scripts.image import DATA, USER_ID, images
from scripts.oci import write_archive, write_layer
from tests.support.container import REPOSITORY, Image, missing
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.system.deploy import built

UNCHECKED = b"\1\0\0\0"
"""Flags of bytecode that is used without checking its source (PEP 552)."""

CREATED = "2026-01-01T00:00:00+00:00"


def archive(directory, root):
    """Write both images of the tree `root`. The second one has a second layer."""
    directory.mkdir()
    paths = sorted(root.rglob("*"))
    shared = write_layer(directory / "one", root, paths[:2], {"data": USER_ID})
    tools = write_layer(directory / "two", root, paths[2:])
    write_archive(directory / "images.tar", "arm64", CREATED, images("1.2.3", [shared], tools))
    return directory / "images.tar"


@pytest.fixture
def tree(tmp_path):
    root = tmp_path / "root"
    (root / "data").mkdir(parents=True)
    (root / "program").write_text("#!/bin/true\n")
    (root / "program").chmod(0o755)
    (root / "second-name").symlink_to("program")
    return root


def test_image_archive_is_reproducible(tmp_path, tree):
    first = archive(tmp_path / "first", tree).read_bytes()
    os.utime(tree / "program", (1, 1))
    assert archive(tmp_path / "second", tree).read_bytes() == first


def test_image_files_can_be_read_whatever_the_umask_was(tmp_path, tree):
    (tree / "program").chmod(0o750)
    (tree / "data").chmod(0o700)
    layer = write_layer(tmp_path / "layer", tree, sorted(tree.rglob("*")), {"data": USER_ID})
    with tarfile.open(layer.file) as packed:
        assert packed.getmember("program").mode == 0o755
        assert packed.getmember("data").mode == 0o700


def test_image_archive_holds_all_blobs_with_their_digests(tmp_path, tree):
    with tarfile.open(archive(tmp_path / "out", tree)) as packed:
        content = {member.name: packed.extractfile(member).read() for member in packed}
    blobs = {name for name in content if name.startswith("blobs/sha256/")}
    assert all(hashlib.sha256(content[name]).hexdigest() == name[13:] for name in blobs)

    def blob(descriptor):
        found = content[f"blobs/{descriptor['digest'].replace(':', '/')}"]
        assert len(found) == descriptor["size"]
        return found

    named = json.loads(content["index.json"])["manifests"]
    docker = json.loads(content["manifest.json"])
    for descriptor, entry in zip(named, docker, strict=True):
        assert entry["RepoTags"] == [descriptor["annotations"]["io.containerd.image.name"]]
        manifest = json.loads(blob(descriptor))
        config = json.loads(blob(manifest["config"]))
        assert json.loads(content[entry["Config"]]) == config
        assert (config["os"], config["architecture"]) == ("linux", "arm64")
        layers = [gzip.decompress(blob(layer)) for layer in manifest["layers"]]
        assert layers == [gzip.decompress(content[name]) for name in entry["Layers"]]
        digests = [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers]
        assert digests == config["rootfs"]["diff_ids"]
    assert [entry["RepoTags"] for entry in docker] == [
        ["localhost/kvshim:1.2.3"],
        ["localhost/kvshim/etcd:1.2.3"],
    ]
    assert [len(entry["Layers"]) for entry in docker] == [1, 2]


def test_image_files_belong_to_root_except_the_data_directory(tmp_path, tree):
    paths = tree.rglob("*")
    layer = write_layer(tmp_path / "layer", tree, paths, {"data": USER_ID})
    with tarfile.open(layer.file) as packed:
        assert {member.name: (member.uid, member.gid) for member in packed} == {
            "data": (USER_ID, USER_ID),
            "program": (0, 0),
            "second-name": (0, 0),
        }


def test_image_gets_the_licences_of_linked_code_and_refuses_code_without_one(tmp_path):
    module, into = tmp_path / "module", tmp_path / "into"
    kept = {"LICENSE.md", "NOTICE", "third/COPYING"}
    for name in (*kept, "license.go", "unused/LICENSE", "third/linked/code.go"):
        (module / name).parent.mkdir(parents=True, exist_ok=True)
        (module / name).touch()
    copy_licences("a@v1", module, [module / "third/linked"], into)
    copied = {str(file.relative_to(into)) for file in into.rglob("*") if file.is_file()}
    assert copied == {f"a@v1/{name}" for name in kept}
    with pytest.raises(SystemExit, match="b@v1"):
        copy_licences("b@v1", module / "third/linked", [], into)


def test_image_build_names_what_it_lacks(tmp_path):
    command = [sys.executable, "-m", "scripts.image", "amd64", tmp_path, tmp_path]
    without = {**os.environ, "PATH": str(tmp_path)}
    done = subprocess.run(
        command, cwd=REPOSITORY, env=without, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert done.stderr.count("\n") == 1
    assert "apt install mmdebstrap" in done.stderr


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(600)
@pytest.mark.skipif(bool(missing()), reason=missing())
def test_etcd_image_has_etcds_tools_and_their_licences(tmp_path):
    unpacked = Image.unpack(
        built.file("amd64", "oci.tar"), f"localhost/kvshim/etcd:{VERSION}", tmp_path / "image"
    )
    for tool in TOOLS:
        command = unpacked.command(tmp_path / "bundle", [tool, "version"], {})
        assert subprocess.check_output(command, text=True).startswith(f"{tool} version: 3.")
        program = unpacked.root / "usr/local/bin" / tool
        linked = subprocess.check_output(["go", "version", "-m", program], text=True)
        rows = [line.split() for line in linked.splitlines()]
        modules = [f"{row[1]}@{row[2]}" for row in rows if row[0] in ("mod", "dep")]
        assert len(modules) > 10
        folders = [unpacked.root / LICENCES / name for name in (rows[0][1], *modules)]
        assert [folder for folder in folders if not any(folder.glob("[LC]*"))] == []


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(600)
@pytest.mark.skipif(bool(missing()), reason=missing())
def test_image_serves_and_keeps_its_data_over_a_restart(tmp_path):
    unpacked = Image.unpack(
        built.file("amd64", "oci.tar"), f"localhost/kvshim:{VERSION}", tmp_path / "image"
    )
    compiled = list(unpacked.root.rglob("*.pyc"))
    assert compiled
    assert {file.read_bytes()[4:8] for file in compiled} == {UNCHECKED}
    trusted = (
        "import raft.system_cas as cas; print(open(cas.system_bundle()).read().count('BEGIN'))"
    )
    command = unpacked.command(tmp_path / "python", ["python3", "-c", trusted], {})
    assert int(subprocess.check_output(command)) > 100
    data = tmp_path / "data"
    data.mkdir()
    os.chown(data, USER_ID, USER_ID)

    class Contained(Datastore):
        def command(self):
            flags = [flag for flag in super().command()[1:] if "data-dir" not in flag]
            arguments = [*unpacked.config["Entrypoint"], *flags]
            return unpacked.command(tmp_path / "bundle", arguments, {data: f"/{DATA}"})

    node = Contained(Kind.KVSHIM, tmp_path / "node")
    for put in (True, False):
        node.start()
        client = EtcdClient(node.target)
        try:
            if put:
                request = pb.PutRequest(key=b"a", value=b"b")
                client.call("etcdserverpb.KV/Put", request, pb.PutResponse)
            found = client.call(
                "etcdserverpb.KV/Range", pb.RangeRequest(key=b"a"), pb.RangeResponse
            )
            assert [pair.value for pair in found.kvs] == [b"b"]
        finally:
            client.close()
            node.stop()
    assert b"Warning" not in node.log.read_bytes()
