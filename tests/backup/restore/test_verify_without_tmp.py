"""`kvshim backup verify` in a container whose temporary directories are read-only."""

import subprocess

import pytest

from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.system.cluster.joined_nodes import run

READ_ONLY = """
mount --bind "$0" "$0"
for folder in /tmp /var/tmp /usr; do
    mount --rbind $folder $folder
    mount -o remount,bind,ro $folder
done
cd /usr
unset TMPDIR TMP TEMP
exec env "$@"
"""
"""Runs a command for which only the folder $0 stays writable."""


@pytest.mark.long
def test_verify_without_a_temporary_directory_advises_tmpdir(tmp_path):
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("needs the right to create a mount namespace")
    (backups := tmp_path / "backups").mkdir()

    def verify(*variables: str) -> subprocess.CompletedProcess[str]:
        command = ["unshare", "--mount", "sh", "-ec", READ_ONLY, tmp_path, *variables]
        command += [KVSHIM, "backup", "verify", f"--data-dir={store.data_dir}"]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    with Datastore(Kind.KVSHIM, tmp_path, [f"--backup-to={backups}"]) as store:
        run("backup", "now", f"--data-dir={store.data_dir}")
        refused, advised = verify(), verify(f"TMPDIR={tmp_path}")
    assert refused.returncode == 1
    assert says(refused.stderr, wording("backup_scratch.unwritable", "TMPDIR"))
    assert advised.returncode == 0, advised.stderr
