"""Commands read the service's settings as its node does."""

from pathlib import Path

import pytest

from kvshim.cli.main import main
from kvshim.config import service_variables
from kvshim.config.service_variables import SERVICE_DATA_DIR, service_data_dir
from kvshim.machine.facts import service_settings
from kvshim.machine.services import service

LATIN_1_COMMENT = "# größere Platte\n".encode("latin-1")


@pytest.fixture
def file(tmp_path, monkeypatch):
    for module in (service_variables, service, service_settings):
        monkeypatch.setattr(module, "VARIABLES", tmp_path / "variables")
    return tmp_path / "variables"


@pytest.mark.parametrize(
    ("saved", "meant"),
    [
        (b"ETCD_DATA_DIR=/ssd/kv  # on the SSD\n", "/ssd/kv"),
        (b"ETCD_DATA_DIR=/ssd/kv\t#SSD\r\n", "/ssd/kv"),
        (b"ETCD_DATA_DIR=/ssd/kv#2\n", "/ssd/kv#2"),
        ("ETCD_DATA_DIR=\u201c/ssd/kv\u201d\n".encode(), "/ssd/kv"),
        (b'ETCD_DATA_DIR=" /ssd/kv "\n', "/ssd/kv"),
        (LATIN_1_COMMENT + b"ETCD_DATA_DIR=/ssd/kv\n", "/ssd/kv"),
        (b"ETCD_DATA_DIR=/ssd/kv\nETCD_ELECTION_TIMEOUT=soon\n", "/ssd/kv"),
        (b"ETCD_DATA_DIR=/ssd/kv\nETCD_CONFIG_FILE=/missing.yaml\n", "/ssd/kv"),
        (b"#ETCD_DATA_DIR=/ssd/kv\n", SERVICE_DATA_DIR),
    ],
)
def test_data_directory_is_found_in_variables_as_people_save_them(saved, meant, file):
    file.write_bytes(saved)
    assert service_data_dir() == Path(meant)


def test_data_directory_is_found_in_the_config_file_of_the_service(file, tmp_path):
    (tmp_path / "etcd.yaml").write_text("data-dir: /ssd/kv\n")
    file.write_text(f"ETCD_DATA_DIR=/ignored\nETCD_CONFIG_FILE={tmp_path}/etcd.yaml # all of it\n")
    assert service_data_dir() == Path("/ssd/kv")


def test_saving_a_setting_keeps_a_comment_in_another_encoding(file):
    file.write_bytes(LATIN_1_COMMENT)
    service._save_settings({"name": "a"})
    assert file.read_bytes() == LATIN_1_COMMENT + b"ETCD_NAME=a\n"


def test_advised_restore_names_the_backups_without_their_comments(file, tmp_path, capsys):
    (data := tmp_path / "data").mkdir()
    file.write_text(
        f"ETCD_DATA_DIR={data}\nKVSHIM_BACKUP_TO=/nas/kv # NAS\nKVSHIM_BACKUP_KEY_FILE=/key # age\n"
    )
    assert main(["recover", f"--data-dir={data}"]) == 1
    assert "--from /nas/kv --key-file /key " in capsys.readouterr().err


def test_key_file_variable_of_a_container_may_have_a_comment(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("KVSHIM_BACKUP_KEY_FILE", f'"{tmp_path}/key" # age')
    assert main(["backup", "verify", str(tmp_path)]) != 0
    assert f" {tmp_path}/key: No such file" in capsys.readouterr().err
