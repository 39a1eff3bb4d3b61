"""Starts a node: reads the settings, opens the logger, calls `kvshim.node.run`.

Runs on the main thread without an event loop. `run_node` owns everything after that.
"""

import gc
import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import assert_never

from kvshim.advice.detection import own_pod
from kvshim.advice.findings import with_procedure
from kvshim.base.errors import KvshimError, MemberRemoved, StorageError
from kvshim.base.launch import COVERED_VARIABLE
from kvshim.base.lazy import collector_paused
from kvshim.base.version import KVSHIM_VERSION
from kvshim.cli.banner import banner
from kvshim.cli.output import say
from kvshim.config.build_notify import build_notify
from kvshim.config.data_dir import build_data_dir
from kvshim.config.loading import HelpWanted, LoadedConfig, VersionWanted, load, unchecked_settings
from kvshim.config.model import Config, LogFormat, NotifyConfig, TransportKind
from kvshim.config.settings import NoticeKind, SettingWarning
from kvshim.logs import LogEvent, NodeLog
from kvshim.node.python_output import python_output_logged
from kvshim.serving.transport.grpcio_environment import prepare as prepare_grpc

_EVENTS = {
    NoticeKind.NO_EFFECT: LogEvent.FLAG_NO_EFFECT,
    NoticeKind.RENAMED: LogEvent.FLAG_RENAMED,
    NoticeKind.ADVICE: LogEvent.SETTING_ADVICE,
    NoticeKind.IGNORED_FOR_FILE: LogEvent.SETTINGS_IGNORED,
    NoticeKind.UNRECOGNIZED_VARIABLE: LogEvent.VARIABLE_UNRECOGNIZED,
    NoticeKind.UNRECOGNIZED_KEY: LogEvent.KEY_UNRECOGNIZED,
}

_SET_BY_KUBEADM = (
    "--experimental-initial-corrupt-check",
    "--experimental-watch-progress-notify-interval",
    "--feature-gates=InitialCorruptCheck",
    "--snapshot-count",
)
"""An operator cannot remove these flags, and loses nothing by them, so they are logged as info."""


def run(arguments: Sequence[str]) -> int:
    """Start a node with etcd's flags and serve until it is stopped. Returns the exit code."""
    try:
        outcome = load(arguments, os.environ)
    except KvshimError as error:
        _report_refused_settings(arguments, with_procedure(error))
        raise
    match outcome:
        case HelpWanted():
            from kvshim.cli import help as help_

            return help_.run(())
        case VersionWanted():
            from kvshim.cli import version

            return version.run(())
        case LoadedConfig(config) if COVERED_VARIABLE in os.environ:
            from kvshim.cli.become_node import become_node
            from kvshim.node.old_copy import wait_for_unmount

            wait_for_unmount(config)
            return become_node(arguments)
        case LoadedConfig(config, notices, given):
            from kvshim.base.heap import share_one_heap  # loads ctypes

            share_one_heap()  # the log starts the first threads
            log = NodeLog(config.log)
            try:
                with python_output_logged(log.logger):
                    return _start(config, log, notices, given)
            finally:
                log.finish()
        case _:
            assert_never(outcome)


def _start(
    config: Config, log: NodeLog, notices: Sequence[SettingWarning], given: Mapping[str, object]
) -> int:
    settings = {name: value for name, value in given.items() if name not in ("name", "version")}
    log.logger.info(
        LogEvent.STARTING,
        version=KVSHIM_VERSION,
        name=config.name,
        data_dir=config.data_dir.absolute(),
        pid=os.getpid(),
        **settings,
    )
    for notice in notices:
        write = log.logger.info if notice.name in _SET_BY_KUBEADM else log.logger.warn
        write(_EVENTS[notice.kind], name=notice.name, reason=notice.reason)
    if config.transport is TransportKind.GRPCIO:
        prepare_grpc(config.client_tls.cipher_suites)
    with collector_paused("kvshim.node.run"):
        from kvshim.cli.compiled import is_compiled
        from kvshim.node.run import run_node  # may load grpc, which reads the environment at import

        gc.unfreeze()
        gc.collect()  # each dataclass leaves a class behind, and the node can use that memory
    if not is_compiled():  # not a warning: it is the right build for development and tests
        log.logger.info(
            LogEvent.NOT_COMPILED,
            reason="a write takes about twice the CPU",
            advice="for production, install the Debian package, an image or a compiled wheel,"
            " or run `make install` in a clone",
        )

    try:
        if (pod := own_pod()) and pod.is_stopped:
            from kvshim.node.stopped_pod import stay_stopped

            return stay_stopped(config, log.logger)
        if pod and pod.is_copy:  # the original's members would trust it
            raise KvshimError(
                f"this pod was copied into the namespace {pod.namespace}, and would connect to the"
                " original's members: install the chart instead, and restore a backup"
                " (docs/helm.md#another-namespace)"
            )
        return run_node(config, log, lambda: print_banner(config, log))
    except KvshimError as finding:
        error = with_procedure(finding)
        if not isinstance(error, StorageError):  # that error is logged where it occurs
            as_etcd = {"etcd": LogEvent.MEMBER_REMOVED} if isinstance(error, MemberRemoved) else {}
            log.logger.error(LogEvent.START_FAILED, error=str(error), **as_etcd)
        for failure in _report_exit(config.notify, config.name, config.data_dir, error):
            log.logger.warn(LogEvent.NOTIFY_FAILED, error=failure)
        raise


def _report_refused_settings(arguments: Sequence[str], error: KvshimError) -> None:
    """Settings that worked can be refused after a reboot, as when a disk is not mounted."""
    with suppress(KvshimError):  # the settings of notifications are unusable too
        settings = unchecked_settings(arguments, os.environ)
        notify, name = build_notify(settings), settings.text("name")
        for failure in _report_exit(notify, name, build_data_dir(settings), error):
            say(f"Warning: {LogEvent.NOTIFY_FAILED}: {failure}", file=sys.stderr)


def _report_exit(
    notify: NotifyConfig | None, name: str, data_dir: Path, error: KvshimError
) -> Sequence[str]:
    if notify is None:
        return ()
    from kvshim.notifications.not_serving import LoneSender

    return LoneSender(notify, name, data_dir).report_exit(error)


def print_banner(config: Config, log: NodeLog) -> None:
    """Print the banner, unless it would be mixed into a JSON log."""
    is_terminal = os.isatty(2)  # `sys.stderr` is redirected to the log by now
    logged_here = "stderr" in config.log.outputs
    if config.log.format is LogFormat.CONSOLE or (is_terminal and not logged_here):
        log.say(*banner(config))
