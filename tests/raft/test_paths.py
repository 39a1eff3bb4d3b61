"""A file that cannot be reached never counts as missing."""

import errno
import os
from unittest import mock

import pytest

from raft.paths import exists, is_dir, is_file

CHECKS = (exists, is_dir, is_file)


@pytest.mark.parametrize(
    ("name", "passed"),
    [
        (".", [exists, is_dir]),
        ("file", [exists, is_file]),
        ("link", [exists, is_file]),
        ("pipe", [exists]),
        *((name, []) for name in ("missing", "file/below", "dangling", "loop", "a\0b")),
    ],
)
def test_kind_is_that_of_the_target(tmp_path, name, passed):
    (tmp_path / "file").touch()
    os.mkfifo(tmp_path / "pipe")
    for link, target in (("link", "file"), ("dangling", "missing"), ("loop", "loop")):
        (tmp_path / link).symlink_to(target)
    assert [check for check in CHECKS if check(tmp_path / name)] == passed


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("number", [errno.EIO, errno.EACCES, errno.ESTALE])
def test_other_errors_are_raised(tmp_path, check, number):
    error = OSError(number, "unreachable")
    with mock.patch("os.stat", side_effect=error), pytest.raises(OSError, match="unreachable"):
        check(tmp_path)
