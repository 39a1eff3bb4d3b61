"""Stand-ins for the programs k3s and k0s, on the machines of `boot.sh`.

Each chooses its store by the distribution's rules, and runs the real kube-apiserver on the real
kine or etcd. They share no code with kvshim.machine.
"""

import argparse
import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import yaml

from conformance.distributions.k3s_bootstrap import CERT, K3S, KEY, TOKEN, Store, bootstrap
from conformance.distributions.k3s_server import API_PORT, ELECTIONS, PORT, K3sServer
from conformance.distributions.service_managers import K3S_STARTS, as_user
from tests.support.distributions import k0s_files

K0S = Path("/var/lib/k0s")
K3S_VERSION = os.getenv("STAND_IN_VERSION") or "v1.37.0+k3s1"
SNAP = Path("/var/snap/microk8s/current")
NAME = socket.gethostname()
ADDRESS = NAME.replace("node-", "192.0.2.")
PEER = f"https://{ADDRESS}:2380"
LOCAL = "https://127.0.0.1:2379"
K3S_LISTS = ("tls-san", "disable", *(name.replace("_", "-") for name in ELECTIONS.values()))
K3S_TEXTS = (
    *("server", "cluster-reset-restore-path", "cluster-cidr", "cluster-dns", "cluster-domain"),
    *("flannel-backend", "secrets-encryption-provider"),
)
K3S_SWITCHES = (
    *("cluster-init", "cluster-reset", "etcd-s3", "secrets-encryption"),
    *(f"disable-{name}" for name in ("apiserver", "scheduler", "controller-manager")),
)
KUBECONFIG = {
    "clusters": [
        {
            "name": "lab",
            "cluster": {"server": "https://127.0.0.1:6443", "certificate-authority": CERT},
        }
    ],
    "users": [{"name": "lab", "user": {"client-certificate": CERT, "client-key": KEY}}],
    "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}],
    "current-context": "lab",
}


def run(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def bash(script: str) -> None:
    run("bash", "-ec", script)


def become(*command: str) -> None:
    os.execvp(command[0], command)


def kubectl(config: Path, arguments: Sequence[str]) -> None:
    become("kubectl", f"--kubeconfig={config}", *arguments)


def start_part(user: str, *command: str) -> subprocess.Popen:
    """A part of the distribution's process, which ends with it."""
    setpriv, *others = as_user(user, "0")
    return subprocess.Popen([setpriv, "--pdeathsig=KILL", *others, *command])


def api_server(flags: Sequence[str], user: str = "root") -> None:
    become(*as_user(user, "0"), *api_server_command(flags))


def api_server_command(flags: Sequence[str]) -> tuple[str, ...]:
    os.environ["GOGC"] = "600"  # starts with less CPU
    return (
        *("kube-apiserver", *flags, f"--advertise-address={ADDRESS}"),
        *(f"--client-ca-file={CERT}", f"--tls-cert-file={CERT}", f"--tls-private-key-file={KEY}"),
        *(f"--service-account-key-file={KEY}", f"--service-account-signing-key-file={KEY}"),
        *("--service-account-issuer=https://lab", "--service-cluster-ip-range=10.96.0.0/16"),
    )


def etcd_flags(url: str, *files: str | None) -> list[str]:
    named = zip(("servers", "cafile", "certfile", "keyfile"), (url, *files), strict=False)
    return [f"--etcd-{name}={value}" for name, value in named if value]


def start_kine(database: str | Path, listen: Path, user: str = "root") -> list[str]:
    if isinstance(database, Path):
        database.parent.mkdir(mode=0o700, exist_ok=True)
        database = f"sqlite://{database}?_journal=WAL&_busy_timeout=30000&_txlock=immediate"
    listen.unlink(missing_ok=True)
    flags = [f"--endpoint={database}", f"--listen-address=unix://{listen}"]
    start_part(user, "kine", *flags, "--metrics-bind-address=0")
    while not listen.exists():
        time.sleep(0.05)
    return etcd_flags(f"unix://{listen}")


def member_flags(data: Path, members: str = f"{NAME}={PEER}") -> list[str]:
    peers = [f"--initial-cluster={members}", f"--initial-advertise-peer-urls={PEER}"]
    return [f"--name={NAME}", f"--data-dir={data}", *peers]


def start_etcd(
    data: Path, user: str = "root", server: str = "", others: Sequence[str] = (), url: str = LOCAL
) -> list[str]:
    """`server` is the URL of an API server whose etcd a new member joins."""
    flags = member_flags(data)
    if server and not (data / "member").exists():
        add = f"etcdctl --cacert {CERT} --cert {CERT} --key {KEY} member add {NAME}"
        script = f"until {add} --peer-urls {PEER}; do sleep 1; done"
        added = run("ssh", server.removeprefix("https://").partition(":")[0], script)
        members = added.partition('ETCD_INITIAL_CLUSTER="')[2].partition('"')[0]
        flags = [*member_flags(data, members), "--initial-cluster-state=existing"]
    data.mkdir(mode=0o700, parents=True, exist_ok=True)
    run("chown", "-R", user, data)
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", *others]
    for flag in (f"trusted-ca-file={CERT}", f"cert-file={CERT}", f"key-file={KEY}"):
        flags += [f"--{flag}", f"--peer-{flag}"]
    start_part(user, "etcd", *flags, f"--listen-peer-urls={PEER}")
    return etcd_flags(url, CERT, CERT, KEY)


def k3s_settings(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    datastore = (f"datastore-{name}" for name in ("endpoint", "cafile", "certfile", "keyfile"))
    for name in (*datastore, "token", "token-file"):
        parser.add_argument(f"--{name}", default=os.getenv(f"K3S_{name.upper().replace('-', '_')}"))
    for name in K3S_TEXTS:
        parser.add_argument(f"--{name}")
    for name in K3S_LISTS:
        parser.add_argument(f"--{name}", action="append", default=[])
    for name in K3S_SWITCHES:
        parser.add_argument(f"--{name}", nargs="?", const=True, type=yaml.safe_load)
    parser.add_argument("--etcd-arg", action="append", default=[], type="--{}".format)
    parser.add_argument("--service-cidr", default="")
    words = [*k3s_file_flags(), *arguments]
    return parser.parse_args(words, argparse.Namespace(words=words))


def k3s_file_flags() -> list[str]:
    """A later file replaces a value, unless its key ends in `+`."""
    folder, written = Path("/etc/rancher/k3s"), {}
    for path in [*folder.glob("config.yaml"), *sorted(folder.glob("config.yaml.d/*.yaml"))]:
        for key, value in (yaml.safe_load(path.read_text()) or {}).items():
            earlier = written.get(key[:-1], []) if key.endswith("+") else []
            written[key.rstrip("+")] = earlier + (value if isinstance(value, list) else [value])
    return [f"--{key}={value}" for key, values in written.items() for value in values]


def k3s_rotate_token(arguments: Sequence[str]) -> None:
    """Only a flag gives the new token. Without it, the server invents one."""
    parser = argparse.ArgumentParser()
    parser.add_argument("verb", choices=["rotate"])
    parser.add_argument("--token", "-t", default=os.getenv("K3S_TOKEN"))
    parser.add_argument("--new-token", default="")
    given = parser.parse_args(arguments)
    password = (given.token or TOKEN.read_text()).strip().rpartition(":")[2]
    login = ["--cacert", K3S / "tls/server-ca.crt", "--user", f"server:{password}"]
    body = json.dumps({"newToken": given.new_token})
    run("curl", "-fsS", *login, "-X", "PUT", "-d", body, f"https://127.0.0.1:{PORT}/v1-k3s/token")


def k3s(command: str, *arguments: str) -> None:
    if command == "kubectl":
        kubectl(K3S / "cred/admin.kubeconfig", arguments)
    if command == "token":
        k3s_rotate_token(arguments)
        return
    if command in ("--version", "-v"):
        print(f"k3s version {K3S_VERSION} (0123abcd)\ngo version go1.26.0")
        return
    notify_socket = os.environ.pop("NOTIFY_SOCKET", "")  # or the API server would use it too early
    given, data = k3s_settings(arguments), K3S / "db/etcd"
    url = given.datastore_endpoint or ""
    assert not (url and given.disable_apiserver)
    # K3s makes this folder whatever its store is.
    bash(f"umask 077; mkdir -p {data}; echo {NAME} > {data}/name")
    if given.cluster_reset:
        data.rename(f"{data}-old-{time.time_ns()}")
        assert not any((url, given.server, given.etcd_s3))
        run("etcdutl", "snapshot", "restore", given.cluster_reset_restore_path, *member_flags(data))
        return
    is_external, given.elects = False, True
    if (data / "member/wal").exists() or (not url and (given.cluster_init or given.server)):
        local = "https://[::1]:2379" if ":" in given.service_cidr else LOCAL
        flags = start_etcd(data, server=given.server, others=given.etcd_arg, url=local)
    elif url.startswith("http"):
        files = (given.datastore_cafile, given.datastore_certfile, given.datastore_keyfile)
        flags, is_external = etcd_flags(url, *files), True
    else:
        flags, given.elects = start_kine(url or K3S / "db/state.db", K3S / "kine.sock"), bool(url)
    store = Store(flags, is_external=is_external)
    bootstrap(given, store, json.dumps(KUBECONFIG))
    if given.disable_apiserver:
        notify_ready(notify_socket)
        os.wait()
        return
    private = (f"--secure-port={API_PORT}", "--bind-address=127.0.0.1", "--anonymous-auth=false")
    api = start_part("root", *api_server_command([*flags, *private]))
    asyncio.run(K3sServer(given, store).run(api, K3S_VERSION, partial(notify_ready, notify_socket)))


def notify_ready(address: str) -> None:
    K3S_STARTS.unlink(missing_ok=True)
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices:
        notices.sendto(b"READY=1", address.replace("@", "\0"))


def k0s(command: str, *arguments: str) -> None:
    if command == "kubectl":
        kubectl(K0S / "pki/admin.conf", arguments)
    elif command == "controller":
        k0s_controller(arguments)
    elif command == "install":
        for path, text in k0s_files(*arguments[1:]).items():
            with Path("/", path).open("x") as unit:
                unit.write(text)
        bash("for user in etcd kube-apiserver; do id $user || useradd --system $user; done")
        run("systemctl", "enable", "k0scontroller")
    elif command == "token":
        run("k0s", "kubectl", "get", "--raw=/readyz")
        print(ADDRESS)
    elif command == "reset":
        assert not Path("/run/units/k0scontroller").exists()
        bash(f"rm -r {K0S} /etc/systemd/system/k0scontroller.service")
    else:
        assert command == "config"


def k0s_certificate(name: str, user: str) -> None:
    """k0s keeps a certificate that it finds, unless it has issued it."""
    path = K0S / "pki" / name
    if not path.with_suffix(".crt").exists():
        bash(f"install -m 644 {CERT} {path}.crt; install -m 640 {KEY} {path}.key")
    bash(f"chown {user} {path}.{{crt,key}}")


def k0s_controller(arguments: Sequence[str]) -> None:
    """Each component has its own user, and root's group."""
    file = Path("/etc/k0s/k0s.yaml")
    spec = (file.exists() and yaml.safe_load(file.read_text())["spec"]) or {}
    storage = spec.get("storage") or {"type": "kine" if "--single=true" in arguments else "etcd"}
    client = [f"{K0S}/pki/apiserver-etcd-client.{suffix}" for suffix in ("crt", "key")]
    bash(f"""
        install -d -m 755 {K0S}/{{,bin}}; cd {K0S}; install -d -m 751 pki
        install -m 600 <(echo '{json.dumps(KUBECONFIG)}') pki/admin.conf
    """)
    k0s_certificate("server", "kube-apiserver")
    if storage["type"] == "etcd":
        bash(f"""
            cd {K0S}; install -d -o etcd -m 700 etcd; install -d -o etcd -m 711 pki/etcd
            install -m 750 /run/lab/bin/etcd bin/etcd
        """)
    if storage["type"] == "kine":
        bash(f"install -d -o kube-apiserver -m 750 {K0S}/db /run/kine")
        flags = start_kine(K0S / "db/state.db", Path("/run/kine/kine.sock"), "kube-apiserver")
    elif cluster := (storage.get("etcd") or {}).get("externalCluster"):
        files = map(cluster.get, ("caFile", "clientCertFile", "clientKeyFile"))
        flags = etcd_flags(",".join(cluster["endpoints"]), *files)
        flags.append(f"--etcd-prefix={cluster['etcdPrefix']}")
    else:
        for name in ("ca", "server", "peer"):
            k0s_certificate(f"etcd/{name}", "etcd")
        k0s_certificate("apiserver-etcd-client", "kube-apiserver")
        token = dict(word.partition("=")[::2] for word in arguments).get("--token-file")
        start_etcd(K0S / "etcd", "etcd", Path(token).read_text().strip() if token else "")
        flags = etcd_flags(LOCAL, CERT, *client)
    if storage["type"] == "etcd" and "--enable-metrics-scraper" in arguments:
        run("cat", *client)
    api_server(flags, "kube-apiserver")


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
