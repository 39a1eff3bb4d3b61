"""A public key that is used as the backups' passphrase."""

import pytest

from kvshim.admin.status import Severity
from kvshim.machine.facts.local_node import ask_node
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import run

PUBLIC = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIG root@node-1"


@pytest.mark.long
@pytest.mark.parametrize(("passphrase", "notes"), [(PUBLIC, 1), ("secret words # since May", 0)])
def test_public_passphrase_is_a_note_that_passes_the_check(passphrase, notes, tmp_path):
    (backups := tmp_path / "backups").mkdir()
    (key := tmp_path / "backup.key").write_text(passphrase)
    flags = [f"--backup-to={backups}", f"--backup-key-file={key}"]
    with Datastore(Kind.KVSHIM, tmp_path):
        pass  # only a cluster that has data starts with a public key
    with Datastore(Kind.KVSHIM, tmp_path, flags) as node:
        wait_until(lambda: any(each.sends for each in ask_node(node.data_dir).view.backups or ()))
        causes = ask_node(node.data_dir).health.causes
        run("status", "--check", f"--data-dir={node.data_dir}")
    assert [cause.severity for cause in causes] == [Severity.INFO] * notes
    for cause in causes:
        assert says(cause.text, wording("backup_key.public", line=1))
        assert "age-keygen" in cause.advice
        assert "AAAA" not in cause.sentence
