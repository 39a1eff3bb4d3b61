import pytest

from tests.support.receiver import Receiver


@pytest.fixture
def receiver(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))  # instead of /dev/shm
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    with Receiver(tmp_path / "urls") as running:
        yield running
