"""The helper that unpacks earlier versions skips a test only if the checkout lacks the commit."""

import subprocess
from pathlib import Path

import pytest

from tests.support import previous_versions
from tests.support.previous_versions import NoHistory, previous_version

pytestmark = pytest.mark.ci


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository of one commit that does not hold kvshim."""
    directory = tmp_path / "checkout"
    author = ["-c", "user.name=test", "-c", "user.email=test@localhost"]
    subprocess.run(["git", "init", "--quiet", directory], check=True)
    empty = ["commit", "--quiet", "--allow-empty", "--message=empty"]
    subprocess.run(["git", "-C", directory, *author, *empty], check=True)
    monkeypatch.setattr(previous_versions, "REPOSITORY", directory)
    monkeypatch.delenv("KVSHIM_PREVIOUS", raising=False)
    return directory


def test_previous_version_without_its_commit_is_no_history(checkout: Path, tmp_path: Path):
    with pytest.raises(NoHistory, match="needs the commit HEAD~1"):
        previous_version(tmp_path)


def test_previous_version_without_its_files_fails(checkout: Path, tmp_path: Path):
    with pytest.raises(subprocess.CalledProcessError):
        previous_version(tmp_path, "HEAD")
