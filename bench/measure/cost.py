"""Measures the cost of single requests.

For a put: CPU at low concurrency, CPU when uncompiled, and disk writes. For a keys-only list and a
lease's renewal: CPU.
"""

import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench import load
from bench.footprint.stores import running
from bench.load import cpu_us, together_per_second
from bench.scale import Scale
from bench.trial import SHORT_ROUNDS, Contender, Measurement, Outcome, SideBySide, Trial
from tests.support.volume import volume


def disk(trial: Trial) -> Outcome:
    """Measure the bytes that reach the disk, with 64 requests in flight and then with one."""
    puts = ("create", "update")
    loads = {
        "disk_kib_per_put": (2 * trial.scale.objects, 64),
        "lone_disk_kib": (trial.scale.lone_objects, 1),
    }
    figures = {}
    with (
        volume(trial.directory / "disk") as device,
        replace(trial, directory=device.path).server() as server,
    ):
        for figure, (objects, workers) in loads.items():
            before = device.written_bytes(server.pid)
            phases = trial.load(server, objects, *puts, workers=workers, prefix=f"/{workers}/")
            time.sleep(trial.scale.quiet_seconds)
            written_kib = (device.written_bytes(server.pid) - before) / 1024
            figures[figure] = written_kib / sum(phases[name]["operations"] for name in puts)
    return Outcome(figures, {"note": f"Disk writes were counted {device.method}."})


def few(trial: Trial) -> Outcome:
    """Measure 8 clients, then a single client, each with one request in flight."""
    puts = ("create", "update")
    with trial.server() as server:
        eight = trial.load(server, trial.scale.objects, *puts, workers=8, prefix="/eight/")
        time.sleep(trial.scale.quiet_seconds)  # or the next load would pay for this checkpoint
        lone = trial.load(server, trial.scale.lone_objects, *puts, workers=1, prefix="/lone/")
    figures = {
        "few_put_cpu_us": cpu_us(eight, *puts),
        "lone_put_cpu_us": cpu_us(lone, *puts),
    }
    return Outcome(figures, {"eight": eight, "lone": lone})


def pure(trial: Trial) -> Outcome:
    """Run `load`'s puts on the uncompiled build (`pip install .`), with and without TLS."""
    puts = ("create", "update")
    with trial.pure_server() as server:
        plain = trial.load(server, trial.scale.objects, *puts)
    with trial.pure_server(secure=True) as server:
        secure = trial.load(server, trial.scale.objects, *puts)
    figures = {
        "pure_put_cpu_us": cpu_us(plain, *puts),
        "pure_tls_put_cpu_us": cpu_us(secure, *puts),
        "pure_tls_writes_per_second": together_per_second(secure, *puts),
    }
    return Outcome(figures, {"plain": plain, "secure": secure})


def cpu(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Measure keys-only lists and renewals of a lease, on one server after the other."""
    return [_cpu(scale, contender, directory / contender.name) for contender in contenders]


def _cpu(scale: Scale, contender: Contender, home: Path) -> Outcome:
    flags = {
        "n": scale.listed_keys,
        "value-bytes": scale.value_bytes,
        "list-repeats": scale.key_lists,
        "renewals": scale.renewals,
    }
    with running(contender, 1, home) as store:
        (server,) = store.members
        load.run(["fill"], flags, server.client_url, server.pid, store.tls)
        time.sleep(scale.quiet_seconds)  # or the lists would pay for the checkpoint
        phases = load.run(["keys", "renew"], flags, server.client_url, server.pid, store.tls)
    figures = {
        "cpu_keys_only_ms": cpu_us(phases, "keys") / 1000,
        "cpu_renewal_us": cpu_us(phases, "renew"),
    }
    return Outcome(figures, {"phases": phases})


CPU = Measurement("cpu", "keys-only lists and renewals of a lease", SideBySide(cpu))
DISK = Measurement("disk", "bytes written per put", disk, rounds=1)
FEW = Measurement("few", "puts with 8 and with 1 in flight", few)
PURE = Measurement("pure", "puts on kvshim as it is without a compiler", pure, rounds=SHORT_ROUNDS)
