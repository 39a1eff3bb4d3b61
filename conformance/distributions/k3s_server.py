"""What the stand-in for K3s does beside its API server: the supervisor, its Node and the elections.

As in K3s, the API server listens on loopback, behind the supervisor's port.
"""

import asyncio
import base64
import hashlib
import json
import math
import os
import re
import socket
import ssl
import subprocess
import sys
import time
import uuid
from argparse import Namespace
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection

from conformance.distributions.k3s_bootstrap import CERT, KEY, Store, password_on_disk, rotate_token
from tests.support.waiting import async_wait_until

PORT, API_PORT = 6443, 6444
LOST = "leaderelection lost"
ELECTIONS = {
    "kube-controller-manager": "kube_controller_manager_arg",
    "kube-scheduler": "kube_scheduler_arg",
    "k3s-cloud-controller-manager": "kube_cloud_controller_manager_arg",
}
TIMES = {"lease-duration": 15, "renew-deadline": 10, "retry-period": 2}
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
SECRET_FLAGS = ("--token", "--datastore-endpoint")
NAME = socket.gethostname()


class K3sServer:
    """It ends with its API server, and with the loss of a lease."""

    def __init__(self, given: Namespace, store: Store) -> None:
        self._given, self._store = given, store
        self._anonymous, self._admin = (ssl.create_default_context(cafile=CERT) for _ in range(2))
        self._serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=CERT)
        self._serving.verify_mode = ssl.CERT_OPTIONAL
        for context in (self._admin, self._serving):
            context.load_cert_chain(CERT, KEY)

    async def run(self, api: subprocess.Popen, version: str, ready: Callable[[], None]) -> None:
        await asyncio.start_server(self._supervise, port=PORT, ssl=self._serving)
        control = asyncio.create_task(self._control(version, ready))
        while api.poll() is None:
            if control.done():
                control.result()
            await asyncio.sleep(0.2)
        sys.exit("apiserver exited")

    async def _control(self, version: str, ready: Callable[[], None]) -> None:
        for page in ("/readyz", "/api/v1/namespaces/default"):
            await async_wait_until(partial(self._call, "GET", page), math.inf, every=0.3)
        await async_wait_until(partial(self._register, version), math.inf, every=0.3)
        ready()
        if self._given.elects:
            await asyncio.gather(*map(self._campaign, ELECTIONS))

    async def _register(self, version: str) -> bool:
        words = [part for word in self._given.words for part in _split(word)]
        pairs = zip(["", *words], words, strict=False)
        masked = ["********" if before in SECRET_FLAGS else word for before, word in pairs]
        metadata = {
            "name": NAME,
            "labels": {"node-role.kubernetes.io/control-plane": "true"},
            "annotations": {"k3s.io/node-args": json.dumps(["server", *masked])},
        }
        node = {"metadata": metadata, "status": {"nodeInfo": {"kubeletVersion": version}}}
        return bool(
            await self._call("PATCH", f"/api/v1/nodes/{NAME}/status", node)
            or await self._call("POST", "/api/v1/nodes", node)
        )

    async def _campaign(self, name: str) -> None:
        """As in client-go, a lease is free once it has been seen unchanged for its duration."""
        duration, deadline, period = _times(getattr(self._given, ELECTIONS[name]))
        holder, path = f"{NAME}_{uuid.uuid4()}", f"{LEASES}/{name}"
        seen, seen_at, renewed_at = None, 0.0, None
        while renewed_at is None or time.monotonic() < renewed_at + period + deadline:
            lease = await self._call("GET", path)
            if (spec := lease.get("spec", {})) != seen:
                seen, seen_at = spec, time.monotonic()
            has_expired = time.monotonic() > seen_at + spec.get("leaseDurationSeconds", 0)
            if has_expired or (spec.get("holderIdentity") or holder) == holder:
                now = time.strftime("%FT%T.000000Z", time.gmtime())
                own = {"holderIdentity": holder, "leaseDurationSeconds": duration, "renewTime": now}
                body = {"metadata": lease.get("metadata", {"name": name}), "spec": own}
                if await self._call(*(("PUT", path) if lease else ("POST", LEASES)), body):
                    renewed_at = time.monotonic()
            await asyncio.sleep(period)
        print(f"{LOST} for {name}", flush=True)
        os._exit(1)

    async def _call(self, method: str, path: str, body: dict | None = None) -> dict:
        """The API server's answer, or nothing if it has failed."""

        def call() -> dict:
            kind = "merge-patch+json" if method == "PATCH" else "json"
            link = HTTPSConnection("127.0.0.1", API_PORT, timeout=3, context=self._admin)
            with closing(link), suppress(OSError, HTTPException):
                headers = {"Content-Type": f"application/{kind}"}
                link.request(method, path, body and json.dumps(body), headers)
                if (answer := link.getresponse()).status < HTTPStatus.MULTIPLE_CHOICES:
                    return {"ready": True} if path == "/readyz" else json.load(answer)
            return {}

        return await asyncio.to_thread(call)

    async def _supervise(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """The first request decides who serves the connection."""
        with closing(writer), suppress(OSError, EOFError):
            head = await reader.readuntil(b"\r\n\r\n")
            if head.startswith((b"GET /ping ", b"PUT /v1-k3s/token ")):
                status = HTTPStatus.OK if b"/ping" in head else await self._rotate(head, reader)
                writer.write(b"HTTP/1.0 %d \r\nContent-Length: 0\r\n\r\n" % status)
                return
            tls = self._admin if writer.get_extra_info("peercert") else self._anonymous
            answers, requests = await asyncio.open_connection("127.0.0.1", API_PORT, ssl=tls)
            requests.write(head)
            await asyncio.gather(_copy(reader, requests), _copy(answers, writer))

    async def _rotate(self, head: bytes, reader: asyncio.StreamReader) -> HTTPStatus:
        size = int(re.search(rb"(?i)content-length: (\d+)", head)[1])
        invented = hashlib.sha256(password_on_disk().encode()).hexdigest()[:32]
        new = json.loads(await reader.readexactly(size))["newToken"] or invented
        if b"Basic %s\r" % base64.b64encode(f"server:{password_on_disk()}".encode()) not in head:
            return HTTPStatus.UNAUTHORIZED
        rotate_token(self._store, new)
        return HTTPStatus.OK


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with closing(target):
        while data := await source.read(1 << 16):
            target.write(data)
            await target.drain()


def _split(word: str) -> list[str]:
    return word.split("=", 1) if word.startswith("-") else [word]


def _times(arguments: Sequence[str]) -> list[int]:
    """In seconds. The last value wins, and a name that ends in `-` goes before all others."""
    pairs = [each.removeprefix("--").partition("=")[::2] for each in arguments]
    first = {name[:-1]: value for name, value in reversed(pairs) if name.endswith("-")}
    given = first | dict(pairs)
    return [int(given.get(f"leader-elect-{x}", f"{TIMES[x]}s").removesuffix("s")) for x in TIMES]
