"""Runs `kvshim restore` in this process."""

from pathlib import Path

from kvshim.cli.data import restore

ADDRESS = "127.0.0.1:23999"


def run(place: Path, data_dir: Path, *more: str) -> int:
    base = ("--from", str(place), "--data-dir", str(data_dir), "--address", ADDRESS)
    return restore.run([*base, *more])
