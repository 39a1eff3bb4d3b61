"""Keeps the module paths of releases importing, as the same modules as their present paths.

`kvshim/__init__.py` loads this when an import finds no file, so a node never does.
"""

import importlib.util
import sys
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

_MOVED_INTO: Final = {
    "kvshim.backup.destination": (
        "batched_delete data_disk destinations folder local_files object_clients"
        " object_errors object_listing object_settings object_store opening"
    ),
    "kvshim.backup.layout": (
        "catalog changes encryption histories index_format manifest markers missing_files names"
        " position predecessors spans times"
    ),
    "kvshim.backup.restore": (
        "change_recorder rebuild restore_plan restore_selection restore_target verification"
    ),
    "kvshim.backup.sending": (
        "change_sender configured_destination full_backups host housekeeping member_host moments"
        " progress resuming sender sender_assignment"
    ),
    "kvshim.backup.work": (
        "copier full_backup_upload index_upload job_reports jobs pruning retention survey"
    ),
    "kvshim.base": (
        "child_process component errors files json_values lazy periodic requests rpc text types"
        " version"
    ),
    "kvshim.cli.cluster": (
        "add_node certs client_cert join missing_certs move remove_node repair roles status"
    ),
    "kvshim.cli.data": (
        "backup backup_list backup_prune backup_verify export_data import_data"
        " import_url recover restore restore_choice restore_flags restore_steps"
    ),
    "kvshim.cli.inspecting": "du history reach_text show source_options sql ui undo",
    "kvshim.cluster": "integrity joining leases membership operator proposals reads upkeep",
    "kvshim.inspection": "kubernetes ui",
    "kvshim.node": "front_ends startup",
    "kvshim.serving": "api gateway http transport",
    "kvshim.store": "apply backend bbolt exchange mvcc watch",
}
"""For each package, the modules and packages that were in its parent."""

_LEFT_STARTUP: Final = {
    "kvshim.cluster.membership": "identity timing",
    "kvshim.node": "quorum_advice",
    "kvshim.node.front_ends": "cache_check initial_snapshot moved_log",
    "kvshim.recovery.comparison": "cluster_info data_survey member_survey",
    "kvshim.recovery.directory": "data_dir_facts local_data recovery_plan start_check",
    "kvshim.recovery.offline": (
        "import_staging offline_export offline_member recovery recovery_checks replaced_member"
        " replacing restored_member second_writer"
    ),
    "kvshim.recovery.repairs": (
        "file_repair log_damage set_aside store_install store_peers store_repair"
    ),
    "kvshim.serving.http": "waiting",
}
"""For each package, the modules that were in `startup`."""

MOVED: Final = {
    **{  # before their former package, since the first match counts
        f"{startup}.{name}": f"{package}.{name}"
        for startup in ("kvshim.startup", "kvshim.node.startup")
        for package, names in _LEFT_STARTUP.items()
        for name in names.split()
    },
    "kvshim.startup.cache": "kvshim.node.front_ends.cache_store",
    "kvshim.node.startup.cache": "kvshim.node.front_ends.cache_store",
    "kvshim.backend.database_sync": "kvshim.store.backend.sqlite_file",
    "kvshim.backup.blocking_calls": "kvshim.base.blocking_calls",
    "kvshim.backup.destination.blocking_calls": "kvshim.base.blocking_calls",
    "kvshim.backup.work.child": "kvshim.base.child",
    "kvshim.cli.kubeadm": "kvshim.advice.next_steps",
    "kvshim.cluster.operator.node_setup": "kvshim.advice.node_setup",
    "kvshim.operator.node_setup": "kvshim.advice.node_setup",
    "kvshim.cli.service_variables": "kvshim.config.service_variables",
    "kvshim.cli.import_endpoint": "kvshim.node.importing.endpoint",
    "kvshim.cli.local_nodes": "kvshim.cluster.operator.local_nodes",
    "kvshim.cli.status_endpoints": "kvshim.inspection.endpoint_status",
    "kvshim.exchange.saved_store": "kvshim.recovery.offline.new_cluster",
    "kvshim.log_console": "kvshim.logs.console",
    "kvshim.log_output": "kvshim.logs.output",
    "kvshim.logrotate": "kvshim.logs.rotation",
    "kvshim.migration.settings": "kvshim.host.foreign_settings",
    "kvshim.migration.units": "kvshim.host.units",
    "kvshim.store.exchange.saved_store": "kvshim.recovery.offline.new_cluster",
    "kvshim.store.backend.database_sync": "kvshim.store.backend.sqlite_file",
    **{
        f"{package.rpartition('.')[0]}.{name}": f"{package}.{name}"
        for package, names in _MOVED_INTO.items()
        for name in names.split()
    },
}


def present_path(name: str) -> str:
    """Where a module is now; `name` if it has not moved."""
    for former, present in MOVED.items():
        if f"{name}.".startswith(f"{former}."):
            return present + name.removeprefix(former)
    return name


class _Aliases(Loader):
    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        present = present_path(name)
        if present == name or importlib.util.find_spec(present) is None:
            return None
        return ModuleSpec(name, self)

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = importlib.import_module(present_path(module.__name__))


ALIASES: Final = _Aliases()

# Before Python's own finder, which would load the files of a moved package a second time.
sys.meta_path.insert(0, ALIASES)
