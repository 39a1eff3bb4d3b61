"""The Ansible role agrees with kvshim; `make real-cluster STORY=ansible` runs it."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from kvshim.config.flag_tables import BY_NAME, env_name
from tests.support.datastore import Datastore, Kind
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long

PLAYBOOKS = Path(__file__).parents[3] / "deploy/ansible"
ROLE = PLAYBOOKS / "roles/kvshim"
SECRETS = ("add-node", "kvshim_line.stdout }}", "client.key", "item.content")


def tasks():
    for file in sorted((ROLE / "tasks").glob("*.yml")):
        yield from yaml.safe_load(file.read_text())


def test_ansible_role_writes_only_known_settings():
    known = {env_name(setting) for setting in BY_NAME.values()}
    written = yaml.safe_load((ROLE / "vars/main.yml").read_text())["kvshim_own_settings"]
    assert len(written) > 5
    assert written.keys() <= known


def test_ansible_tasks_with_secrets_are_not_logged():
    secret = [task for task in tasks() if any(word in str(task) for word in SECRETS)]
    assert len(secret) == 4
    assert all(task["no_log"] for task in secret)


def test_ansible_role_finds_its_answers_in_the_nodes_status(tmp_path):
    """The node is a sole voter, which may be restarted, and which admits others."""
    node = Datastore(Kind.KVSHIM, tmp_path)
    node.start()
    try:
        command = [str(KVSHIM), "status", "--output", "json", "--data-dir", tmp_path / "data"]
        status = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    finally:
        node.stop()
    assert status["can_read"] is True
    assert status["quorum"]["voters"] == 1
    assert status["quorum"]["failures_tolerated"] == 0
    (member,) = status["members"]
    assert (member["role"], member["reached"]) == ("voter", True)
    assert member["name"]


@pytest.mark.skipif(shutil.which("ansible-playbook") is None, reason="needs Ansible")
def test_ansible_accepts_the_playbook():
    command = ["ansible-playbook", "--syntax-check", "-i", "inventory.yml", "site.yml"]
    done = subprocess.run(command, cwd=PLAYBOOKS, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
