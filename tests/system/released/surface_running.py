"""The facts of the public surface that only a running version shows.

These are exit codes, HTTP pages, and the keys of JSON. A command that a version lacks is left out.
"""

import json
import os
import re
import signal
from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from typing import Any

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.ports import free_ports
from tests.support.process import ServerError
from tests.support.waiting import wait_until
from tests.system.released.contents import Client
from tests.system.released.nodes import SECONDS_MAX, Node, Version, fetch, peer_flags
from tests.system.released.surface_tables import Facts, metrics_on

PAGES = ("/health", "/livez", "/readyz", "/version", "/metrics", "/debug/vars")
REMOVAL_SECONDS_MAX = 30.0
ALWAYS_LOGGED = ("starting kvshim", "ready to serve client requests", "stopping", "stopped")


def running_facts(version: Version, tables: Collection[str]) -> Facts:
    """`tables` are the facts from the version's tables, which tell what it has."""
    yield from _without_a_node(version, tables)
    backups = version.directory / "backups"
    backups.mkdir()
    has_backups = "command backup" in tables
    flags = [f"--backup-to={backups}"] if has_backups else []
    node = version.start("first", *flags).ready()
    if has_backups:
        yield _exit(version, "after a verified copy", "backup now", "--data-dir=first")
    yield from _pages(node)
    yield from _status(version, node, tables, "of a healthy node")
    yield from _two_members(version, node, tables)
    node.send_signal(signal.SIGTERM)
    yield f"exit of a node after SIGTERM: {node.wait_exit(SECONDS_MAX)}"
    for line in node.log.read_text().splitlines():
        if line.startswith("{") and (event := json.loads(line))["msg"] in ALWAYS_LOGGED:
            yield from (f"log {json.dumps(event['msg'])} has field {field}" for field in event)
    yield from _over_quota(version, tables)


def _over_quota(version: Version, tables: Collection[str]) -> Facts:
    """An empty store already exceeds this quota, so the alarm cannot clear by itself."""
    node = version.start("full", "--quota-backend-bytes=4096").ready()
    with closing(Client(node)) as client:
        with suppress(grpc.RpcError):
            client.put(b"key", bytes(8192))
        wait_until(lambda: client.alarm(pb.AlarmRequest.GET).alarms, SECONDS_MAX)
    yield from _status(version, node, tables, "under the alarm NOSPACE")
    yield f"route GET /health answers {fetch(node.client_port, '/health')[0]} under an alarm"


def _interrupted(version: Version) -> str:
    """Ctrl-C, once the command has opened the pipe from which it would read its token."""
    pipe = version.directory / "token"
    os.mkfifo(pipe)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    joiner = version.start("joiner", "join", address, "--no-start", f"--token-file={pipe}")
    writer = wait_until(
        lambda: os.open(pipe, os.O_WRONLY | os.O_NONBLOCK), SECONDS_MAX, ignoring=OSError
    )
    with open(writer, "wb"):
        joiner.send_signal(signal.SIGINT)
    return f"exit of join --no-start when interrupted: {joiner.wait_exit(SECONDS_MAX)}"


def _exit(version: Version, case: str, command: str, *arguments: str) -> str:
    done = version.run(*command.split(), *arguments)
    return f"exit of {command or 'a node'} {case}: {done.returncode}"


def _without_a_node(version: Version, tables: Collection[str]) -> Facts:
    done = version.run("--version")
    yield f"exit of --version: {done.returncode}"
    yield from (
        f"command version prints {name}:" for name in re.findall(r"(?m)^(.+?):", done.stdout)
    )
    yield _exit(version, "with an unknown flag", "", "--no-such-flag")
    contradiction = ("--heartbeat-interval=1000", "--election-timeout=1000")
    yield _exit(version, "with contradicting flags", "", *contradiction)
    yield _exit(version, "with an unknown option", "status", "--no-such-option")
    yield _exit(version, "without a node", "status", "--data-dir=nowhere")
    yield _interrupted(version)
    if "command backup verify" in tables:
        yield _exit(version, "without backups", "backup verify", str(version.directory / "none"))
    if "command with-server" in tables:
        yield _exit(
            version, "whose command exits with 7", "with-server", "--", "sh", "-c", "exit 7"
        )


def _pages(node: Node) -> Facts:
    for kind, port in (("client", node.client_port), ("metrics", node.metrics_port)):
        checks = [
            f"{page}/{name}"
            for page in ("/livez", "/readyz")
            for name in re.findall(r"\[\+\](\w+)", fetch(port, f"{page}?verbose")[1])
        ]
        for path in (*PAGES, *checks):
            status, body = fetch(port, path)
            if status != 404:
                yield f"route GET {path} answers {status} on the {kind} port"
            if body.startswith("{"):
                yield from _json(path, json.loads(body))
    # Metrics with labels appear with their first sample, which may depend on timing.
    for name, _, labels in metrics_on(fetch(node.metrics_port, "/metrics")[1]):
        if not labels:
            yield f"metric {name} is served"
    for prefix in ("/v3", "/v3beta"):
        fetch(node.client_port, f"{prefix}/kv/put", '{"key": "YQ==", "value": "Yg=="}')
        status, body = fetch(node.client_port, f"{prefix}/kv/range", '{"key": "YQ=="}')
        yield f"route POST {prefix}/kv/range answers {status}"
        yield from _json(f"{prefix}/kv/range", json.loads(body))


def _status(version: Version, node: Node, tables: Collection[str], case: str) -> Facts:
    sources = {"status": f"--data-dir={node.name}"}
    if "option status --endpoints takes a value" in tables:
        sources["status --endpoints"] = f"--endpoints={node.target}"
    for name, option in sources.items():
        done = version.run("status", "--output=json", option)
        yield f"exit of {name} {case}: {done.returncode}"
        yield from _json(name, json.loads(done.stdout))


def _two_members(version: Version, first: Node, tables: Collection[str]) -> Facts:
    """A second node joins, and is removed. Then a learner is added that never starts."""
    first_port, second_port, absent_port = free_ports(3)
    second = version.join("second", first, first_port, second_port)
    certs = version.run("certs", "--data-dir=first", "--output=json")
    if certs.returncode == 0:  # that of 0.1.0 fails with today's `cryptography`
        yield from _json("certs", json.loads(certs.stdout))
    yield _exit(version, "with an unknown name", "remove-node", "--data-dir=first", "nobody")
    yield _exit(version, "with a member's name", "remove-node", "--data-dir=first", "second")
    # A removed member of 0.1.0 keeps running, which is no exit code.
    with suppress(ServerError):
        yield f"exit of a node that is removed: {second.wait_exit(REMOVAL_SECONDS_MAX)}"
        again = version.start("second", *peer_flags(f"https://127.0.0.1:{second_port}"))
        yield f"exit of a node that was removed earlier: {again.wait_exit(REMOVAL_SECONDS_MAX)}"
    if "option status --check takes no value" in tables:
        add = pb.MemberAddRequest(peerURLs=[f"https://127.0.0.1:{absent_port}"], isLearner=True)
        with closing(Client(first)) as client:
            client.call("etcdserverpb.Cluster/MemberAdd", add, pb.MemberAddResponse)
        yield _exit(version, "with a member missing", "status --check", "--data-dir=first")


def _json(source: str, value: Any) -> Facts:
    """Each path in a JSON value, with its type. A null or an empty list says nothing."""
    for path, found in _leaves("", value):
        kind = {bool: "boolean", str: "string"}.get(type(found), "number")
        yield f"json {source} {path}"
        if found not in (None, [], {}):
            yield f"json {source} {path} is a {kind}"


def _leaves(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for key, item in value.items():
            name = "ID" if re.fullmatch(r"[0-9a-f]{12,16}", key) else key
            yield f"{path}.{name}", None
            yield from _leaves(f"{path}.{name}", item)
    elif isinstance(value, list):
        for item in value:
            yield from _leaves(f"{path}[]", item)
    else:
        yield path, value
