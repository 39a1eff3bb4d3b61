"""The table of mounts."""

import os
from pathlib import Path

from raft import mounts
from raft.mounts import Mount, read_mounts


def test_fields_are_found_and_unescaped(tmp_path, monkeypatch):
    monkeypatch.setattr(mounts, "MOUNTINFO", tmp_path / "mountinfo")
    mounts.MOUNTINFO.write_bytes(
        b"20 1 8:1 / /a\\040-\\040b\\011\\134040\xff ro shared:1 master:2 - nfs n:/c\\040d rw,e=f\n"
        b"21 20 0:300 / /g rw - tmpfs  rw\n"
    )
    odd = Path(os.fsdecode(b"/a - b\t\\040\xff"))
    assert read_mounts() == [
        Mount(20, os.makedev(8, 1), odd, "nfs", "n:/c d", ("ro", "rw", "e=f")),
        Mount(21, os.makedev(0, 300), Path("/g"), "tmpfs", "", ("rw", "rw")),
    ]


def test_this_machine_has_proc():
    found = {(each.point, each.kind, each.device) for each in read_mounts()}
    assert (Path("/proc"), "proc", Path("/proc").stat().st_dev) in found
