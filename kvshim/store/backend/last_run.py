"""Tells a power cut from a crash, by what `member.json` says of the last run.

After a crash, the kernel still has every page that the process wrote. After a power cut, or in a
copy of a running node, only the disk has them, and a disk may lie. Any thread.
"""

from dataclasses import replace
from pathlib import Path

from kvshim.base.launch import boot_id
from kvshim.store.backend.member_file import MemberNote


def with_this_run(note: MemberNote, data_dir: Path) -> MemberNote:
    """The note for a start, before `running` is set. What it notices stays until it is handled."""
    inode = data_dir.stat().st_ino
    had_power_cut = note.running and note.boot_id != boot_id()
    is_live_copy = note.running and note.inode != inode
    return replace(
        note,
        boot_id=boot_id(),
        inode=inode,
        is_unchecked=note.is_unchecked or had_power_cut or is_live_copy,
        had_power_cut=note.had_power_cut or had_power_cut,
    )
