"""`kvshim export`: writes the store of a stopped node as a snapshot for etcd."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import click

from kvshim.base.advice import printed
from kvshim.base.errors import os_errors_as
from kvshim.cli.admin_options import FilePath, click_command, data_dir_option, data_dir_to_change
from kvshim.cli.data.damaged_source import naming_the_way_out
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.cluster.operator.missing_writes import missing_writes
from kvshim.recovery.directory.damaged_store import own_generation
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.offline.offline_export import ExportError, store_to_export, write_snapshot
from kvshim.store.backend.datadir import DataDir, InUse
from raft.paths import exists, is_dir


@click_command("export")
@click.argument("file", type=FilePath())
@data_dir_option
def run(file: Path, data_dir: Path) -> None:
    """Write a stopped node's data to FILE, as a snapshot for `etcdutl snapshot restore`.

    For a running node, use `etcdctl snapshot save`.
    """
    if exists(file):
        raise ExportError(f"{file} already exists")
    if not is_dir(data_dir_to_change(data_dir)):
        raise ExportError(f"{data_dir} contains no kvshim data: check --data-dir")
    try:
        directory = DataDir.open(data_dir)
    except InUse as error:
        raise ExportError(f"{error}: stop the node, or use `etcdctl snapshot save`") from None
    with (
        closing(directory),
        os_errors_as(ExportError, f"cannot write {file}"),
        naming_the_way_out(directory.generation_path(own_generation(gather(directory)))),
        store_to_export(directory) as store,
        progress_bar("Writing") as advance,
    ):
        with store.read() as view:
            path = store.backend.path
            missing = missing_writes(path, view, store.applied_index, store.applied_term)
        length, revision = write_snapshot(store, file, advance, may_lack_writes=bool(missing))
    say(f"Wrote {file}: {length} bytes, revision {revision}.")
    if missing is not None:
        say(f"Warning: {replace(missing, path=file).finding}.", *printed(missing.steps))
