"""Checks the table of docs/dev/threads.md: which thread may use a resource, and under which lock.

The checks wrap the objects that are created while `ThreadRules` is entered, so the product has no
code for them, and must not be compiled. A violation is reported instead of raised, because the
product catches the exceptions of its threads.
"""

import asyncio
import inspect
import os
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from enum import Enum
from functools import wraps
from pathlib import Path
from threading import current_thread
from typing import Any, Self
from unittest.mock import patch

from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.serving.api.kv import KVService
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.states import TRANSITIONS, ApplyState
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.gate import Gate, GateState
from kvshim.store.mvcc.shared_snapshot import SharedSnapshot
from kvshim.store.watch.hub import Hub
from pglog.connection import ThreadConnection
from pglog.engine import PostgresEngine
from raft.engine import RaftEngine
from raft.pending_reads import PendingReads


class ThreadRule(Enum):
    """The rows of the table, by their first column."""

    LOOP_STATE = "Watchers, leases, waiting calls"
    CORE = "Raft core"
    LOG_FILES = "Raft log files"
    APPLY_STATE = "Apply state"
    BATCH = "Batches"
    INLINE = "Inline work"
    UPKEEP = "Upkeep and replacement of the store"
    GATE_STATE = "Gate state"
    WRITER = "Writing connection"
    READERS = "Pooled read connections"
    CHECKPOINTS = "Checkpoints"
    POSTGRES_LOG = "Role and queue of a front end"
    POSTGRES_CONNECTION = "PostgreSQL connections"


LOOP_METHODS = {
    Hub: "publish restored release_memory open_stream attach detach resume remove_stream",
    Lessor: "restore promote demote observe extend time_to_live leases",
    Proposer: "new_id begin resolve stop",
    PendingReads: "add confirmed lost",
    SharedSnapshot: "read",
}
LOG_FILE_METHODS = "_append _save _transact upgrade entries checkpoint close"
WAITS = ((time, "sleep"), (os, "fsync"), (os, "fdatasync"), (threading.Condition, "wait"))
"""Events, queues, semaphores and futures all wait on a condition."""

MAY_WAIT_INLINE = ("backend/gate.py", "backend/checkpointer.py", "backend/readers.py")
TESTS = str(Path(__file__).parents[1])


class OwnedLock:
    """A lock that knows its holder, and reports each attempt that would wait for it."""

    def __init__(self, on_blocking: Callable[[], None] = lambda: None) -> None:
        self._lock = threading.Lock()
        self._on_blocking = on_blocking
        self._holder: threading.Thread | None = None
        self.locked = self._lock.locked

    def is_mine(self) -> bool:
        return self._holder is current_thread()

    def acquire(self, blocking: bool = True) -> bool:
        if blocking:
            self._on_blocking()
        if acquired := self._lock.acquire(blocking):
            self._holder = current_thread()
        return acquired

    def release(self, *_: object) -> None:
        self._holder = None
        self._lock.release()

    __enter__, __exit__ = acquire, release


class ThreadRules(ExitStack):
    """Calls `report` with the rule and the stack of each violation."""

    def __init__(self, report: Callable[[ThreadRule, str], object]) -> None:
        super().__init__()
        self._report = report
        self._is_inline: list[Callable[[], bool]] = []
        self.serves = False
        """Set by the first put of a client. While a node starts, its event loop may wait."""

    def __enter__(self) -> Self:
        for kind in LOOP_METHODS:
            self._after(kind, "__init__", self._watch_loop_state)
        self._after(RaftEngine, "__init__", self._watch_raft)
        self._after(ApplyMachine, "__init__", self._watch_apply)
        self._after(Backend, "__init__", self._watch_backend)
        self._after(PostgresEngine, "__init__", self._watch_postgres)
        self._after(ThreadConnection, "__init__", self._watch_connection)
        self._after(KVService, "put", lambda _: setattr(self, "serves", True))
        self._before(Gate, "__setattr__", self._check_gate_state)
        self._before(ApplyMachine, "__setattr__", self._check_apply_state)
        for owner, name in WAITS:
            if hasattr(owner, name):
                self._before(owner, name, self._check_wait)
        return self

    # -- the rules

    def _watch_loop_state(self, state: Any) -> None:
        names = next(names for kind, names in LOOP_METHODS.items() if isinstance(state, kind))
        self._guard(ThreadRule.LOOP_STATE, _on_loop, state, names)

    def _watch_raft(self, engine: RaftEngine) -> None:
        lock = engine._core_lock = OwnedLock(lambda: self._check(ThreadRule.CORE, not _on_loop()))
        self._is_inline.append(lambda: lock.is_mine() and _on_loop())

        def may_use_core() -> bool:  # the event loop stays away during the replay
            return lock.is_mine() or (_on("raft") and not engine.running)

        def may_use_files() -> bool:
            return _on("raft") or engine.stopped.done()

        for part in (engine.member.core, engine.member, engine._retries, engine._ticks):
            self._guard(ThreadRule.CORE, may_use_core, part, _public(part, but="send"))
        self._guard(ThreadRule.LOG_FILES, may_use_files, engine._storage, LOG_FILE_METHODS)
        self._guard(
            ThreadRule.LOOP_STATE, _on_loop, engine.mailbox, "gather hand_over take_gathered"
        )

    def _watch_apply(self, machine: ApplyMachine) -> None:
        def is_worker() -> bool:
            if not machine._worker.is_alive():  # the store has a single user
                return True
            return current_thread() is machine._worker and machine._state is ApplyState.WORKER

        def is_caller() -> bool:
            return machine._state is ApplyState.CALLER and machine.changed_by is current_thread()

        self._is_inline.append(is_caller)
        self._guard(ThreadRule.BATCH, lambda: is_worker() or is_caller(), machine._store, "write")
        self._guard(ThreadRule.UPKEEP, is_worker, machine._store, "run_upkeep replace")

    def _check_apply_state(self, machine: ApplyMachine, name: str, new: object) -> None:
        if "_worker" not in vars(machine):  # under construction
            return
        if name in ("_state", "_held", "_stopping", "_woken", "_installation", "_pending_bytes"):
            self._check(ThreadRule.APPLY_STATE, machine._lock._is_owned())
        if name == "_state":
            old = machine._state
            self._check(ThreadRule.APPLY_STATE, new in TRANSITIONS[old])
            if new is not ApplyState.CALLER and machine._worker.is_alive():
                owner = machine.changed_by if old is ApplyState.CALLER else machine._worker
                self._check(ThreadRule.APPLY_STATE, owner is current_thread())
            machine.changed_by = current_thread()

    def _check_gate_state(self, gate: Gate, name: str, new: object) -> None:
        if name not in ("_state", "_writing") or name not in vars(gate):
            return
        self._check(ThreadRule.GATE_STATE, gate._lock._is_owned())
        if name == "_state":
            cycle = list(GateState)
            self._check(ThreadRule.GATE_STATE, gate._state is cycle[cycle.index(new) - 1])
            self._check(ThreadRule.GATE_STATE, new is not GateState.CLOSED or not gate._writing)
        elif not new and gate._writing:
            self._check(ThreadRule.WRITER, vars(gate).pop("claimant", None) is current_thread())
        elif new and not gate._writing:
            gate.claimant = current_thread()

    def _watch_backend(self, backend: Backend) -> None:
        gate, checkpointer = backend.gate, backend.checkpointer

        def on_statement(*_: object) -> bool:
            if checkpointer._worker is not None:  # else no other thread knows the backend yet
                self._check(ThreadRule.WRITER, vars(gate).get("claimant") is current_thread())
            return True

        def may_wait() -> bool:
            return not (self.serves and _on_loop())

        backend.writer.db.exec_trace = on_statement
        lock = checkpointer._lock = OwnedLock()
        self._guard(ThreadRule.CHECKPOINTS, lock.is_mine, checkpointer, "_copy _restart")
        self._guard(ThreadRule.CHECKPOINTS, may_wait, checkpointer, "run_once truncate")
        self._guard(ThreadRule.READERS, may_wait, backend, "begin_read copy")

    def _watch_postgres(self, engine: PostgresEngine) -> None:
        for part in (engine, engine._role, engine._proposals):
            names = _public(part, but="start works offer")
            self._guard(ThreadRule.POSTGRES_LOG, lambda: _on("pglog"), part, names)

    def _watch_connection(self, connection: ThreadConnection) -> None:
        name = f"pglog-{connection._thread}".removesuffix("-log")
        self._guard(ThreadRule.POSTGRES_CONNECTION, lambda: _on(name), connection, "get close")

    def _check_wait(self, *_: object) -> None:
        if not any(is_inline() for is_inline in self._is_inline):
            return
        for frame, _line in traceback.walk_stack(inspect.currentframe()):
            file = frame.f_code.co_filename
            if frame.f_code is threading.Thread.start.__code__:
                return
            if file not in (__file__, threading.__file__):  # tests hold a batch up on purpose
                permitted = file.endswith(MAY_WAIT_INLINE) or file.startswith(TESTS)
                self._check(ThreadRule.INLINE, permitted)
                return

    # -- installing them

    def _check(self, rule: ThreadRule, holds: bool) -> None:
        if not holds:
            stack = "".join(traceback.format_stack(limit=12))
            self._report(rule, f"{rule.value}: violated by {current_thread().name}\n{stack}")

    def _guard(self, rule: ThreadRule, may: Callable[[], bool], target: Any, names: str) -> None:
        """Check each call of these methods of one object."""

        def guarded(name: str) -> Callable[..., Any]:
            assert hasattr(target, name), f"{target} has no method {name}"

            def method(*args: Any, **keywords: Any) -> Any:
                self._check(rule, may())
                return getattr(type(target), name)(target, *args, **keywords)

            return method

        for name in names.split():
            vars(target).setdefault(name, guarded(name))  # a test may have replaced it

    def _before(self, owner: Any, name: str, check: Callable[..., None]) -> None:
        original = getattr(owner, name)

        def checked(*args: Any, **keywords: Any) -> Any:
            check(*args)
            return original(*args, **keywords)

        self.enter_context(patch.object(owner, name, checked))

    def _after(self, kind: type, name: str, watch: Callable[[Any], None]) -> None:
        original = getattr(kind, name)

        @wraps(original)
        def watched(target: Any, *args: Any, **keywords: Any) -> Any:
            result = original(target, *args, **keywords)
            watch(target)
            return result

        self.enter_context(patch.object(kind, name, watched))


def _on(name: str) -> bool:
    return current_thread().name == name


def _on_loop() -> bool:
    return asyncio._get_running_loop() is not None


def _public(target: object, *, but: str) -> str:
    methods = inspect.getmembers(type(target), inspect.isfunction)
    return " ".join(name for name, _ in methods if name[0] != "_" and name not in but.split())
