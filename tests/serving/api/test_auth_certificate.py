"""`--client-cert-auth`: a caller with a certificate and no token is the user of its common name."""

import http.client
import json
import ssl
from contextlib import closing

import pytest

from kvshim.pb.etcd import auth_pb2
from tests.serving.api.errors import refused
from tests.serving.api.tls import TlsClient, TlsDatastore
from tests.serving.api.users import (
    INVALID_TOKEN,
    PERMISSION_DENIED,
    READWRITE,
    USER_NOT_FOUND,
    add_root,
    auth,
    grant,
    login,
)
from tests.support.authority import Authority
from tests.support.grpc_client import EtcdClient
from tests.support.ports import free_ports


@pytest.fixture(scope="module")
def store(kind, tmp_path_factory):
    """The users root, ann (no password, key a) and bob (password, key b), with authentication
    on.
    """
    directory = tmp_path_factory.mktemp("tls")
    authority = Authority(directory)
    (secure,) = free_ports(1)
    store = TlsDatastore(kind, directory / "server", authority=authority, secure_port=secure)
    with store, closing(EtcdClient(store.target)) as client:
        add_root(client)
        options = auth_pb2.UserAddOptions(no_password=True)
        auth(client, "UserAdd", name="ann", options=options)
        auth(client, "UserAdd", name="bob", password="bob")
        for name, key in (("ann", b"a"), ("bob", b"b")):
            auth(client, "RoleAdd", name=name)
            grant(client, name, READWRITE, key)
            auth(client, "UserGrantRole", user=name, role=name)
        auth(client, "Enable")
        yield store


@pytest.fixture
def client(store):
    """Create clients with a certificate of this name, closed at the end."""
    made = []

    def make(name, *metadata):
        made.append(TlsClient(store, name, *metadata))
        return made[-1]

    yield make
    for one in made:
        one.close()


def test_certificate_names_the_user(client):
    ann = client("ann")
    ann.put(b"a", b"1")
    assert ann.range(b"a").count == 1
    lease = ann.grant(60).ID
    assert ann.keep_alive(lease)[0].TTL > 0
    with refused(PERMISSION_DENIED):
        ann.put(b"b", b"1")
    with ann.watch_stream() as stream:
        assert not stream.create(b"a").canceled
        assert "permission denied" in stream.create(b"b").cancel_reason
    client("root").put(b"anything", b"1")


def test_certificate_user_survives_permission_changes(client):
    """Its revision is the present one, while a signed token has that of its login."""
    ann, root = client("ann"), client("root")
    grant(root, "ann", READWRITE, b"a2")
    ann.put(b"a2", b"1")


def test_token_takes_precedence_over_certificate(client):
    token = login(client("ann"), "bob", "bob")
    both = client("ann", ("token", token))
    both.put(b"b", b"1")
    with refused(PERMISSION_DENIED):
        both.put(b"a", b"1")
    with refused(INVALID_TOKEN):
        client("ann", ("token", "x")).put(b"a", b"1")


def test_certificate_of_unknown_user_is_refused(client):
    with refused(PERMISSION_DENIED):
        client("stranger").put(b"a", b"1")
    with refused(USER_NOT_FOUND):
        client("stranger").hash_kv()
    assert client("stranger").status().version


@pytest.mark.usefixtures("_http")
@pytest.mark.parametrize("version", ["v3", "v3beta"])
def test_certificate_names_no_user_over_http(store, version):
    context = ssl.create_default_context(cafile=str(store.authority.ca_file))
    issued = store.authority.issue("root")
    context.load_cert_chain(issued.cert_file, issued.key_file)
    connection = http.client.HTTPSConnection(store.secure_target, context=context, timeout=20)
    headers = {"Accept": "*/*", "Content-Type": "application/json"}
    connection.request("POST", f"/{version}/kv/range", '{"key":"YQ=="}', headers)
    response = connection.getresponse()
    assert (response.status, response.getheader("Content-Type")) == (
        400,
        "text/plain; charset=utf-8",
    )
    assert response.read() == (
        b"CommonName of client sending a request against gateway will be ignored and not used as"
        b" expected\n"
    )
    connection.request("GET", "/version", headers=headers)
    assert json.load(connection.getresponse())["etcdserver"]
    connection.close()
