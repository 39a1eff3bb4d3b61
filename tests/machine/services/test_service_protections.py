"""`setup` and `install-service` refuse to drop a protection, unless the cluster already does."""

import pytest

from kvshim.advice.node_setup import NodeSetup
from kvshim.base.errors import KvshimError
from kvshim.cli import install_service
from kvshim.cli.terminal import TERMINAL
from kvshim.config import service_variables
from kvshim.machine.services import service
from kvshim.machine.setup.choices import Choices
from kvshim.machine.setup.options import SetupOptions
from kvshim.machine.setup.plan import SetupPlan
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from tests.support.messages import pattern, wording

BUCKET = "--backup-to=s3://bucket/path"
ALLOWED = {"KVSHIM_BACKUP_UNENCRYPTED": "true"}


@pytest.fixture
def data(tmp_path):
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


@pytest.fixture
def saved(tmp_path, data, monkeypatch):
    (file := tmp_path / "default").write_text(f"ETCD_DATA_DIR={data}\n")
    monkeypatch.setattr(service_variables, "VARIABLES", file)
    return lambda line: file.write_text(f"{file.read_text()}{line}\n")


@pytest.fixture
def install(saved, monkeypatch):
    """Runs `install-service` up to its first change. Returns the variables that it adds."""
    added = []
    monkeypatch.setattr(service, "check", lambda _data_dir: None)
    monkeypatch.setattr(service, "install", lambda _, _flags, _data_dir, more: added.append(more))
    monkeypatch.setattr(service, "warn_of_failing_backups", lambda *_: None)

    def run(*flags):
        install_service.run(flags)
        return added.pop()

    return run


def has_served(data):
    for name in ("lock", "raft.db"):
        (data / name).touch()
    NodeSetup(service_dir=str(data)).record(data)


def refused(finding):
    return pytest.raises(KvshimError, match=pattern(finding))


@pytest.mark.parametrize("is_new", [True, False])
def test_bucket_needs_a_key_or_the_variable_which_is_saved(install, data, monkeypatch, is_new):
    if not is_new:
        has_served(data)
    with refused(wording("protection.bucket")):
        install(BUCKET)
    assert install(BUCKET, "--backup-key-file=/etc/kvshim/backup.key") == {}
    monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")
    assert install(BUCKET) == ALLOWED


def test_other_changes_pass_on_a_service_that_already_drops_one(install, saved, data):
    has_served(data)
    saved("KVSHIM_BACKUP_TO=s3://bucket/path\nETCD_ROOT_PASSWORD=x")
    assert install("--backup-keep=48h") == {}
    with refused(wording("protection.clients")):
        install("--client-tls")


def test_misspelt_variable_of_the_shell_or_the_service_is_refused(install, saved, monkeypatch):
    with monkeypatch.context() as patch, refused(wording("protection.ignored")):
        patch.setenv("KVSHIM_BACKUP_KEYFILE", "key")
        install()
    saved("KVSHIM_BACKUP_KEYFILE=key")
    with refused(wording("protection.ignored")):
        install()


def test_flag_beside_a_config_file_is_refused(install, tmp_path, data):
    (file := tmp_path / "etcd.yaml").write_text(f"data-dir: {data}")
    install(f"--config-file={file}")
    with refused(wording("protection.ignored", name="--client-tls")):
        install(f"--config-file={file}", "--client-tls")


def test_restored_data_and_a_join_by_flags_refuse_nothing(install, data):
    listed = "--initial-cluster=default=http://localhost:2380,b=http://b:2380"
    assert install(BUCKET, "--initial-cluster-state=existing", listed) == {}
    for name in ("lock", "raft.db"):
        (data / name).touch()
    write_member(data, MemberNote(began=Began.RESTORED))
    assert install(BUCKET) == {}


def setup(data, given, *, no_encryption=False):
    plan = SetupPlan({}, {"data-dir": str(data), "backup-to": "s3://bucket/path", **given})
    Choices(
        TERMINAL, plan, SetupOptions(given, no_encryption=no_encryption), {}
    ).refuse_dropped_protections()
    return plan.variables


@pytest.mark.usefixtures("saved")
def test_setup_refuses_a_public_key_and_saves_its_permission_for_none(data, tmp_path):
    (key := tmp_path / "key").write_text(f"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{'A' * 43}")
    with refused(wording("protection.public_key")):
        setup(data, {"backup-key-file": str(key)})
    assert setup(data, {}, no_encryption=True) == ALLOWED
    assert setup(data, {"backup-key-file": ""}) == ALLOWED
