"""Running a node: start its components, serve until it must stop, and stop them in order.

`run_node` lists all stages. On SIGTERM and SIGINT the node lets running calls finish, and exits
with 0. After a fatal error it exits with 1 and an error message, and leaves open calls unanswered.
"""

import asyncio
import gc
import os
import sys
import threading
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
)
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial

from kvshim.auth.simple_tokens import CONFIRM_SECONDS
from kvshim.base.component import Job, cancel_and_wait, first_of
from kvshim.base.errors import (
    DataLost,
    KvshimError,
    MemberRetired,
    RebuildNeeded,
    RequestError,
    StartupError,
    StorageError,
)
from kvshim.base.lazy import install_advice
from kvshim.base.periodic import run_periodically
from kvshim.base.shortage import is_shortage
from kvshim.base.spawner import start_spawner
from kvshim.base.threads import start_pool
from kvshim.cluster.membership.duplicate_member import RunRefused, was_refused
from kvshim.cluster.membership.removal import refuse_removed
from kvshim.cluster.tie_breaker.component import RENEW_SECONDS_MAX
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger, NodeLog
from kvshim.metrics.runtime import Sampler
from kvshim.node.components import Components, build
from kvshim.node.data_dir_watch import DataDirWatch
from kvshim.node.front_ends.moved_log import follow_moved_log
from kvshim.node.listeners import Listeners
from kvshim.node.memory import release_unused_memory, tune_memory
from kvshim.node.metering import wire_metrics
from kvshim.node.notify import STOPPING, is_awaited, notify
from kvshim.node.open_files import LoopFailures, raise_limit
from kvshim.node.outdated.waiting import record_wait, wait_until_accepted
from kvshim.node.shutdown import Shutdown, unexpected_stop
from kvshim.node.start_progress import StartProgress
from kvshim.node.startup.own_log import Bootstrapped
from kvshim.node.startup.raft_log import found_or_join, open_or_repair
from kvshim.notifications.unclean_starts import counted_run
from kvshim.recovery.directory.file_access import access_advice
from kvshim.recovery.directory.start_check import DataDirContents
from kvshim.recovery.repairs.file_repair import repair_files
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import MemberNote, WaitNote, WaitReason, read_member
from kvshim.store.backend.own_files import KEPT_ETCD_PREFIX, has_etcd_folder
from raft.aio.loop import new_event_loop
from raft.aio.scheduler import CALLBACK_FAILED
from raft.interface import LogError, UnexpectedLogError

DRAIN_SECONDS = 2.0
"""How long running calls may take to finish at shutdown."""

PUBLISH_SECONDS_MAX = 1.0
"""How long a starting member waits for the others to learn its name before it serves clients."""

CONFIRM_RETRY_SECONDS = 1.0

WORKER_THREADS = 6
"""For `asyncio.to_thread`: as many as asyncio allows on two cores. They mostly wait for files."""

SWITCH_SECONDS = 0.0005
"""How long another thread may hold the interpreter while the event loop waits. Python's default of
5 ms delays the loop noticeably while watchers catch up."""


def run_node(config: Config, log: NodeLog, on_ready: Callable[[], None]) -> int:
    """Run a node until it is told to stop, or was removed from its cluster; returns the exit code.

    Blocks the calling thread. The node starts again inside this call when its log has moved to
    PostgreSQL, and when it finds its data outdated.

    Raises `KvshimError` with a message for the operator when it cannot start or continue.
    """
    logger = log.logger
    raise_limit()
    shutdown = Shutdown(log)
    if has_etcd_folder(config.data_dir):
        from kvshim.node.etcd_restore import convert_at_start

        convert_at_start(config, logger)
    with access_advice(config.data_dir):
        data_dir = DataDir.open(config.data_dir, config.log.outputs)  # this locks it
    with _explained_exit(data_dir, config, logger, shutdown), access_advice(data_dir.path):
        start_spawner()
        _warn_of_unused_files(data_dir, logger)
        repair_files(data_dir, config, logger)
        refuse_removed(data_dir.path)
        if was_refused(data_dir.path):  # as a member's second copy
            from kvshim.recovery.comparison.refused_process import return_on_proof

            return_on_proof(data_dir, config, logger)

        stages = partial(_stages, config, data_dir, logger)
        with counted_run(data_dir.path, logger):
            continues = True
            while continues:
                run = _Run(config, data_dir, log, on_ready, shutdown)
                with _runner(shutdown) as runner:
                    continues = runner.run(run.supervise(stages))
                gc.unfreeze()
    return 0


async def _stages(config: Config, data_dir: DataDir, logger: Logger, run: _Run) -> None:
    """The part of a start that needs the event loop: open the data, catch up, and serve."""
    current = run.config = follow_moved_log(config, data_dir.path)
    if current.datastore_endpoint:
        opened = await run.unless_stopped(_bootstrap_front_end(current, data_dir, logger))
    else:
        opened = await _open_member(current, data_dir, logger, run)
    parts = build(current, opened, logger, run.fail)
    if proof := parts.context.outdated.proof:
        await _only_vote(parts, proof, run)
        return
    async with run.closing(parts, edge := Listeners(parts)):
        edge.bind()
        parts.peers.bind()
        await _start_log(parts)
        # Applying the log may take long or fail, and a signal may come before it ends.
        repairs = parts.integrity.corruption_handler.starting_jobs()
        await run.work([_caught_up(parts), *repairs])
        if run.must_stop:
            return
        parts.integrity.first_check.begin()
        await _publish_first(parts)
        if parts.removal.learned:
            await parts.removal.run()
        elif not parts.move.has_moved:
            await run.work([_before_serving(parts, run)])
            if not run.must_stop and not parts.context.outdated.proof:
                await run.serve(parts, edge)
        if proof := parts.context.outdated.proof:
            record_wait(data_dir.path, proof)


async def _open_member(
    config: Config, data_dir: DataDir, logger: Logger, run: _Run
) -> Bootstrapped:
    """A node that nobody needs for a quorum waits here, if its data is outdated."""
    proof = (read_member(data_dir.path) or MemberNote()).wait
    if proof.kind is WaitReason.BEHIND_BACKUPS:
        await run.unless_stopped(wait_until_accepted(proof, config, run.log, run.progress))
    storage = await run.unless_stopped(open_or_repair(config, data_dir, logger))
    is_unasked = storage.found is DataDirContents.NOTHING and not config.initial_cluster_state_given
    if is_unasked and config.backup is not None:
        from kvshim.node.outdated.empty_start import wait_beside_backups

        run.destination_seconds = await run.unless_stopped(
            wait_beside_backups(config, config.backup.url, run.log, run.progress)
        )
    return await run.unless_stopped(found_or_join(storage, config, logger))


async def _only_vote(parts: Components, proof: WaitNote, run: _Run) -> None:
    """Wait as a member. No component runs, so no lease expires, and nothing is sent or deleted."""
    async with run.closing(parts, None):
        parts.peers.bind()
        await _start_log(parts)
        refuted = parts.recovered_peers.until_refuted(proof)
        waiting = wait_until_accepted(proof, run.config, run.log, run.progress, refuted)
        await run.work([waiting, parts.peers.run()])


async def _before_serving(parts: Components, run: _Run) -> None:
    compared = parts.backups.before_serving(run.destination_seconds)
    await asyncio.gather(compared, parts.integrity.corruption_handler.before_serving())


def _warn_of_unused_files(data_dir: DataDir, logger: Logger) -> None:
    kept = sorted(data_dir.path.glob(f"{KEPT_ETCD_PREFIX}*"))
    if kept and not data_dir.generations():
        logger.warn(LogEvent.ETCD_DATA_UNUSED, path=str(kept[-1]))
    if found := data_dir.foreign:
        names = [os.fsencode(name).decode(errors="backslashreplace") for name in found[:20]]
        logger.warn(
            LogEvent.FOREIGN_FILES, data_dir=str(data_dir.path), names=names, count=len(found)
        )


async def _bootstrap_front_end(config: Config, data_dir: DataDir, logger: Logger) -> Bootstrapped:
    """Open the cache of a log in PostgreSQL. Only front ends load that library."""
    try:
        from kvshim.node.front_ends.bootstrap import bootstrap_front_end
    except ImportError as error:
        raise StartupError(
            "--datastore-endpoint needs a library that is not installed: "
            f"{install_advice('postgres')}"
        ) from error
    return await bootstrap_front_end(config, data_dir, logger)


@contextmanager
def _explained_exit(
    data_dir: DataDir, config: Config, logger: Logger, shutdown: Shutdown
) -> Iterator[None]:
    """Turn any error into a message with advice, and then close the data directory."""
    try:
        yield
    except RunRefused as refusal:
        from kvshim.recovery.comparison.refused_process import SURVEY_SECONDS_MAX, explained_refusal

        shutdown.allow(SURVEY_SECONDS_MAX)
        raise (refusal if refusal.steps else explained_refusal(data_dir, config)) from None
    except DataLost as finding:
        from kvshim.recovery.comparison.data_survey import advised

        raise (finding if finding.steps else advised(finding, data_dir, config)) from None
    except Exception as error:
        if isinstance(error, KvshimError) or isinstance(error.__cause__, SystemExit):
            raise  # `cli.main` handles both
        if not _is_expected(error):
            logger.error(LogEvent.FAULT, where="the node", exc_info=error)
        raise _as_operator_error(error) from error
    finally:
        data_dir.close()
        if config.notify is not None:
            shutdown.allow_notification()


@contextmanager
def _runner(shutdown: Shutdown) -> Iterator[asyncio.Runner]:
    runner = asyncio.Runner(loop_factory=partial(new_event_loop, shutdown.abort))
    try:
        yield runner
    finally:
        try:
            runner.close()
        except RuntimeError as error:  # asyncio starts a thread just to wait for the workers
            if not is_shortage(error):
                raise


class _Stopped(Exception):
    """The node was told to stop before its data was open."""


class _Run:
    """Handles signals and failures on one event loop, from opening the data to closing it."""

    def __init__(
        self,
        config: Config,
        data_dir: DataDir,
        log: NodeLog,
        on_ready: Callable[[], None],
        shutdown: Shutdown,
    ) -> None:
        self.config = config
        self._data_dir = data_dir
        self.log = log
        self._logger = log.logger
        self._on_ready = on_ready
        self._stop = asyncio.Event()
        self._shutdown = shutdown
        self._data_dir_watch = DataDirWatch(data_dir, log.logger, shutdown)
        self.progress = StartProgress()
        self.destination_seconds = 0.0
        """How long this start has waited for the backup destination."""
        self._failure: BaseException | None = None
        self._starts_again = False

    async def supervise(self, stages: Callable[[_Run], Awaitable[None]]) -> bool:
        """Run the stages under the watchdogs; returns whether the node starts again."""
        self._loop = asyncio.get_running_loop()
        self._log_loop_failure = LoopFailures(self._logger)
        self._loop.set_exception_handler(self._loop_failed_while_starting)
        threading.excepthook = self._thread_failed
        self._shutdown.start(self._request_stop)
        progress = asyncio.create_task(self.progress.run())
        watching = asyncio.create_task(self._data_dir_watch.run())
        probe_warning = asyncio.create_task(self.progress.warn_of_probe(self._logger))
        self.progress.begin_reports(self.config, self._logger)
        try:
            self._loop.set_default_executor(start_pool(WORKER_THREADS, "worker"))
            await _wait_for_any(self.progress.crashes_reported(), self._stopped())
            await stages(self)
        except _Stopped:
            self._logger.info(LogEvent.STOPPED)
        except (StorageError, LogError, OSError) as error:
            if not _is_expected(error):
                raise
            raise StartupError(str(error)) from error  # a running node's errors go to `fail`
        finally:
            progress.cancel()
            watching.cancel()
            probe_warning.cancel()
            self.progress.end_reports()
            self._data_dir_watch.close()
        if self._failure is not None:
            raise _as_operator_error(self._failure)
        return self._starts_again and not self._stop.is_set()

    @property
    def must_stop(self) -> bool:
        return self._failure is not None or self._stop.is_set()

    async def unless_stopped[T](self, stage: Coroutine[object, None, T]) -> T:
        """Run a stage that may wait long for other members or the operator. Raises `_Stopped`."""

        async def attempt() -> T:
            try:
                return await stage
            except RebuildNeeded as refusal:
                if is_awaited():
                    raise  # waiting would hold up the boot, and our unit does not restart on this
                from kvshim.recovery.repairs.lone_store import wait_for_operator

                self.progress.end_reports()
                await wait_for_operator(refusal, self.config, self.log)
                raise _Stopped from None

        running = asyncio.create_task(attempt())
        stop = asyncio.create_task(self._stopped())
        await asyncio.wait([running, stop], return_when=asyncio.FIRST_COMPLETED)
        stop.cancel()
        if running.done():
            return running.result()
        await cancel_and_wait(running)
        raise _Stopped

    @asynccontextmanager
    async def closing(self, parts: Components, edge: Listeners | None) -> AsyncIterator[None]:
        """Watch the components during the block, and stop them at its end."""
        self._data_dir_watch.follow(parts.context)
        self.progress.watch(parts.context.log.status, parts.machine.applied_index)
        self.progress.expect_catch_up(lambda: parts.context.leadership.has_leader)
        try:
            yield
        finally:
            await self._close(parts, edge)

    async def _stopped(self) -> None:
        await self._stop.wait()

    async def serve(self, parts: Components, edge: Listeners) -> None:
        """Open the client ports, and run all components until the node must stop."""
        parts.end_resumed_watches_if_repaired()
        await edge.start()
        self.progress.end_reports()  # from here on, notifications follow the status
        wire_metrics(parts, self.log)
        sampler = Sampler(parts.metrics.runtime, self._loop)
        sampler.start()
        sys.setswitchinterval(SWITCH_SECONDS)
        tune_memory()
        try:
            jobs = [component.run() for component in parts.registry.workers]
            jobs.append(release_unused_memory([parts.delivery.hub, parts.context.store]))
            jobs.append(_confirm_permissions(parts, self.progress))
            jobs.append(self._data_dir_watch.answer_in_copy(edge.reopen_admin_socket))
            jobs.append(parts.context.outdated.wait())
            await self.work([*jobs, edge.run(), self._become_ready(parts)])
        finally:
            sampler.stop()
            edge.leave()

    async def work(self, jobs: Iterable[Job]) -> None:
        """Run jobs until one of them ends or the node must stop. An error stops the node."""
        try:
            await first_of(self._stopped(), *jobs)
        except Exception as error:
            self.fail(error)

    async def _become_ready(self, parts: Components) -> None:
        """Report ready once there is a leader, and the others know this member's addresses."""
        await _wait_for_any(
            parts.context.leadership.wait_for_leader(), parts.membership.dataless.found()
        )
        await parts.membership.publish_attributes()
        self._loop.set_exception_handler(self._log_loop_failure)
        self._logger.info(LogEvent.READY, revision=parts.context.store.revision)
        self.progress.ready()
        self._on_ready()
        await parts.membership.keep_published()

    async def _close(self, parts: Components, edge: Listeners | None) -> None:
        """Run all shutdown steps, even if one fails."""
        self._data_dir_watch.check()
        is_outdated = parts.context.outdated.proof is not None
        self._starts_again = parts.move.has_moved or is_outdated
        if not self._starts_again:  # after STOPPING=1 systemd waits for the process to end
            self._shutdown.begin()
            self._shutdown.allow(RENEW_SECONDS_MAX if parts.tie_breaker.pair.ballots else 0.0)
            notify(STOPPING)
        self._logger.info(LogEvent.STOPPING)
        grace_seconds = 0.0 if self._failure is not None or is_outdated else DRAIN_SECONDS
        for stop in parts.stops(lambda: edge.stop(grace_seconds) if edge else None):
            try:
                if (stopping := stop()) is not None:
                    await stopping
            except Exception as error:
                self.fail(error)
        if self._failure is None:
            parts.storage.record_stop()
        self._logger.info(LogEvent.STOPPED)

    def fail(self, error: BaseException) -> None:
        """Stop the node after a fatal error; any thread. Only the first error counts."""
        if self._failure is None:
            self._failure = error
            if not _is_expected(error):
                self._logger.error(LogEvent.FAULT, where="the node", exc_info=error)
            elif not isinstance(error, MemberRetired):
                self._logger.error(LogEvent.STORAGE_FAILED, error=str(error))
        self._shutdown.begin()

    def _loop_failed_while_starting(
        self, loop: asyncio.AbstractEventLoop, context: Mapping[str, object]
    ) -> None:
        """Exit if a callback fails: unlike a request, the start waits for it without a timeout."""
        error = context.get("exception")
        if isinstance(error, Exception) and str(context["message"]).startswith(CALLBACK_FAILED):
            self._shutdown.abort(error)
        self._log_loop_failure(loop, context)

    def _thread_failed(self, failure: threading.ExceptHookArgs) -> None:
        """Stop the node when one of its threads ends with an error: another cannot do its work."""
        self.fail(failure.exc_value or failure.exc_type())
        self._request_stop()  # the failed thread may be the one that handles signals

    def _request_stop(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._stop.set)


async def _start_log(parts: Components) -> None:
    parts.machine.start()
    try:
        await parts.context.log.start(parts.machine)
    except LogError as error:
        if not _is_expected(error):
            parts.context.logger.error(LogEvent.FAULT, where="the log", exc_info=error)
        raise StartupError(str(error)) from error
    parts.context.leadership.start()
    await parts.peers.start()


async def _caught_up(parts: Components) -> None:
    await parts.context.reader.applied(await parts.own_log.first_index())
    if parts.context.config.datastore_endpoint:
        parts.auth.registry.tokens.clear()  # logins by 0.5.0 have no time, and may be very old
    await parts.move.confirm()


async def _publish_first(parts: Components) -> None:
    """Publish this member's name and addresses before it serves clients, as etcd does.

    Without a leader it starts serving after a short wait, so that clients get an error.
    """
    if parts.membership.dataless.forwards:
        return
    with suppress(TimeoutError):
        async with asyncio.timeout(PUBLISH_SECONDS_MAX):
            await parts.context.leadership.wait_for_leader()
            await parts.membership.publish_attributes()


async def _confirm_permissions(parts: Components, progress: StartProgress) -> None:
    """Find out when this member has the users and roles that changed while it was down.

    From then on, keep confirming that it has all logins.
    """
    while True:
        await parts.context.leadership.wait_for_leader()
        with suppress(RequestError):
            await parts.context.reader.confirmed()
            break
        await asyncio.sleep(CONFIRM_RETRY_SECONDS)
    progress.caught_up()
    await run_periodically(parts.auth.confirm_logins, CONFIRM_SECONDS, retry_on=(RequestError,))


async def _wait_for_any(*jobs: Job) -> None:
    """Return when one of the jobs ends, even with an error, and cancel the others."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()


def _is_expected(error: BaseException) -> bool:
    """Is the error's message sufficient, without a traceback?"""
    return isinstance(error, KvshimError | LogError | OSError) and not isinstance(
        error, UnexpectedLogError
    )


def _as_operator_error(error: BaseException) -> KvshimError:
    if isinstance(error, KvshimError):
        return error
    if isinstance(error, LogError | OSError):
        return StorageError(str(error))
    return StorageError(unexpected_stop(error))
