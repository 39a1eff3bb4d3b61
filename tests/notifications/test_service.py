"""`kvshim install-service` lets a user without privileges read the files of URLs."""

import os
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvshim.cli import install_service
from kvshim.config.service_variables import variables_in
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.services import service, systemd
from tests.support.messages import pattern, wording

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture
def etc(monkeypatch):
    """A folder that all users can enter, for the files of a service that runs as `daemon`."""
    mask = os.umask(0o022)
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        folder = Path(name)
        folder.chmod(0o755)
        monkeypatch.setattr(service_state, "systemctl", lambda *_: Mock(returncode=0, stdout=""))
        monkeypatch.setattr(systemd, "wait_until_ready", lambda _: True)
        for constant in ("UNIT_FILE", "DROP_IN", "VARIABLES"):
            monkeypatch.setattr(systemd, constant, folder / constant)
        for flag in systemd.URL_COPIES:
            monkeypatch.setitem(systemd.URL_COPIES, flag, folder / flag)
        monkeypatch.setattr(service, "VARIABLES", systemd.VARIABLES)
        monkeypatch.setattr(service_settings, "service_variables", dict)
        monkeypatch.setattr(service, "check", lambda _: None)
        monkeypatch.setattr(service, "USER", "daemon")
        monkeypatch.setattr(service, "_HIDDEN", ())
        yield folder
    os.umask(mask)


def private(path: Path, text: str) -> Path:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    path.touch(mode=0o600)
    path.write_text(text)
    return path


@needs_root
@pytest.mark.long
def test_roots_files_become_readable_and_the_service_is_not_root(etc, receiver):
    urls = private(etc / "urls", receiver.url)
    beat = private(etc / "closed/beat", receiver.heartbeat_file.read_text())
    install_service.run(
        [f"--data-dir={etc}/data", f"--notify-file={urls}", f"--heartbeat-url-file={beat}"]
    )
    assert "User=daemon\n" in systemd.DROP_IN.read_text()
    variables = variables_in(systemd.VARIABLES.read_text())
    copy = Path(variables["KVSHIM_HEARTBEAT_URL_FILE"])
    assert (variables["KVSHIM_NOTIFY_FILE"], copy.read_text()) == (str(urls), beat.read_text())
    assert all(service._may_read(str(path)) for path in (urls, copy))
    assert [path.stat().st_mode & 0o777 for path in (urls, copy, beat)] == [0o640, 0o640, 0o600]
    assert not receiver.messages
    assert not receiver.heartbeats


@needs_root
@pytest.mark.long
def test_file_in_a_config_file_becomes_readable(etc, receiver):
    beat = private(etc / "beat", receiver.heartbeat_file.read_text())
    (etc / "config").write_text(f"data-dir: {etc}/data\nheartbeat-url-file: {beat}\n")
    install_service.run([f"--config-file={etc}/config"])
    assert service._may_read(str(beat))


def test_install_service_refuses_an_unusable_file_before_it_changes_anything(etc):
    with pytest.raises(systemd.ServiceError, match=pattern(wording("notify.no_url"))):
        install_service.run(
            [f"--data-dir={etc}/data", f"--notify-file={private(etc / 'urls', '')}"]
        )
    assert not systemd.VARIABLES.exists()
