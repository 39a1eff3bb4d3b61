"""A running `kvshim ui`, and a store with the values that could trouble it."""

import http.client
import json
import re
from contextlib import closing, contextmanager
from typing import NamedTuple
from urllib.parse import quote, urlencode

from tests.inspection.kubernetes.stored import as_json, as_protobuf
from tests.inspection.support import SECONDS_MAX, deployment, k8s, pod, secret, write_store
from tests.support.process import Server
from tests.support.program import KVSHIM

WEB = b"/registry/deployments/shop/web"
SECRET = b"/registry/secrets/shop/db"
PASSWORDS = ("first-password", "second-password")
MARKUP = '<img src=x onerror="document.title=1"><script>document.title=2</script>'
ODD_VALUES = {
    f"/odd/{MARKUP}".encode(): MARKUP.encode(),
    b"/odd/\xff\x00 %41+&#?": b"\x00\xff",
    "/odd/\u202egnp\x1b[2J".encode(): "\u202e\x1b[2J\n".encode(),
    b"/odd/empty": b"",
    b"/odd/nested": b"[" * 5000 + b"]" * 5000,
    b"/odd/not-json": b'{"a": NaN',
    b"/odd/lines": b"line\n" * 6000,
    b"-o": b"a key like an option",
    b"/registry/pods/shop/damaged": b"k8s\0\xff\xff",
    b"/registry/secrets/shop/encrypted": b"k8s:enc:aesgcm:v1:k1:" + bytes(40),
    b"/registry/configmaps/shop/markup": as_json(
        k8s("v1", "ConfigMap", "shop", MARKUP, data={MARKUP: MARKUP})
    ),
}


def namespace(name, **metadata):
    return as_protobuf(k8s("v1", "Namespace", "", name, metadata=metadata))


def write_shop(data_dir):
    """A stopped store without times. `deployments/shop/web` changes at revision 4."""
    changes = [
        (b"/registry/namespaces/shop", namespace("shop")),
        (WEB, deployment("web:1", "helm")),
        (WEB, deployment("web:2", "kubectl-set")),
        *((SECRET, secret(password)) for password in PASSWORDS),
        (b"/registry/pods/shop/gone", pod("shop", "gone", "node-1")),
        (b"/registry/pods/shop/gone", None),
        (b"/registry/leases/shop/leader", b"renewed"),
        *((key, b"earlier") for key in ODD_VALUES),
        *ODD_VALUES.items(),
        (b"/odd/" + b"long" * 10_000, b"a key that fits no URL"),
    ]
    return write_store(data_dir, changes)


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self):
        return json.loads(self.body)


class Ui(Server):
    """`kvshim ui`, and requests to it as its page makes them."""

    session = ""

    def links(self):
        """The port and the token of each link that was printed."""
        return re.findall(r"http://127\.0\.0\.1:(\d+)/#(\w+)\n", self.log.read_text())

    @property
    def port(self):
        return int(self.links()[0][0])

    @property
    def token(self):
        return self.links()[-1][1]

    @property
    def url(self):
        return f"http://127.0.0.1:{self.port}/"

    def request(self, path, token="", method="GET", **headers):
        with closing(
            http.client.HTTPConnection("127.0.0.1", self.port, timeout=SECONDS_MAX)
        ) as connection:
            connection.request(method, path, None, {"Authorization": f"Bearer {token}", **headers})
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())

    def redeem(self, token, **headers):
        return self.request("/api/session", token, "POST", **headers)

    def ask(self, name, **parameters):
        self.session = self.session or self.redeem(self.token).json["session"]
        if isinstance(parameters.get("key"), bytes):
            parameters["key"] = quote(parameters["key"])
        return self.request(f"/api/{name}?{urlencode(parameters)}", self.session)

    def get(self, name, **parameters):
        response = self.ask(name, **parameters)
        assert response.status == 200, response.body
        return response.json


@contextmanager
def running_ui(directory, *arguments, environment=None, program=(KVSHIM,)):
    """At the end it must stop with code 0, and without a traceback."""
    ui = Ui(directory / "ui.log")
    ui.spawn([*program, "ui", *map(str, arguments)], environment)
    try:
        ui.wait_started(lambda: "Ctrl-C" in ui.log.read_text(), SECONDS_MAX)
        yield ui
        ui.stop_cleanly(SECONDS_MAX)
    finally:
        ui.kill()
