"""Kubernetes' built-in types, as `scripts/kubernetes_types.py` wrote them to `types.json`.

The names, numbers and types in that file come from Kubernetes' Go modules (Copyright The
Kubernetes Authors, Apache License 2.0). Its sections:

    resources   "deployments": [group, kind, namespaced, short names]
    packages    "apps/v1": "apps.v1", the package that has the messages of an apiVersion
    messages    "apps.v1.Deployment": [[number, name in JSON, type], ...]

A type is a scalar, a message, or one of `protobuf`'s special forms, after an optional `list:` or
`map:`. A field without a name is inlined. A fourth element marks a scalar whose zero JSON omits.
"""

import json
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any


@dataclass(frozen=True, slots=True)
class Resource:
    plural: str
    group: str
    kind: str
    namespaced: bool
    short_names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Table:
    kubernetes: str
    """The version that the types are from, such as `1.38.0`."""
    resources: dict[str, Resource]
    packages: dict[str, str]
    messages: dict[str, list[list[Any]]]


@cache
def table() -> Table:
    found = json.loads(Path(__file__).with_name("types.json").read_bytes())
    resources = {
        plural: Resource(plural, group, kind, namespaced, tuple(short_names))
        for plural, (group, kind, namespaced, short_names) in found["resources"].items()
    }
    return Table(found["about"]["kubernetes"], resources, found["packages"], found["messages"])
