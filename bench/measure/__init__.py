"""The measurements of `python -m bench`: one file per subject. Each starts its own servers."""

from bench.measure import (
    cost,
    far_back,
    front_ends,
    idle,
    inspection,
    kubernetes,
    lag,
    large,
    log_size,
    long_load,
    small,
    starts,
    three,
)
from bench.trial import Measurement

MEASUREMENTS: tuple[Measurement, ...] = (
    small.LOAD,
    cost.FEW,
    cost.PURE,
    small.TLS,
    small.GET,
    three.THREE,
    small.WATCH,
    small.LATE,
    large.LARGE,
    far_back.OLD,
    lag.LAG,
    starts.START,
    idle.IDLE,
    three.CALM,
    cost.DISK,
    kubernetes.KUBE3,
    kubernetes.KUBE1,
    inspection.INSPECT,
    inspection.TENFOLD,
    long_load.HOUR,
    front_ends.FRONT,
    log_size.LOG,
)
