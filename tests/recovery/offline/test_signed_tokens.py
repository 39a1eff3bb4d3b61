"""A signed token from a lost history is refused by the cluster that replaces it."""

import shutil
from contextlib import closing

import pytest

from kvshim.cli.data import import_data, recover
from tests.serving.api.errors import refused
from tests.serving.api.users import OLD_REVISION, ROOT_PASSWORD, UserClient, add_root, auth, login
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.importing import instant_watch


@pytest.mark.long
@pytest.mark.parametrize("command", ["import", "recover"])
def test_signed_token_does_not_outlast_its_cluster(tmp_path, command):
    (key := tmp_path / "key").write_bytes(b"k" * 64)
    flags = ["--bcrypt-cost=4", f"--auth-token=jwt,sign-method=HS256,priv-key={key},ttl=1h"]
    with Datastore(Kind.KVSHIM, tmp_path, flags) as node:
        with closing(EtcdClient(node.target)) as nobody:
            add_root(nobody)
            auth(nobody, "Enable")
            token = login(nobody, "root", ROOT_PASSWORD)
        node.stop()
        data_dir = f"--data-dir={node.data_dir}"
        if command == "import":
            old = shutil.move(node.data_dir, tmp_path / "old")
            with instant_watch():
                assert import_data.run([f"{old}/kv-1.db", data_dir]) == 0
        else:
            assert recover.run(["--from-this-node", "--new-ca", "--yes", data_dir]) == 0
        node.start()
        with closing(UserClient(node.target, ("token", token))) as root, refused(OLD_REVISION):
            root.range(b"key")
        with closing(EtcdClient(node.target)) as nobody:
            token = login(nobody, "root", ROOT_PASSWORD)
        with closing(UserClient(node.target, ("token", token))) as root:
            root.put(b"key", b"value")
