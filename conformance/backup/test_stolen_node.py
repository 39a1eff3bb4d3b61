"""The steps of docs/certificates.md#a-stolen-node keep every write and void the stolen keys."""

import os
import re
import shutil

import pytest

from conformance.build import TARGETS, binary, build
from conformance.real_cluster.blocks import DOCS
from tests.support.terminal import paste
from tests.system.operators.fleet import formed_fleet

SECTION = (DOCS / "certificates.md").read_text().partition("\n## A stolen node\n")[2]


def blocks(language):
    return re.findall(rf"```{language}\n\s*(.*?)\s*```", SECTION, re.DOTALL)


def age_keygen():
    if program := shutil.which("age-keygen"):
        return program
    build(TARGETS["age-keygen"])
    return f"{binary('age-keygen')} -pq=false"


def run_block(fleet, node, key, block):
    """Run a block with this test's paths and user. The test stands in for systemd."""
    systemd = {"systemctl stop kvshim": node.stop, "systemctl start kvshim": node.launch}
    ours = {
        "/var/lib/kvshim": str(node.data_dir),
        "/etc/kvshim/backup.key": str(key),
        "-o kvshim": f"-o {os.getuid()}",
        "age-keygen": age_keygen(),
        "node-3": fleet.nodes[2].name,
    }
    output = ""
    for line in re.sub("|".join(ours), lambda found: ours[found[0]], block).splitlines():
        if action := systemd.get(line.strip()):
            action()
        else:
            output += fleet.run(node, f"cd {key.parent} && {line}")
    return output


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(600)
def test_page_keeps_every_write_and_replaces_the_ca_and_the_backup_key(tmp_path):
    remove, make_key, install_key, stop, recover, move_aside, add_node, check = blocks("sh")
    key = tmp_path / "backup.key"
    paste(f"{age_keygen()} -o {key}")
    stolen_key = shutil.copy(key, tmp_path / "stolen.key")
    flags = [f"--backup-key-file={key}", "--election-timeout=3000", "--notify-delay=1h"]
    with formed_fleet(tmp_path, 3, flags=flags) as fleet:
        *remaining, stolen = fleet.nodes
        stolen.kill()
        fleet.write()
        old_cluster = fleet.status(remaining[0])["cluster_id"]

        # The nodes share one key file.
        for block in (remove, make_key, install_key):
            run_block(fleet, remaining[0], key, block)
        fleet.wait_healthy(remaining)
        table = fleet.run(remaining[0], "kvshim status")
        leader = fleet.node(re.search(r"(?m)^\w+ +(\w+) +leader ", table)[1])
        (other,) = (node for node in remaining if node is not leader)
        for node in (other, leader):
            run_block(fleet, node, key, stop)
        assert blocks("text")[0] in run_block(fleet, leader, key, recover)
        fleet.wait_healthy([leader])
        run_block(fleet, other, key, move_aside)
        fleet.join(other, run_block(fleet, leader, key, add_node))
        fleet.wait_healthy(remaining)
        run_block(fleet, leader, key, check)

        stolen_ca = (stolen.data_dir / "pki/ca.crt").read_text().strip()
        for node in remaining:
            fleet.require_everything(node)
            assert not any(stolen_ca in file.read_text() for file in node.data_dir.glob("pki/*"))
        assert len({(n.data_dir / "pki/ca.key").read_text() for n in (leader, stolen)}) == 2
        verify = f"kvshim backup verify {fleet.backups} --key-file"
        paste(f"{verify} {key}")
        paste(f"{verify} {key} --all --cluster {old_cluster}")
        assert paste(f"{verify} {stolen_key}", check=False).returncode == 1
