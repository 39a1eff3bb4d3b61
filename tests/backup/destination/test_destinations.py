"""URLs and paths that name a place."""

import builtins
from pathlib import Path

import pytest

from kvshim.backup.destination.destinations import DestinationError, redacted_url
from kvshim.backup.destination.opening import open_destination
from kvshim.config.backup_url import BackupUrl, check_backup_url
from tests.support.messages import pattern, wording


@pytest.mark.parametrize(
    "url",
    ["/var/backups", "~/backups", "file:///mnt/my disk", "s3://bucket", "gs://b/a/c", "az://b/"],
)
def test_backup_url_may_name_a_folder_or_a_bucket(url: str):
    check_backup_url(url)


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("s3:/bucket", wording("backup_url.not_url_or_path")),
        ("", wording("backup_url.not_url_or_path")),
        ("nas:backups", wording("backup_url.not_url_or_path")),
        ("file://backups", wording("backup_url.bad_file_url")),
        ("s3://", wording("backup_url.no_bucket")),
        ("s3:///backups", wording("backup_url.no_bucket")),
        ("https://bucket.s3.amazonaws.com", wording("backup_url.unknown_scheme")),
        ("s3://key:secret@bucket", wording("backup_url.has_password")),
        ("s3://key:sec/ret@bucket", wording("backup_url.has_password")),
    ],
)
def test_backup_url_refusal_gives_the_reason(url: str, reason: str):
    with pytest.raises(ValueError, match=pattern(reason)):
        check_backup_url(url)


def test_redacted_url_holds_no_secret():
    assert redacted_url("s3://key:secret@bucket/x?sig=abc") == "s3://bucket/x"
    assert redacted_url("s3://key:sec/ret@bucket/x") == "s3://bucket/x"
    assert redacted_url("s3://bucket/me@home") == "s3://bucket/me@home"


def test_backup_folder_may_be_a_file_url():
    assert BackupUrl("file:///mnt/my disk").path == Path("/mnt/my disk")
    assert BackupUrl("~/backups").path == Path.home() / "backups"


async def test_object_store_without_its_library_names_the_package(monkeypatch: pytest.MonkeyPatch):
    real = builtins.__import__

    def lacking(name: str, *arguments, **named):
        if name == "kvshim.backup.destination.object_store":
            raise ImportError("No module named 'obstore'")
        return real(name, *arguments, **named)

    monkeypatch.setattr(builtins, "__import__", lacking)
    with pytest.raises(DestinationError, match=pattern(wording("object_store.library_missing"))):
        await open_destination("s3://bucket/x")
