"""After the printed steps of a rehearsal or an import, only a certificate opens the Secrets."""

import re
import shlex
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from kvshim.cli.main import main
from kvshim.logs import LogEvent
from kvshim.machine.facts import service_settings, service_state
from tests.backup.old_clusters import backups_of, commands, start_flags
from tests.config.helpers import config_of
from tests.store.exchange.support import save_snapshot
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.process import Server
from tests.support.program import KVSHIM
from tests.support.terminal import paste

PLAIN = "http://127.0.0.1:3379"
SECRET = "/registry/secrets/shop/db"
OWN_CERTIFICATE = {
    "cert-file": "/pki/a.crt",
    "key-file": "/pki/a.key",
    "trusted-ca-file": "/pki/ca",
}
needs_etcdctl = pytest.mark.skipif(not ETCDCTL.exists(), reason="needs etcdctl")


@pytest.fixture
def snapshot(tmp_path):
    return save_snapshot(tmp_path / "snapshot.db", SECRET.encode())


@pytest.fixture
def printed_by(tmp_path, capsys):
    def run(command, *arguments):
        assert main([command, f"--data-dir={tmp_path / 'data'}", *map(str, arguments)]) == 0
        return capsys.readouterr().out

    return run


@pytest.fixture
def service(tmp_path, monkeypatch):
    """The variables of an installed service whose data directory is `data`."""
    variables = {"ETCD_DATA_DIR": str(tmp_path / "data")}
    monkeypatch.setattr(service_settings, "service_variables", variables.copy)
    monkeypatch.setattr(service_settings, "VARIABLES", tmp_path)
    monkeypatch.setattr(service_state, "has_systemd", lambda: True)
    return variables


def flags_in(printed):
    """The arguments of the command that starts the node."""
    return shlex.split(re.search(r"kvshim ((?:--|install-service).*)", printed)[1])


@contextmanager
def running(tmp_path, flags):
    node = Server(tmp_path / "node.log")
    node.spawn([KVSHIM, *flags])
    try:
        node.wait_started(lambda: LogEvent.READY in node.log.read_text(), 90)
        yield
    finally:
        node.kill()


def keys_for(*options):
    command = [ETCDCTL, *options, "--command-timeout=2s", "get", "", "--prefix", "--keys-only"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return done.stdout.split()


def assert_closed(url):
    assert not keys_for(f"--endpoints={url}", "--insecure-skip-tls-verify")
    assert not keys_for(f"--endpoints={url.replace('https', 'http')}")


@needs_etcdctl
@pytest.mark.long
@pytest.mark.parametrize("source", [pytest.param("snapshot", marks=pytest.mark.ci), "backups"])
def test_rehearsal_serves_only_the_printed_certificate(tmp_path, snapshot, printed_by, source):
    origin = snapshot if source == "snapshot" else backups_of(tmp_path)
    printed = printed_by("restore", "--rehearse", f"--from={origin}")
    _, *steps = (
        line.strip() for line in printed.splitlines() if re.match("  (kvshim|etcdctl)", line)
    )
    path = {"PATH": f"{KVSHIM.parent}:{ETCDCTL.parent}:/usr/bin:/bin"}

    with running(tmp_path, flags := start_flags(printed)):
        outputs = [paste(step, env=path).stdout for step in steps]
        assert_closed(str(config_of(flags).listen_client_urls[0]))

    assert SECRET in outputs[-1] if source == "snapshot" else outputs[-1]
    assert not says(printed, wording("rehearsal.open_to_all"))
    for folder in re.search(r"delete (.*)\.", printed.splitlines()[-1])[1].split(" and "):
        shutil.rmtree(folder)
    assert not list(tmp_path.glob("data*"))


@needs_etcdctl
@pytest.mark.long
@pytest.mark.parametrize("command", [pytest.param("import", marks=pytest.mark.ci), "restore"])
def test_imported_secrets_are_served_only_with_the_printed_settings(
    tmp_path, snapshot, printed_by, command
):
    """The steps are followed to the letter, but on a free port."""
    printed = printed_by(command, snapshot if command == "import" else f"--from={snapshot}")
    printed = printed.replace(":2379", f":{free_ports(1)[0]}")
    [issue] = commands(printed, "kvshim certs client")

    with running(tmp_path, flags_in(printed)):
        settings = paste(shlex.join(issue), cwd=tmp_path).stdout
        given = dict(re.findall(r"--etcd-(\w+)=(\S+)", settings))
        names = {"servers": "endpoints", "cafile": "cacert", "certfile": "cert", "keyfile": "key"}
        assert keys_for(*(f"--{names[name]}={text}" for name, text in given.items())) == [SECRET]
        assert_closed(given["servers"])


@pytest.mark.parametrize(
    ("key", "is_kubernetes"),
    [(SECRET, True), ("/k0s/namespaces/kube-system", True), ("/service/patroni/leader", False)],
)
def test_import_adds_client_tls_only_for_kubernetes(tmp_path, printed_by, key, is_kubernetes):
    printed = printed_by("import", save_snapshot(tmp_path / "s.db", key.encode()))
    assert config_of(flags_in(printed)).client_tls.uses_cluster_ca is is_kubernetes
    assert says(printed, wording("import.without_client_tls")) is is_kubernetes


@pytest.mark.parametrize(
    "more", [[], ["--transport=grpcio"], ["--datastore-endpoint=postgres:///a"]]
)
def test_import_names_the_flags_for_nodes_without_the_own_ca(snapshot, printed_by, more):
    printed = printed_by("import", snapshot)
    replaced, *instead = re.findall(r"--([a-z-]+)", printed.rpartition("replace")[2])
    flags = [flag for flag in flags_in(printed) if not flag.startswith(f"--{replaced}")]
    config = config_of([*flags, *(f"--{name}={OWN_CERTIFICATE[name]}" for name in instead), *more])
    assert config.client_tls.demands_client_cert
    assert all(url.tls for url in config.listen_client_urls)


@pytest.mark.parametrize(
    ("settings", "has_tls", "has_own_ca"),
    [
        ({}, True, True),
        ({"KVSHIM_CLIENT_TLS": "true"}, True, True),
        ({"ETCD_CERT_FILE": "/pki/a.crt", "ETCD_KEY_FILE": "/pki/a.key"}, True, False),
        ({"ETCD_LISTEN_CLIENT_URLS": PLAIN, "ETCD_ADVERTISE_CLIENT_URLS": PLAIN}, False, False),
        ({"KVSHIM_TRANSPORT": "grpcio"}, False, False),
    ],
)
def test_import_keeps_the_client_settings_of_the_service(
    snapshot, printed_by, service, *, settings, has_tls, has_own_ca
):
    service.update(settings)
    command, *flags = flags_in(printed := printed_by("import", snapshot))
    config = config_of(service_settings.with_service_settings(flags))
    assert command == "install-service"
    assert [url.tls for url in config.listen_client_urls] == [has_tls]
    assert config.client_tls.uses_cluster_ca is has_own_ca
    assert bool(commands(printed, "kvshim certs client")) is has_own_ca


def test_restore_keeps_the_plain_port_of_an_installed_service(snapshot, printed_by, service):
    assert "tls" not in shlex.join(flags_in(printed_by("restore", f"--from={snapshot}")))


@pytest.mark.parametrize(
    ("flags", "scheme", "is_closed"),
    [
        ([], "https", True),
        (["--client-tls"], "https", True),
        (["--tls-min-version=TLS1.3"], "https", True),
        ([f"--{name}={file}" for name, file in OWN_CERTIFICATE.items()], "https", True),
        (["--auto-tls"], "https", False),
        (["--client-tls=false"], "http", False),
        (["--transport=grpcio"], "http", False),
        (["--datastore-endpoint=postgres:///a"], "http", False),
        ([f"--listen-client-urls={PLAIN}", f"--advertise-client-urls={PLAIN}"], "http", False),
        (["--listen-peer-urls=http://127.0.0.1:3380"], "http", False),
    ],
)
def test_rehearsal_has_client_tls_unless_its_flags_differ(
    snapshot, printed_by, flags, scheme, is_closed
):
    printed = printed_by("restore", "--rehearse", f"--from={snapshot}", "--", *flags)
    config = config_of(start_flags(printed))
    [url] = config.listen_client_urls
    assert (url.tls, url.is_local, url.port != 2379) == (scheme == "https", True, True)
    assert config.client_tls.demands_client_cert is is_closed
    assert says(printed, wording("rehearsal.open_to_all")) is not is_closed
