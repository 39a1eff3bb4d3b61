"""What the stored Nodes tell of K3s's servers.

It reads a few fields by their numbers, because loading protobuf would slow `kvshim status`.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from kvshim.machine.kubernetes.foreign_settings import flags_in
from kvshim.machine.kubernetes.k3s.equal_settings import Values, values_in

FOLDER: Final = "minions"
"""That of the Nodes' keys, below the prefix."""

_MAGIC: Final = b"k8s\0"
_ROLE: Final = b"node-role.kubernetes.io/control-plane"
"""A kubelet may annotate its Node, but cannot give it this label."""
_NAME: Final = "[a-z0-9][a-z0-9.-]{0,252}"
_VERSION: Final = r"v[0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3}\+k3s[0-9]{1,3}"


@dataclass(frozen=True, slots=True)
class K3sServer:
    name: str
    version: str
    """Empty if it is not that of a release."""
    values: Values
    has_agent_token: bool
    is_lost: bool
    """Its kubelet has stopped reporting. Wrong settings alone make a Node only unready."""


def servers_in(nodes: Iterable[bytes]) -> list[K3sServer]:
    """The servers among these Nodes. What cannot be read is left out."""
    servers = []
    for node in nodes:
        with suppress(ValueError, LookupError, RecursionError):
            if node.startswith(_MAGIC) and _ROLE in node and (server := _server(node)):
                servers.append(server)
    return servers


def versions_of(servers: Iterable[K3sServer]) -> list[str]:
    """The newest first."""
    versions = {each.version for each in servers if each.version}
    return sorted(versions, key=lambda x: [*map(int, re.findall("[0-9]+", x))], reverse=True)


def _server(value: bytes) -> K3sServer | None:
    node = _fields(_fields(value.removeprefix(_MAGIC))[2][0])
    metadata, status = _fields(node[1][0]), _fields(b"".join(node[3]))
    name, labels, annotations = metadata[1][0].decode(), _pairs(metadata[11]), _pairs(metadata[12])
    words = json.loads(annotations[b"k3s.io/node-args"])
    if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
        return None
    if _ROLE not in labels or "server" not in words or not re.fullmatch(_NAME, name):
        return None
    version = b"".join(_fields(b"".join(status[7]))[7]).decode()  # nodeInfo.kubeletVersion
    return K3sServer(
        name,
        version if re.fullmatch(_VERSION, version) else "",
        values_in(flags_in(words)),
        has_agent_token=b"K3S_AGENT_TOKEN" in annotations.get(b"k3s.io/node-env", b"")
        or any(word.startswith("--agent-token") for word in words),
        is_lost=_pairs(status[4]).get(b"Ready") == b"Unknown",  # of the conditions
    )


def _pairs(messages: Iterable[bytes]) -> dict[bytes, bytes]:
    """The second field of each, by its first."""
    return {b"".join(each[1]): b"".join(each[2]) for each in map(_fields, messages)}


def _fields(message: bytes) -> defaultdict[int, list[bytes]]:
    """Its strings and messages, by number. Kubernetes' only other wire type is the varint."""
    fields: defaultdict[int, list[bytes]] = defaultdict(list)
    at = 0
    while at < len(message):
        tag, at = _varint(message, at)
        size, at = _varint(message, at)
        if tag & 7 == 2:
            fields[tag >> 3].append(message[at : at + size])
            at += size
    if at > len(message):
        raise ValueError("truncated message")
    return fields


def _varint(data: bytes, start: int) -> tuple[int, int]:
    number = 0
    for index, byte in enumerate(data[start : start + 10]):
        number |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return number, start + index + 1
    raise ValueError("truncated number")
