"""The table of commands. Dispatch, help, shell completion and the man page are derived from it.

To add a command, add a row and a module with `run(arguments) -> int`. Its description and options
come from the module's `click_command`, or from its `SYNTAX` if it parses its own arguments. A row
with two words is a subcommand, to which the first word's module dispatches.
"""

from collections.abc import Sequence
from itertools import takewhile
from typing import Final, NamedTuple


class CliCommand(NamedTuple):
    """One row of the table."""

    name: str
    module: str
    """The name of its module in `kvshim.cli`."""
    summary: str
    """At most 54 characters, so that `kvshim --help` fits 80 columns."""
    examples: tuple[str, ...] = ()


class Option(NamedTuple):
    """An option of a command, or a flag of the node."""

    spellings: tuple[str, ...]
    """The long one is last."""
    help: str
    value: str = ""
    """The placeholder of its value; empty for a switch. FILE and DIR complete to paths."""
    choices: tuple[str, ...] = ()


class Syntax(NamedTuple):
    """How a command is called."""

    arguments: str
    """The usage line after the command's name."""
    description: str = ""
    options: tuple[Option, ...] = ()
    words: tuple[str, ...] = ()
    """The values of its first argument, if they are fixed."""
    takes_node_flags: bool = False


INSPECT: Final = "Inspect"
"""The group of commands that read a store's files. They run at a lower priority than the node."""

# fmt: off
GROUPS: Final = {
    "Cluster": (
        CliCommand("setup", "cluster.setup",
                   "Set up a production node for K3s, k0s or kubeadm", (
            "kvshim setup --for k3s",
            "kvshim setup --for k3s --backup-to /mnt/nas/kvshim --backup-key-file my.key",
            "kvshim setup --notify-file notify.urls --dry-run",
        )),
        CliCommand("status", "cluster.status", "Show cluster health, problems and members", (
            "kvshim status",
            "kvshim status --watch",
            "kvshim status --check",
            "kvshim status --wait",
            "kvshim status --endpoints https://10.0.0.1:2379 --cluster --cacert ca.crt",
        )),
        CliCommand("add-node", "cluster.add_node", "Print the command that joins another node", (
            "kvshim add-node",
            "kvshim add-node --renew node-2",
        )),
        CliCommand("join", "cluster.join", "Join a cluster and start this node", (
            "kvshim join 10.0.0.1:2380#TOKEN",
            "kvshim join 10.0.0.1:2380 --token-file token --install-service",
        )),
        CliCommand("remove-node", "cluster.remove_node", "Remove a member from the cluster", (
            "kvshim remove-node node-3",
        )),
        CliCommand("roles", "cluster.roles", "Show or set the number of voters and standbys", (
            "kvshim roles",
            "kvshim roles --voters 5 --standbys 1",
        )),
        CliCommand("certs", "cluster.certs", "Show certificates, or issue one for a client", (
            "kvshim certs",
            "kvshim certs -o json",
        )),
        CliCommand("certs client", "cluster.client_cert",
                   "Issue a client certificate, as for an API server", (
            "kvshim certs client --into /etc/kubernetes/pki/kvshim",
            "kvshim certs client --into alice --name alice --days 90",
        )),
        CliCommand("certs install", "cluster.install_cert",
                   "Renew the certificate of K3s, k0s or MicroK8s", (
            "kvshim certs install",
            "kvshim certs install --from /root/client",
        )),
        CliCommand("notify", "cluster.notify", "Test notifications", (
            "kvshim notify test",
        )),
        CliCommand("notify test", "cluster.notify",
                   "Send a test message, and call the heartbeat URL", (
            "kvshim notify test",
            "kvshim notify test --notify-file /etc/kvshim/notify.urls",
        )),
        CliCommand("install-service", "install_service", "Run the node as a systemd service", (
            "kvshim install-service",
            "kvshim install-service --backup-to=/mnt/nas/kvshim",
        )),
    ),
    "Data": (
        CliCommand("backup", "data.backup", "List, verify, create or prune backups", (
            "kvshim backup list",
            "kvshim backup now",
        )),
        CliCommand("backup list", "data.backup", "Show the restorable periods and full backups", (
            "kvshim backup list",
            "kvshim backup list s3://backups/prod -o json",
        )),
        CliCommand("backup verify", "data.backup", "Check that the backups can be restored", (
            "kvshim backup verify --max-age 5m",
            "kvshim backup verify s3://backups/prod --all --key-file backup.key",
        )),
        CliCommand("backup now", "data.backup", "Create and verify a full backup", (
            "kvshim backup now",
            "kvshim backup now --pin before-upgrade",
        )),
        CliCommand("backup unpin", "data.backup", "Let a pinned backup expire", (
            "kvshim backup unpin before-upgrade",
        )),
        CliCommand("backup dismiss", "data.backup",
                   "End the warning about an earlier cluster's backups", (
            "kvshim backup dismiss",
        )),
        CliCommand("backup prune", "data.backup",
                   "Delete expired backups, or those of an old cluster", (
            "kvshim backup prune --dry-run",
            "kvshim backup prune s3://backups/prod --cluster 5f3a9c0e1b2d4a67",
        )),
        CliCommand("restore", "data.restore",
                   "Restore a backup to a point in time, as a new cluster", (
            "kvshim restore --from s3://backups/prod --data-dir /var/lib/kvshim",
            "kvshim restore --from /mnt/nas/kvshim --at '10m ago' --dry-run",
            "kvshim restore --from /mnt/nas/kvshim --data-dir trial --rehearse --start",
        )),
        CliCommand("migrate", "data.migrate", "Plan or check a move from K3s, k0s or MicroK8s", (
            "kvshim migrate plan",
            "kvshim migrate check",
        )),
        CliCommand("migrate plan", "data.migrate", "Print the steps, and the way back", (
            "kvshim migrate plan",
            "kvshim migrate plan --backup-to /mnt/nas/kvshim > plan.txt",
        )),
        CliCommand("migrate check", "data.migrate", "Check that the move is complete", (
            "kvshim migrate check",
        )),
        CliCommand("import", "data.import_data", "Import the data of etcd, kine or k8s-dqlite", (
            "kvshim import snapshot.db --data-dir /var/lib/kvshim",
            "kvshim import --from-endpoint http://127.0.0.1:2379 --data-dir data",
            "kvshim import member1 member2 member3 --data-dir /var/lib/kvshim",
        )),
        CliCommand("export", "data.export_data",
                   "Export a stopped node's data as an etcd snapshot", (
            "kvshim export snapshot.db --data-dir /var/lib/kvshim",
        )),
        CliCommand("move", "cluster.move", "Move a running cluster's log to PostgreSQL", (
            "kvshim move --to postgresql://kvshim@db.example.com/kvshim",
        )),
    ),
    INSPECT: (
        CliCommand("du", "inspecting.du", "Show what is big, and what is written most", (
            "kvshim du",
            "kvshim du --by namespace",
            "kvshim du configmaps --by key --limit 10",
            "kvshim du --sort writes --since 1h",
            "kvshim du --from snapshot.db",
        )),
        CliCommand("select", "inspecting.select", "List chosen objects for kubectl delete", (
            "kvshim select secrets",
            "kvshim select secrets --namespace-prefix ci- -o chosen.json",
            "kvshim select pods -n scans -l app=scan -o chosen.json",
        )),
        CliCommand("history", "inspecting.history",
                   "Show the changes of an object or a namespace", (
            "kvshim history deploy/web -n shop --diff",
            "kvshim history -n shop --since 2h",
            "kvshim history namespaces --deleted --since 7d",
            "kvshim history --prefix /service/batman/",
        )),
        CliCommand("diff", "inspecting.diff", "Show what differs between two moments", (
            "kvshim diff --since 1h",
            "kvshim diff -n shop --since 2h --until 1h --diff",
            "kvshim diff deployments --since 1d --from s3://backups/prod -o json",
        )),
        CliCommand("show", "inspecting.show", "Show an object as it is, or as it was", (
            "kvshim show deploy/web -n shop",
            "kvshim show configmaps/shop/settings --at '2h ago'",
            "kvshim show nodes/node-1 --from s3://backups/prod -o json",
        )),
        CliCommand("sql", "inspecting.sql", "Query the objects with SQL", (
            'kvshim sql "SELECT namespace, count(*) FROM objects GROUP BY 1"',
            "kvshim sql \"SELECT name, field(object, 'spec.nodeName') FROM objects\"",
            "kvshim sql --at '2h ago' -o csv < pods.sql",
        )),
        CliCommand("undo", "inspecting.undo", "Print manifests that bring back what was deleted", (
            "kvshim undo namespaces/shop -o shop.yaml",
            "kvshim undo deploy/web -n shop -o web.yaml",
            "kvshim undo -n shop --at '10m ago' -o shop.yaml",
            "kvshim undo -n shop --since 30m -o shop.yaml",
            "kvshim undo ns/shop --from snapshot.db --include-existing -o shop.yaml",
        )),
        CliCommand("ui", "inspecting.ui", "Show health, sizes and changes in a browser", (
            "kvshim ui",
            "kvshim ui --demo",
            "kvshim ui --from snapshot.db --port 8379",
        )),
    ),
    "Repair": (
        CliCommand("repair", "cluster.repair",
                   "Replace or rebuild a running member's corrupt store", (
            "kvshim repair --member node-2",
        )),
        CliCommand("recover", "data.recover",
                   "Rebuild after a lost quorum or a damaged store", (
            "kvshim recover --data-dir /var/lib/kvshim",
            "kvshim recover --data-dir /var/lib/kvshim --from-this-node",
        )),
        CliCommand("serve-anyway", "data.serve_anyway",
                   "End the wait of a node whose data is outdated", (
            "kvshim serve-anyway",
        )),
    ),
    "Other": (
        CliCommand("report", "report", "Write one file for a bug report, without secrets", (
            "kvshim report",
            "kvshim report report.txt --log kvshim.log",
        )),
        CliCommand("with-server", "with_server", "Run tests or any command with a temporary etcd", (
            "kvshim with-server -- pytest -x",
            "kvshim with-server --data-dir kept -- go test ./...",
        )),
        CliCommand("completion", "completion",
                   "Print the completion script for bash, zsh or fish", (
            "source <(kvshim completion bash)",
            'kvshim completion zsh > "${fpath[1]}/_kvshim"',
            "kvshim completion fish > ~/.config/fish/completions/kvshim.fish",
        )),
        CliCommand("version", "version", "Show version information", (
            "kvshim version",
        )),
        CliCommand("help", "help", "Explain a command, code or flag; show the manual", (
            "kvshim help backup verify",
            "kvshim help no-quorum",
            "kvshim help flags",
            "kvshim help manual recovery | less",
            "kvshim help man | man -l -",
        )),
    ),
}
# fmt: on

COMMANDS: Final = {command.name: command for group in GROUPS.values() for command in group}


def find(arguments: Sequence[str]) -> CliCommand | None:
    """The command or subcommand that the arguments begin with."""
    if not arguments or " " in arguments[0]:
        return None
    return COMMANDS.get(" ".join(arguments[:2])) or COMMANDS.get(arguments[0])


def subcommands(name: str = "") -> dict[str, CliCommand]:
    """The subcommands of `name` by their last word; without a name, the top-level commands."""
    split = ((command.name.rpartition(" "), command) for command in COMMANDS.values())
    return {word: command for (parent, _, word), command in split if parent == name}


def asks_for_help(arguments: Sequence[str]) -> bool:
    """Whether a command line, including the command's name, has a help option of its own."""
    if arguments[0] == "with-server" and not "".join(arguments[1:2]).startswith("-"):
        return False  # all arguments belong to the command that it runs
    own = takewhile(lambda word: word != "--", arguments)
    return any(word in ("-h", "-help", "--help") for word in own)
