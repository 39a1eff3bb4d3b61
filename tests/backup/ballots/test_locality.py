"""Which mounts and endpoints count as served by this machine."""

import os
import socket
from unittest.mock import Mock

import pytest

from kvshim.backup.ballots import locality
from kvshim.backup.destination.object_settings import CLOUDS, endpoint_host
from kvshim.config.own_host import can_listen_at, is_own_host
from raft import mounts


@pytest.mark.parametrize(
    ("source", "is_local"),
    [
        ("ext4 /dev/sdb1 rw", True),
        ("fuseblk /dev/sdb1 rw", True),
        ("nfs4 nas:/a rw,clientaddr=own,addr=other", False),
        ("nfs nas:/a rw,mountaddr=other,addr=own", True),
        ("cifs //nas/a rw,addr=own,soft", True),
        ("cifs //nas/a rw,addr=other,soft", False),
        ("fuse.sshfs nas:/a rw", False),
        ("9p host rw", False),
        ("virtiofs host rw", False),
    ],
)
def test_bind_mount_is_judged_by_its_type_and_server(source, is_local, tmp_path, monkeypatch):
    monkeypatch.setattr(mounts, "MOUNTINFO", tmp_path / "mountinfo")
    monkeypatch.setattr(locality, "is_own_host", lambda host: host == "own")
    mounts.MOUNTINFO.write_text(
        "20 1 0:5 / / rw - nfs nas:/root rw,addr=other\n"
        f"21 20 0:52 /kvshim /my\\040backups rw shared:1 - {source}\n"
    )
    assert locality.is_local_device(os.makedev(0, 52)) is is_local
    assert locality.is_local_device(os.makedev(0, 53))  # such as a subvolume of btrfs


def test_loopback_is_local():
    assert is_own_host("localhost")


def test_address_that_can_only_be_bound_is_not_local(monkeypatch):
    monkeypatch.setattr(socket.socket, "connect", Mock(side_effect=OSError))
    assert can_listen_at("127.0.0.1")
    assert not is_own_host("127.0.0.1")


def test_name_that_only_a_proxy_knows_is_not_local(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", Mock(side_effect=socket.gaierror))
    assert not is_own_host("localhost")


@pytest.mark.parametrize(
    ("url", "host"),
    [("http://nas:9000/a", "nas"), ("https://[::1]", "::1"), ("http://[::1]:1/", "::1"), ("", "")],
)
def test_endpoint_names_its_host(url, host):
    assert endpoint_host({"AWS_ENDPOINT": url}, CLOUDS["s3"]) == host
