"""Prints each name and parameter that this version of `raft` and `pglog` offers, one a line."""

import inspect
from importlib import import_module

OFFERED = {  # without names: those in `__all__`
    "raft.core": "",
    "raft.interface": "",
    "raft.transport": "",
    "raft.database": "LogOptions has_content",
    "raft.log_reader": "LogPart read_after",
    "raft.member": "RetentionOptions",
    "raft.node": "Node",
    "raft.options": "Messenger NodeHooks NodeOptions",
    "raft.raft_log": "RaftLog",
    "raft.snapshots": "SnapshotSender",
    "raft.storage": "HardState LogOptions LogStorage",
    "raft.storage.log_reader": "LogPart read_after",
    "raft.storage.log_storage": "LogStorage",
    "raft.storage.summary": "LogSummary summarize term_in",
    "raft.summary": "LogSummary summarize term_in",
    "pglog.database": "Database",
    "pglog.move": "DatabaseContents InitialSnapshot find_log",
    "pglog.options": "FrontEnd FrontEndCalls PostgresHooks PostgresOptions",
    "pglog.postgres_log": "PostgresLog",
}


def describe(name, value):
    print(name)
    if inspect.isfunction(value):
        for parameter in inspect.signature(value).parameters.values():
            print(f"{name}({parameter.name})")
            if parameter.default is not parameter.empty:
                print(f"{name}({parameter.name}) is optional")
    elif inspect.ismethod(value):
        describe(name, value.__func__)
    elif inspect.isclass(value):
        has_fields = hasattr(value, "__match_args__")  # they are listed as attributes
        for member in dir(value):
            if not member.startswith("_") or (member == "__init__" and not has_fields):
                describe(f"{name}.{member}", getattr(value, member, None))


for path, names in OFFERED.items():
    try:
        module = import_module(path)
    except ModuleNotFoundError:
        continue
    for each in names.split() or module.__all__:
        if hasattr(module, each):
            describe(f"{path}.{each}", getattr(module, each))
