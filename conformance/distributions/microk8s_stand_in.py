"""A stand-in for the program microk8s and its services, on the machines of `boot.sh`.

kine stands in for k8s-dqlite, and leaves its data in Dqlite's format when it stops. Members that
join it share the first one's socket. kubelite is kube-apiserver, and registers a Node.
"""

import io
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
from contextlib import closing
from pathlib import Path

from conformance.distributions import stand_ins
from conformance.distributions.stand_ins import ADDRESS, CERT, KEY, NAME, SNAP, bash, run

BACKEND, ARGS = SNAP / "var/kubernetes/backend", SNAP / "args/kube-apiserver"
DQLITE_SOCKET = BACKEND / "kine.sock:12379"
NO_DQLITE, CLUSTERED = SNAP / "var/lock/no-k8s-dqlite", SNAP / "var/lock/no-cert-reissue"
LAB, EXPORTS = Path("/run/lab/shared"), Path("/mnt/shared/microk8s")
"""The machines of conformance/real_cluster have only a share, to which `add_node` copies files."""
COPIES = {
    "cafile": "remote-etcd-ca.crt",
    "certfile": "remote-etcd.crt",
    "keyfile": "remote-etcd.key",
}


def configure() -> None:
    """The hook that runs at the installation and at each refresh."""
    folders = f"{SNAP}/{{args,certs,credentials,var/lock}} {BACKEND}"
    bash(f"groupadd -f microk8s; chgrp -R microk8s {folders}; chmod -R ug+rwX,o= {folders}")


def kubectl(*arguments: str) -> None:
    stand_ins.kubectl(SNAP / "credentials/client.config", arguments)


def start() -> None:
    bash("snap start --enable microk8s.daemon-{k8s-dqlite,kubelite}")


def apiserver_kicker() -> None:
    bash(f"chgrp -R microk8s {BACKEND}")


def kubelite() -> None:
    labels = {"node.kubernetes.io/microk8s-controlplane": "microk8s-controlplane"}
    status = {"addresses": [{"type": "InternalIP", "address": ADDRESS}]}
    node = json.dumps({"metadata": {"name": NAME, "labels": labels}, "status": status})
    post = f'curl -ks --cert {CERT} --key {KEY} -H Content-Type:application/json -d "$0"'
    register = f"{post} https://127.0.0.1:6443/api/v1/nodes | grep -qE 'uid|AlreadyExists'"
    loop = f"while kill -0 {os.getpid()} && ! {register}; do sleep 0.5; done"
    subprocess.Popen(["bash", "-c", loop, node])
    stand_ins.api_server(_flags(ARGS))


def k8s_dqlite() -> None:
    if NO_DQLITE.exists():
        return
    assert (BACKEND / "cluster.key").exists()
    if (joined := BACKEND / "joined").exists():
        run("ln", "-sf", _on(joined.read_text(), DQLITE_SOCKET), DQLITE_SOCKET)
        return
    signal.signal(signal.SIGTERM, lambda *_: None)  # kine gets it too
    stand_ins.start_kine(BACKEND / "state.db", DQLITE_SOCKET)
    os.wait()
    if LAB.exists():  # elsewhere, the test has put real ones there
        _leave_dqlite_files()


def add_node(*flags: str) -> None:
    """The short format has a line for each address, with that of the default route first."""
    run("systemctl", "is-active", "snap.microk8s.daemon-kubelite")
    if not LAB.exists():
        folders, copy = f"{SNAP}/{{args,certs,credentials,var/lock}}", EXPORTS / ADDRESS
        bash(f"mkdir -p {copy}; cp -rL --parents {folders} {copy}")
    for address in [ADDRESS, *["fd00::1"] * ("--format=short" in flags)]:
        print(f"microk8s join {address}:25000/token/check")


def join(connection: str) -> None:
    """Like the real one, it starts services without enabling them, and checks nothing."""
    host = connection.partition(":")[0]
    flags = dict(word.partition("=")[::2] for word in _flags(_on(host, ARGS)))
    bash("snap stop microk8s.daemon-{kubelite,k8s-dqlite}")
    if "kine.sock" in flags["--etcd-servers"]:
        BACKEND.rename(BACKEND.with_suffix(".backup"))
        bash(f"mkdir {BACKEND}; cp {_on(host, BACKEND)}/cluster.{{crt,key}} {BACKEND}")
        (BACKEND / "joined").write_text(host)
    else:
        lines = [line for line in ARGS.read_text().splitlines() if not line.startswith("--etcd-")]
        lines.append(f"--etcd-servers={flags['--etcd-servers']}")
        for flag, name in COPIES.items():
            shutil.copyfile(_on(host, Path(flags[f"--etcd-{flag}"])), SNAP / "certs" / name)
            lines.append(f"--etcd-{flag}=${{SNAP_DATA}}/certs/{name}")
        ARGS.write_text("".join(f"{line}\n" for line in lines))
        NO_DQLITE.touch()
    for path in (CLUSTERED, SNAP / "credentials/callback-token.txt"):
        run("touch", path, _on(host, path))
    configure()
    bash("snap start microk8s.daemon-{k8s-dqlite,kubelite}")


def leave() -> None:
    """Needs Dqlite, empties it, and keeps the API server's flags."""
    bash(f"""
        systemctl is-active snap.microk8s.daemon-k8s-dqlite
        snap stop microk8s.daemon-k8s-dqlite
        find {BACKEND} -mindepth 1 ! -name 'cluster.*' -delete; rm {CLUSTERED}
        snap start microk8s.daemon-k8s-dqlite
        until test -S {DQLITE_SOCKET}; do sleep 0.2; done
    """)


def dbctl(verb: str, *arguments: str) -> None:
    import grpc

    from kvshim.pb.etcd import rpc_pb2 as rpc

    assert DQLITE_SOCKET.exists()
    name = arguments[-1].removesuffix(".tar.gz")
    channel = grpc.insecure_channel(f"unix:{DQLITE_SOCKET}", [("grpc.default_authority", "lab")])

    def call(method: str, request: rpc.RangeRequest | rpc.TxnRequest) -> bytes:
        return channel.unary_unary(f"/etcdserverpb.KV/{method}")(request.SerializeToString())

    with tarfile.open(f"{name}.tar.gz", "w:gz" if verb == "backup" else "r") as archive:
        if verb == "restore":
            files = [archive.extractfile(each).read() for each in archive]
            for key, value in zip(files[::2], files[1::2], strict=True):
                absent = rpc.Compare(key=key, target=rpc.Compare.MOD, mod_revision=0)
                put = rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=value))
                call("Txn", rpc.TxnRequest(compare=[absent], success=[put]))
            return
        answer = call("Range", rpc.RangeRequest(key=b"/", range_end=b"0"))
        for number, pair in enumerate(rpc.RangeResponse.FromString(answer).kvs):
            for suffix, content in (("key", pair.key), ("data", pair.value)):
                entry = tarfile.TarInfo(f"{name}/{number}.{suffix}")
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))


def _flags(file: Path) -> list[str]:
    script = f'SNAP_DATA={SNAP}; declare -a words="($(cat $0))"; echo "${{words[@]}}"'
    return run("bash", "-c", script, file).split()


def _on(host: str, path: Path) -> Path:
    """A file of another machine."""
    if not LAB.exists():
        return Path(f"{EXPORTS / host}{path}")
    return Path(f"/proc/{int((LAB / host).read_text())}/root{path}")


def _leave_dqlite_files() -> None:
    from tests.support.dqlite import MadeEntry, configuration, write_member

    with closing(sqlite3.connect(BACKEND / "state.db")) as database:
        log = [MadeEntry(1, 3, configuration([1]), database.serialize())]
    made = write_member(BACKEND / "made", log, snapshots=[1])
    bash(f"mv {made}/{{0,snapshot}}* {BACKEND}; rm -r {made}")


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
