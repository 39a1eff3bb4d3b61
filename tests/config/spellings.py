"""Settings in unusual spellings that etcd reads, each with the flags that mean the same.

`conformance/test_spellings.py` tries each pair on the real etcd.
"""

import json
from pathlib import Path

ASIDE = {
    "data-dir": "data",
    "listen-peer-urls": "http://127.0.0.1:0",
    "listen-client-urls": "http://127.0.0.1:0",
    "advertise-client-urls": "http://127.0.0.1:0",
}
"""Settings of every case, which avoid ports in use."""

_ROTATES = "--enable-log-rotation --log-outputs=stderr,etcd.log --log-rotation-config-json="
_REVISIONS = "--auto-compaction-mode=revision --auto-compaction-retention="

SPELLINGS = {
    # Helm and Go's YAML writers print large numbers as floats.
    "quota-backend-bytes: 8.589934592e+09": "--quota-backend-bytes=8589934592",
    "quota-backend-bytes: 1e9": "--quota-backend-bytes=1000000000",
    "quota-backend-bytes: -1.0": "--quota-backend-bytes=-1",
    "quota-backend-bytes: 1__000_000_": "--quota-backend-bytes=1000000",
    'quota-backend-bytes: !!float "1e9"': "--quota-backend-bytes=1000000000",
    "snapshot-count: 1e+06": "--snapshot-count=1000000",
    "snapshot-count: .5e3": "--snapshot-count=500",
    "snapshot-count: 100.": "--snapshot-count=100",
    "snapshot-count: 09": "--snapshot-count=9",
    "snapshot-count: 010": "--snapshot-count=8",
    "corrupt-check-time: 7.2e+12": "--corrupt-check-time=2h",
    "pre-vote: N": "--pre-vote=false",
    "pre-vote: y": "--pre-vote=true",
    'pre-vote: !!bool "no"': "--pre-vote=false",
    "force-new-cluster: n": "",
    "Snapshot-Count: 77": "--snapshot-count=77",
    "Socket-Options: {Reuse-Port: true}": "--socket-reuse-port",
    "snapshot-count: 77\nSNAPSHOT-COUNT: 78": "--snapshot-count=77",
    "snapshot-count: 77\nsnapshot-count: 7.7e1": "--snapshot-count=77",
    "pre-vote: no\npre-vote: false": "--pre-vote=false",
    "name: a\nname: 'a'": "--name=a",
    "snapshot-count:\t77\t# after tabs": "--snapshot-count=77",
    "snapshot-count: 77\n---\n# nothing": "--snapshot-count=77",
    "{json}": "--snapshot-count=1000000",
    "snapshot-count: null": "",
    'initial-cluster-state: ""': "",
    'v2-deprecation: ""': "",
    'discovery-fallback: ""': "",
    "log-outputs: []": "",
    # etcd 3.7 no longer reads these.
    "proxy: false": "",
    'proxy: ""': "",
    "proxy-failure-wait: 5s": "",
    "enable-v2: true": "",
    "ETCD_ENABLE_V2=true": "",
    "ETCD_ENABLE_V2=yes": "",
    "--auto-compaction-retention=+5": "--auto-compaction-retention=5h",
    f"{_REVISIONS}+7": f"{_REVISIONS}7",
    f"{_REVISIONS}0s": f"{_REVISIONS}0",
    _ROTATES + '{"maxsize":null,"compress":null}': _ROTATES + '{"maxsize":0}',
    "--name=x --initial-cluster=default=http://localhost:2380": (
        "--name=x --initial-cluster=x=http://localhost:2380"
    ),
}

EQUAL_ADDRESSES = [
    ("http://[::1]:1", "http://[0:0:0:0:0:0:0:1]:1"),
    ("http://[fd00::a]:1", "http://[FD00:0000::000A]:1"),
    ("http://127.0.0.1:1", "http://[::ffff:127.0.0.1]:1"),
    ("http://127.0.0.1:1", "HTTP://127.0.0.1:1"),
]
"""An advertised peer URL, and how `--initial-cluster` may name it."""


def command_line(spelling: str, directory: Path) -> tuple[list[str], dict[str, str]]:
    """The arguments and variables for a spelling; a config file is written into `directory`."""
    flags = [f"--{name}={value}" for name, value in ASIDE.items()]
    if spelling.startswith("ETCD_"):
        name, _, value = spelling.partition("=")
        return flags, {name: value}
    if not spelling or spelling.startswith("--"):
        return [*flags, *spelling.split()], {}
    if spelling == "{json}":
        text = json.dumps({**ASIDE, "snapshot-count": 1e6}, indent="\t")
    else:
        text = "".join(f"{name}: {value}\n" for name, value in ASIDE.items()) + spelling
    (file := directory / "etcd.yml").write_text(text + "\n")
    return [f"--config-file={file}"], {}


def naming(advertised: str, named: str) -> str:
    """The flags of a sole member that spells its peer URL in two ways."""
    return f"--initial-advertise-peer-urls={advertised} --initial-cluster=default={named}"
