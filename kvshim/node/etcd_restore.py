"""A start on a data directory with etcd's folder: converts a restore, or refuses.

Main thread, before the event loop runs. A signal ends it as it ends a command.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from kvshim.advice import etcd_steps
from kvshim.advice.detection import own_machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod
from kvshim.base.advice import Step, one_line, under
from kvshim.base.threads import start_thread
from kvshim.config.checks import check_initial_cluster
from kvshim.config.model import ClusterState, Config
from kvshim.logs import LogEvent, Logger
from kvshim.node.importing.in_place import convert, examined
from kvshim.node.importing.in_place_rules import (
    FoundData,
    check_at_start,
    preparation,
    refusal,
    sole_steps,
)
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.node.start_progress import NOTIFY_SECONDS, ask_for_time
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.recovery.offline.second_writer import refuse_beside_writer


def convert_at_start(config: Config, logger: Logger) -> None:
    """Leave imported data in the directory, or raise `KvshimError`."""
    machine, notes = own_machine(config.data_dir, NodeSetup.of(config)), list[str]()
    with _asking_for_time(), examined(config.data_dir, machine) as (directory, data):
        found = replace(data, known_joining=JoinMethod.of(config))
        check_at_start(found, config)
        check_initial_cluster(replace(config, initial_cluster_state=ClusterState.NEW))
        by_hand = [*preparation(found.here), *sole_steps(found)]
        advice = one_line(under("if the node keeps being killed before it has finished", by_hand))
        logger.info(LogEvent.CONVERTING, path=str(found.etcd.path), advice=advice)
        try:
            if found.rival:
                refuse_beside_writer(directory, notes.append)
        except RecoverError as sign:
            raise refusal(found, f"{sign.finding} to `kvshim restore`") from None
        options = ImportOptions(ImportChecks.WARN)  # etcd's recipe has no place for our flags
        report, kept = convert(directory, found, options, notes.append, is_at_start=True)
    logger.warn(
        LogEvent.CONVERTED,
        keys=report.found.keys,
        revision=report.found.revision + report.bumped,
        notes=[*notes, *report.warnings],
        advice=one_line([*_next_steps(found, config), *etcd_steps.way_back(machine, kept)]),
    )


def _next_steps(found: FoundData, config: Config) -> Iterator[Step]:
    if found.etcd.former_voters > 1:
        yield Step(
            f"the snapshot is from a cluster of {found.etcd.former_voters} voters, and each one"
            " that is restored becomes a separate cluster: keep one, stop the others, and join them"
            " with empty data directories"
        )
    if config.client_tls.uses_cluster_ca:
        yield found.here.certify_clients()


@contextmanager
def _asking_for_time() -> Iterator[None]:
    done = threading.Event()

    def ask() -> None:
        while not done.wait(NOTIFY_SECONDS):
            ask_for_time()

    thread = start_thread(ask, "converting")
    try:
        yield
    finally:
        done.set()
        thread.join()
