"""Nodes with a low limit of open files."""

import urllib.request
from pathlib import Path

import grpc

from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient


class Limited(Datastore):
    """A server with a low soft limit of open files, and a higher hard one."""

    limit = ""

    def command(self) -> list[str]:
        return ["prlimit", f"--nofile={self.limit}", *Datastore.command(self)]


def limited(directory: Path, limit: str) -> Limited:
    store = Limited(Kind.KVSHIM, directory)
    store.limit = limit
    store.start()
    return store


def page(store: Datastore, path: str) -> str:
    url = f"http://127.0.0.1:{store.metrics_port}{path}"
    with urllib.request.urlopen(url, timeout=10) as answer:
        return answer.read().decode()


def takes_a_put(store: Datastore) -> bool:
    client = EtcdClient(store.target)
    try:
        client.put(b"key", b"value")
    except grpc.RpcError:
        return False
    finally:
        client.close()
    return True
