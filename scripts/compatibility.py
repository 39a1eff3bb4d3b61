"""Writes docs/dev/COMPATIBILITY.md: `python -m scripts.compatibility`.

RPCs and options come from the messages' descriptors, flags from the flag tables, tests and
differences from docs/compatibility.toml. `tests/project/test_compatibility.py` fails if the page is
stale, if an RPC is not served, or if a named test does not exist.
"""

import importlib
import inspect
import pkgutil
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf.descriptor import Descriptor, ServiceDescriptor

import kvshim.serving.api
from kvshim.config.flag import Disposition
from kvshim.config.flag_tables import ETCD_FLAGS
from kvshim.pb.etcd import election_pb2, lock_pb2, rpc_pb2

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "docs" / "dev" / "COMPATIBILITY.md"
DATA = ROOT / "docs" / "compatibility.toml"

OPENED = ("WatchCreateRequest", "Compare")
"""Messages in requests whose fields count as options too."""

HEAD = """\
# Compatibility

kvshim aims to behave like etcd 3.7 for every client. This page lists the supported parts of etcd's
interface, with a test for each; `make test-all` runs those tests.
`make compatibility` generates the page, and `make test` fails if it is out of date or names a test
that does not exist.

The name, number and type of every message field are compared with etcd's own Go modules
(`conformance/test_descriptors.py`), and the tests in `tests/serving/api` also run against real etcd
(`conformance/test_api_elsewhere.py`). See also the results of
[Kubernetes' and etcd's own test suites, and of other programs that use etcd](suites.md).
"""

FLAGS_HEAD = """\
kvshim supports these etcd 3.7 flags. Their names, types and defaults are compared with the etcd
binary (`conformance/test_flags.py`). [Configuration](../configuration.md) describes each flag, and
explains why the others are ignored or refused.
"""


@dataclass(frozen=True, slots=True)
class Rpc:
    """A method of etcd's services, and the options of its request."""

    name: str
    """For example `KV.Range`."""
    path: str
    options: tuple[str, ...]


def data() -> dict[str, Any]:
    """The content of docs/compatibility.toml."""
    return tomllib.loads(DATA.read_text(encoding="utf-8"))


def rpcs() -> Iterator[Rpc]:
    """All methods, in the order of the interface."""
    for file in (rpc_pb2, lock_pb2, election_pb2):
        service: ServiceDescriptor
        for service in file.DESCRIPTOR.services_by_name.values():
            for method in service.methods:
                path = f"/{service.full_name}/{method.name}"
                yield Rpc(f"{service.name}.{method.name}", path, tuple(_options(method.input_type)))


def _options(message: Descriptor) -> Iterator[str]:
    for field in message.fields:
        inner = field.message_type
        if inner is None or inner.name not in OPENED:
            yield field.name
            continue
        if field.is_repeated:
            yield field.name
        for part in inner.fields:
            yield f"{field.name}.{part.name}"


def served() -> frozenset[str]:
    """Return the paths that the services handle. This needs no running node."""
    paths = set()
    for module in pkgutil.iter_modules(kvshim.serving.api.__path__):
        imported = importlib.import_module(f"kvshim.serving.api.{module.name}")
        for _, kind in inspect.getmembers(imported, inspect.isclass):
            if kind.__module__ == imported.__name__ and hasattr(kind, "methods"):
                paths |= {method.path for method in object.__new__(kind).methods()}
    return frozenset(paths)


def rendered() -> str:
    """The text of the whole page."""
    known = data()
    parts = [HEAD, "## RPCs and their options\n", *_rpcs(known["rpc"])]
    parts += ["## etcdctl\n", *_etcdctl(known["etcdctl"])]
    parts += ["## Flags\n", FLAGS_HEAD, *_flags(known["flags"])]
    parts += ["## Known differences\n", *_differences(known["differences"])]
    return "\n".join(parts).rstrip() + "\n"


def _rpcs(known: dict[str, Any]) -> Iterator[str]:
    yield "All RPCs are supported. An RPC's own test covers the options in its first row.\n"
    yield "| RPC | option | note | test |\n|---|---|---|---|"
    for rpc in rpcs():
        entry = known[rpc.name]
        plain = [option for option in rpc.options if option not in entry.get("options", {})]
        names = ", ".join(f"`{option}`" for option in plain)
        yield f"| `{rpc.name}` | {names} | {entry.get('note', '')} | {_test(entry['test'])} |"
        for option, test in entry.get("options", {}).items():
            yield f"| | `{option}` | | {_test(test)} |"
    yield ""


def _etcdctl(known: dict[str, Any]) -> Iterator[str]:
    yield "The tests run etcdctl 3.7 against both kvshim and etcd, and compare the output.\n"
    yield "| command | status | test |\n|---|---|---|"
    for command, entry in known.items():
        if "test" in entry:
            yield f"| `{command}` | {entry.get('note', 'works')} | {_test(entry['test'])} |"
        else:
            yield f"| `{command}` | {entry['note']} | |"
    yield ""


def _flags(known: dict[str, str]) -> Iterator[str]:
    yield "| flag | test |\n|---|---|"
    for flag in ETCD_FLAGS:
        if flag.disposition is Disposition.SUPPORTED:
            yield f"| `--{flag.name}` | {_test(known[flag.name])} |"
    yield ""


def _differences(known: list[dict[str, str]]) -> Iterator[str]:
    yield "| difference | reason |\n|---|---|"
    for difference in known:
        yield f"| {difference['what']} | {difference['why']} |"
    yield "\n[Differences from etcd](../differences.md) lists every response that differs."


def _test(node: str) -> str:
    """A link to the test's file, with the name of the test."""
    file, _, name = node.partition("::")
    return f"[{name or file}](../../{file})"


def shown_by() -> Iterator[tuple[str, str]]:
    """Each claim of the page, and the test that proves it."""
    known = data()
    for name, entry in known["rpc"].items():
        yield name, entry["test"]
        for option, test in entry.get("options", {}).items():
            yield f"{name} {option}", test
    for command, entry in known["etcdctl"].items():
        if "test" in entry:
            yield f"etcdctl {command}", entry["test"]
    for name, test in known["flags"].items():
        yield f"--{name}", test


def main() -> None:
    PAGE.write_text(rendered(), encoding="utf-8")
    print(f"wrote {PAGE.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
