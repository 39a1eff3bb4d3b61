"""The operator of docs/production.md, the servers outside the cluster, and the checks."""

import re
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from functools import cache

from conformance.real_cluster import host
from conformance.real_cluster.bare_disk import USER
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.network import OUTSIDE
from conformance.real_cluster.node import Node
from conformance.real_cluster.session import Session
from conformance.real_cluster.story import Step, Story
from tests.support.datastore import BUILD_DIR
from tests.support.receiver import SECRET, Receiver
from tests.support.waiting import repeating

BUCKET, SHARE, LOCAL = "s3://backups/kvshim", "/mnt/shared/kvshim", "/var/backups/kvshim"
CREDENTIALS = {
    "AWS_ENDPOINT_URL": f"http://{OUTSIDE}:9000",
    "AWS_REGION": "made-up-region",
    "AWS_ACCESS_KEY_ID": "made-up-key-id",
    "AWS_SECRET_ACCESS_KEY": "made-up-secret-key",
}
S3_QUESTIONS = ("S3 endpoint", "Region", "Access key ID", "Secret access key")
BACKUPS_QUESTION, KEY_QUESTION = "Where should backups go", 'Type "yes"'
SOURCE_QUESTION = "Where are the backups"
TOKEN_QUESTION = "K3s's token"
URL_QUESTIONS = ("Where should messages go", "Heartbeat URL")
BACKUP_KEY = re.compile(r"AGE-SECRET-KEY-1\w+")
SECRETS = ("AGE-SECRET-KEY-1", SECRET, *list(CREDENTIALS.values())[2:])

CERTIFICATES = "/etc/rancher/k3s/kvshim"
ETCDCTL = (
    f"/opt/k3s/bin/etcdctl --endpoints=https://127.0.0.1:2379 --cacert={CERTIFICATES}/ca.crt"
    f" --cert={CERTIFICATES}/client.crt --key={CERTIFICATES}/client.key"
)


class Outside:
    """A bucket and a receiver on the bridge, and a watch on the arguments of all processes."""

    def __init__(self, lab: Lab) -> None:
        self._lab, self.bucket = lab, lab.folder / "bucket"
        self.arguments: set[str] = set()
        files = ["-backend=bolt", f"-bolt.db={self.bucket}", "-initialbucket=backups"]
        enter = ["nsenter", f"--net={lab.network.namespace}"]
        server = [BUILD_DIR / "gofakes3", f"-host={OUTSIDE}:9000", "-quiet", *files]
        process = lab.network.spawn(*enter, *server, stderr=subprocess.DEVNULL)
        lab.cleanup.callback(lab.cleanup.enter_context(process).kill)
        with lab.network.entered():
            self.receiver = lab.cleanup.enter_context(Receiver(lab.folder / "urls", OUTSIDE))
        lab.cleanup.enter_context(repeating(self._read_arguments, every=0.2))

    def _read_arguments(self) -> None:
        with suppress(KeyError, OSError, RuntimeError):  # a machine is switched off
            for file in (x for n in self._lab.nodes for x in n.path("/proc").glob("*/cmdline")):
                with suppress(OSError):
                    self.arguments.add(file.read_text(errors="replace"))


@cache
def outside(lab: Lab) -> Outside:
    return Outside(lab)


def add_machines(lab: Lab, *numbers: int) -> list[Node]:
    """Bare machines with the package in the user's home, and Debian's own /etc/hosts."""
    nodes = lab.add(*numbers)
    for node in nodes:
        for hosts in (node.folder / "etc/hosts", node.path("/etc/hosts")):
            hosts.write_text(f"127.0.0.1 localhost\n127.0.1.1 {node.name}\n")
        node.copy_in(lab.current.deb, f"/home/{USER}")
    return nodes


def log_in(lab: Lab, node: Node) -> Session:
    receiver, destination = outside(lab).receiver, lab.notes["destination"]
    urls = (receiver.url, receiver.heartbeat_file.read_text().strip())
    answers = {
        BACKUPS_QUESTION: "" if destination == LOCAL else destination,
        **dict(zip(S3_QUESTIONS, CREDENTIALS.values(), strict=True)),
        KEY_QUESTION: "yes",
        SOURCE_QUESTION: lab.notes.get("source", destination),
        "Backup key": lab.notes.get("key", ""),
        **dict(zip(URL_QUESTIONS, urls, strict=True)),
        TOKEN_QUESTION: lab.notes.get("token", ""),
        "[Y/n]": "y",
    }
    return Session(node, answers, lab.notes.setdefault("transcript", []))


def printed(output: str, command: str) -> list[str]:
    """The lines of a command's output that the operator is to paste."""
    return re.findall(rf"(?m)^ *(sudo kvshim {command} .*)$", output)


def tell(story: Story, destination: str, *steps: Step) -> None:
    """Run a story whose backups go to `destination`, and keep its transcript."""
    story.lab.notes["destination"] = destination
    try:
        story.run(*steps)
    finally:
        save_transcript(story.lab, story.name)


def save_transcript(lab: Lab, name: str) -> None:
    text = BACKUP_KEY.sub("AGE-SECRET-KEY-1…", "\n".join(lab.notes.get("transcript", ())))
    text = re.sub(r"K10\w+::server:\w+", "K10…", re.sub(r"(:2380#)\S+", r"\1…", text))
    text = re.sub(r"(K3S_TOKEN=)\w+", r"\1…", text)
    for secret in SECRETS[1:]:
        text = text.replace(secret, "…")
    (host.CACHE / f"{name}.txt").write_text(text)


# -- Checks


def check_cluster(lab: Lab) -> None:
    """Three healthy members behind three API servers, which only certificates can reach."""
    for node in lab.nodes:
        assert node.wait("kvshim status --check", 60).startswith("OK")
        assert "3 of 3 reached, 1 may fail" in node.run("kvshim status")
        assert healthy_endpoints(node) == {each.address for each in lab.nodes}
        assert "Traceback" not in node.run("journalctl -u kvshim")
        _check_port(node, next(other for other in lab.nodes if other is not node))
    check_objects(lab, lab.nodes)


def healthy_endpoints(node: Node) -> set[str]:
    health = node.run(f"{ETCDCTL} endpoint health --cluster 2>&1 || true")
    return set(re.findall(r"(?m)^https://([\d.]+):2379 is healthy", health))


def _check_port(node: Node, other: Node) -> None:
    ask = f"curl -sSf --cacert {CERTIFICATES}/ca.crt {{}}://{other.address}:2379/v3/kv/range"
    ask += """ -d '{{"key": "AA=="}}'"""
    certificate = f"--cert {CERTIFICATES}/client.crt --key {CERTIFICATES}/client.key"
    node.run(f"{ask.format('https')} {certificate}")
    assert not node.succeeds(ask.format("https"))
    assert not node.succeeds(ask.format("http"))


def check_objects(lab: Lab, nodes: Sequence[Node]) -> None:
    """Each API server writes an object, and then reads all that any has written."""
    names = lab.notes.setdefault("objects", [])
    for node in nodes:
        names.append(f"object-{len(names)}")
        node.wait(f"k3s kubectl create configmap {names[-1]} --from-literal=by={node.name}")
    for node in nodes:
        node.run(f"k3s kubectl get configmaps {' '.join(names)}")


def check_secrets(lab: Lab) -> None:
    """They are in a few files, which only their owner can read, and nowhere else."""
    destination = lab.notes["destination"]
    expected = {"/etc/kvshim/notify.urls", "/etc/kvshim/heartbeat.url"}
    expected |= {"/etc/kvshim/backup.key"} if destination != LOCAL else set()
    expected |= {"/etc/default/kvshim"} if destination == BUCKET else set()
    patterns = "\n".join(SECRETS)
    search = "grep -rlF --devices=skip -f -"
    for node in lab.nodes:
        found = node.run(f"{search} /etc /var /tmp /run /root /mnt", input=patterns).split()
        assert set(found) == expected
        modes = node.run(f"stat -c %a {' '.join(found)} {CERTIFICATES}/client.key")
        assert set(modes.split()) == {"600"}
        assert not _secrets_in(node.run("journalctl --all --output=verbose"))
    assert not _secrets_in(*outside(lab).arguments, *lab.notes["join lines"])
    assert any("join" in arguments for arguments in outside(lab).arguments), "the watch is blind"
    assert not _secrets_in(outside(lab).bucket.read_text(errors="replace"))


def _secrets_in(*texts: str) -> list[str]:
    lines = (line for text in texts for line in text.splitlines())
    return [line for line in lines if any(secret in line for secret in SECRETS)]
