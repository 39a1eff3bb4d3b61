"""A web page reaches the API only if `--cors` names its origin."""

import base64
import http.client
import json
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from kvshim.serving.gateway.routes import METHODS
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.xdist_group("origins")]

PAGE = "https://page.example"
ALLOWED = "Access-Control-Allow-Origin"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Datastore]:
    with Datastore(Kind.KVSHIM, tmp_path_factory.mktemp("origins")) as store:
        yield store


def ask(
    node: Datastore, verb: str, path: str, key: str = "k", **headers: str
) -> tuple[int, str | None, str]:
    """The status, the origin that may read the answer, and the answer."""
    body = json.dumps({"key": base64.b64encode(key.encode()).decode()}) if verb == "POST" else None
    connection = http.client.HTTPConnection(node.target, timeout=10)
    try:
        connection.request(verb, path, body, {"Content-Type": "text/plain", **headers})
        response = connection.getresponse()
        return response.status, response.headers[ALLOWED], response.read().decode()
    finally:
        connection.close()


def has_key(node: Datastore, key: str) -> bool:
    return "kvs" in json.loads(ask(node, "POST", "/v3/kv/range", key)[2])


@pytest.mark.parametrize("origin", [PAGE, "null", "", "own"])
def test_page_cannot_write_without_cors(node: Datastore, origin: str):
    origin = f"http://{node.target}" if origin == "own" else origin  # as after DNS rebinding
    status, allowed, text = ask(node, "POST", "/v3/kv/put", "by page", Origin=origin)
    assert (status, allowed) == (403, None)
    assert says(text, wording("site.origin_refused", "--cors"))
    assert not has_key(node, "by page")


def test_page_reaches_no_route_of_the_api_without_cors(node: Datastore):
    for verb in ("POST", "OPTIONS"):
        for path in (*METHODS, "/v3beta/kv/range"):
            assert ask(node, verb, path, Origin=PAGE)[:2] == (403, None), (verb, path)
    upgrade = {"Upgrade": "websocket", "Connection": "Upgrade"}
    assert ask(node, "GET", "/v3/watch", Origin=PAGE, **upgrade)[0] == 403


@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_page_is_refused_over_http_2_too(node: Datastore):
    curl = ["curl", "-s", "--noproxy", "*", "--http2-prior-knowledge", "-o", "/dev/null"]
    # No body: a refusal may overtake it and reset the stream with NO_ERROR, as RFC 9113 allows.
    # curl 7.88 takes that for a failure.
    curl += ["-w", "%{http_code}", "-X", "POST", f"http://{node.target}/v3/maintenance/status"]
    for headers, status in (([], "200"), (["-H", f"Origin: {PAGE}"], "403")):
        assert subprocess.check_output([*curl, *headers], text=True, timeout=30) == status


def test_page_cannot_read_the_other_pages_or_pass_a_preflight_for_grpc(node: Datastore):
    for path in ("/version", "/metrics", "/debug/vars", "/health"):
        assert ask(node, "GET", path, Origin=PAGE)[:2] == (200, None)
    assert ask(node, "OPTIONS", "/etcdserverpb.KV/Put", Origin=PAGE)[1] is None


def test_client_without_an_origin_is_served(node: Datastore):
    assert ask(node, "POST", "/v3/kv/put", "by curl")[0] == 200
    assert has_key(node, "by curl")


def test_cors_admits_only_the_origins_that_it_names(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, ["--cors=https://page.example:443,http://b:81"]) as node:
        for origin in (PAGE, "http://b:81"):  # browsers omit the default port
            assert ask(node, "OPTIONS", "/v3/kv/put", Origin=origin)[:2] == (200, origin)
            assert ask(node, "POST", "/v3/kv/put", Origin=origin)[:2] == (200, origin)
        for origin in ("http://page.example", "http://b", "https://page.example:4443"):
            assert ask(node, "POST", "/v3/kv/put", "other", Origin=origin)[:2] == (403, None)
        assert not has_key(node, "other")


def test_cors_star_admits_every_origin(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, ["--cors=*"]) as node:
        assert ask(node, "POST", "/v3/kv/put", Origin=PAGE)[:2] == (200, "*")
