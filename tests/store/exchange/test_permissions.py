"""Commands that read a source say so when only root may read it."""

from pathlib import Path

import pytest

from tests.store.exchange.support import run_without_root
from tests.support.messages import wording

pytestmark = pytest.mark.long


def refusal(*arguments: str) -> str:
    done = run_without_root(*arguments)
    assert done.returncode == 1
    return done.stderr.strip()


@pytest.mark.parametrize("place", [".", "member"])
def test_source_that_only_root_may_read_is_named(tmp_path: Path, place: str) -> None:
    etcd, new = tmp_path / "etcd", f"--data-dir={tmp_path / 'new'}"
    (etcd / "member" / "snap").mkdir(parents=True)
    etcd.chmod(0o000)
    source = str(etcd / place)
    said = {
        refusal("import", source, new),
        refusal("restore", "--from", source, new),
        refusal("backup", "list", source),
    }
    etcd.chmod(0o700)
    assert said == {"kvshim: " + wording("command.needs_sudo", path=source)}


def test_database_that_only_root_may_read_is_named(tmp_path: Path) -> None:
    member = tmp_path / "etcd" / "member"
    member.mkdir(parents=True)
    member.chmod(0o000)
    said = refusal("import", str(tmp_path / "etcd"), f"--data-dir={tmp_path / 'new'}")
    member.chmod(0o700)
    assert said == "kvshim: " + wording(
        "file.cannot_read", path=member / "snap" / "db", error="Permission denied"
    )
