"""Each server keeps its tokens, and the store has the current one, sealed with the backup key."""

import base64
import shutil

import pytest

from kvshim.backup.layout.encryption import Keyring, new_backup_key
from kvshim.base.errors import KvshimError
from kvshim.base.kubernetes_folders import SEALED_TOKEN_KEY
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, hash_of, password_in
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.machine.services import k3s_hooks
from tests.machine.facts.made_up import CONFIG, SERVER
from tests.support.distributions import K3S_UNIT
from tests.support.messages import says, wording

RELEASED_RECORD = base64.b64decode(
    "NTViNGI0OGY1MjljIGMxCmFnZS1lbmNyeXB0aW9uLm9yZy92MQotPiBYMjU1MTkgK1phWHFhVjQ0cGhQQ3NlaVdibXFPQjZx"
    "OWVrU2prQ2lBZG56ZGVGL0p3dwpmNXV1Z2dZcEFJcXJkMWltYjhZTWtLbGFwbE1hTUNseFhCODVGcUJBNStRCi0+IGJjTF0t"
    "Z3JlYXNlIE9XZiAzIE9vM2VjXW5rIFxmfXgKRktoQWhnd1IwbW9iRzRUQ2VRVnRIRDdNNVIwT1ZOUnRyYzRzNEVRCi0tLSBa"
    "SDVVbXRTamxBRXZlSi9WVHFIQ3RnWjVuYWp6MjFpSXpDNlp4L0syc3dZCuugXI5tfJRvYqwcnAPNIJqZAPoHppLyUaoqqS5B"
    "KdRr5Cf6E6TAXAOVg3uMQH03nRfzC80yU5s="
)


def opened(cluster, key):
    return password_in(cluster.bootstrap().unsealed(Keyring([key])))


@pytest.mark.parametrize("token", ["a:b", "K10::server:a:b", f"K10{'0' * 64}::server:a:b"])
def test_password_is_what_follows_the_user(token):
    assert password_in(token) == "a:b"


def test_stored_record_opens_with_its_passphrase_in_any_later_cluster():
    bootstrap = K3sBootstrap(hash_of("first-token"), record=RELEASED_RECORD)
    keys = Keyring([new_backup_key(), "kvshim test passphrase"])
    assert bootstrap.unsealed(keys) == "K10::server:first-token"


@pytest.mark.parametrize("rest", [b"", b" ", b" zz\n", b" c1\nnoise", b" -1\n\xff"])
def test_record_of_another_writer_gives_no_token(rest):
    bootstrap = K3sBootstrap(hash_of("x"), record=hash_of("x").encode() + rest)
    assert not bootstrap.unsealed(Keyring([new_backup_key()]))


def test_server_keeps_every_token_for_root_and_seals_the_current_one(cluster):
    one = cluster.server("one")
    one.start()
    assert opened(cluster, cluster.key) == "first"

    one.rotate("second")

    assert one.history == ["first", "second"]
    assert (one.root / "etc/kvshim/k3s-tokens").stat().st_mode & 0o777 == 0o600
    assert opened(cluster, cluster.key) == "second"
    assert b"second" not in cluster.values(SEALED_TOKEN_KEY)[SEALED_TOKEN_KEY]


def test_token_stays_on_its_machine_without_a_key(cluster):
    cluster.key = ""
    one = cluster.server("one")
    one.start()
    one.set_up()
    assert not cluster.values(b"/kvshim/")


def test_token_that_the_store_does_not_have_is_not_sealed(cluster):
    one = cluster.server("one")
    one.start()
    cluster.client.delete(SEALED_TOKEN_KEY)
    one.write({f"{SERVER}/token": "mistyped"})
    with pytest.raises(KvshimError):
        k3s_hooks.keep_token(one.operator)
    assert not cluster.values(b"/kvshim/")


def test_new_server_gets_the_token_and_follows_a_rotation_at_its_next_start(cluster):
    one, two = cluster.server("one"), cluster.server("two")
    one.start()

    assert not two.set_up().lacks_token
    assert (two.dir / "token").stat().st_mode & 0o777 == 0o600
    assert two.start()
    one.rotate("second")

    assert two.start()
    assert two.accepted == "second"
    assert "first" not in two.operator.said


def test_new_server_without_a_key_asks_until_the_token_is_right(cluster):
    cluster.key = ""
    one, two = cluster.server("one"), cluster.server("two")
    one.start()
    assert two.set_up().lacks_token
    assert not (two.dir / "token").exists()
    two.operator.answers = ["mistyped", (one.dir / "token").read_text().strip()]

    two.set_up()

    assert says(two.operator.said, wording("k3s_token.wrong"))
    assert two.start()


def test_server_without_a_key_is_asked_after_a_rotation_also_if_its_settings_have_the_old(cluster):
    cluster.key = ""
    one, two = cluster.server("one"), cluster.server("two")
    one.start()
    two.write({CONFIG: "token: first"})
    two.start()
    one.rotate("second")
    two.operator.answers = ["second"]
    with pytest.raises(KvshimError) as refusal:
        two.set_up()
    assert says(refusal.value, wording("k3s_token.overridden"))

    two.write({CONFIG: ""})

    assert two.start()


def test_reinstalled_server_needs_no_token(cluster):
    cluster.key = ""
    one = cluster.server("one")
    one.start()
    one.rotate("second")
    shutil.rmtree(one.root / "var")
    one.set_up()
    assert one.start()


def test_new_key_seals_again_and_a_member_with_the_old_one_leaves_that(cluster):
    one, two, new = cluster.server("one"), cluster.server("two"), new_backup_key()
    one.start()
    two.start()
    one.key_file.write_text(f"{new}\n{cluster.key}\n")

    one.set_up()
    two.start()

    assert opened(cluster, new) == "first"
    assert not opened(cluster, cluster.key)


@pytest.mark.parametrize(
    "files",
    [
        {f"{K3S_UNIT}.env": "K3S_TOKEN='first'\n"},
        {CONFIG: "token: first\n"},
        {K3S_UNIT: "[Service]\nExecStart=k3s server -t first\n"},
    ],
)
def test_outdated_token_in_the_users_settings_is_named_and_left(cluster, files):
    one = cluster.server("one")
    one.write(files)
    one.start()
    assert not one.set_up().problems
    one.rotate("second")

    (problem,) = one.set_up().problems

    ((name, text),) = files.items()
    assert says(problem, wording("k3s_token.overridden", file=one.root / name))
    assert (one.root / name).read_text() == text


def test_hooks_do_nothing_for_a_k3s_that_has_left_kvshim(cluster):
    one = cluster.server("one")
    one.write({f"{CONFIG}.d/zz-kvshim.yaml": "", f"{SERVER}/token": "first"})
    k3s_hooks.before_start(one.operator)
    k3s_hooks.keep_token(one.operator)
    assert not (one.root / "etc/kvshim").exists()


def test_move_does_not_take_the_record_for_a_write_of_kubernetes(cluster):
    endpoint, imported = StoreEndpoint(f"http://{cluster.address}"), cluster.client.revision()
    cluster.client.put(SEALED_TOKEN_KEY)
    assert not endpoint.has_key_after(imported)
    cluster.client.put(b"/registry/pods/default/web")
    assert endpoint.has_key_after(imported)
