"""`kvshim certs` on the service's machine also lists the API server's certificate."""

import json

import pytest

from kvshim.cli.main import main
from kvshim.config import service_variables
from kvshim.machine.facts.state import HostState
from kvshim.pki.client_files import issue_into
from kvshim.pki.files import Pki
from tests.machine.facts.made_up import CONFIG, MadeUpHost
from tests.support.messages import says, wording


@pytest.fixture
def machine(tmp_path, monkeypatch):
    made = MadeUpHost.below(tmp_path, monkeypatch)
    variables = {"ETCD_DATA_DIR": str(made.data_dir), "KVSHIM_SETUP_FOR": "k3s"}
    monkeypatch.setattr(service_variables, "service_variables", lambda: variables)
    return made


def issue(machine, folder):
    pki = Pki.of(machine.data_dir)
    (machine.root / folder).mkdir(parents=True)
    issue_into(machine.root / folder, pki, pki.client_authority(), "kube-apiserver", 100)
    return machine.root / folder / "client.crt"


def listed(data_dir, capsys):
    assert main(["certs", f"--data-dir={data_dir}", "-o", "json"]) == 0
    rows = json.loads(capsys.readouterr().out)["certificates"]
    return [row["file"] for row in rows if row["kind"] == "API server"]


def test_certificate_of_setup_is_listed_before_the_distribution_is_installed(machine, capsys):
    machine.enter(HostState.UNSERVED)
    assert listed(machine.data_dir, capsys) == []
    file = issue(machine, "etc/rancher/k3s/kvshim")
    assert listed(machine.data_dir, capsys) == [str(file)]
    main(["certs", f"--data-dir={machine.data_dir}"])
    assert says(capsys.readouterr().out, wording("certs.api_server_not_renewed"))
    assert listed(machine.data_dir.rename(machine.root / "copy"), capsys) == []


def test_file_that_the_settings_name_is_listed_while_it_can_be_read(machine, capsys):
    machine.enter(HostState.NODE)
    file = issue(machine, "elsewhere")
    machine.write({CONFIG: f"datastore-certfile: {file}\n"})
    assert listed(machine.data_dir, capsys) == [str(file)]
    file.write_text("damaged")
    assert listed(machine.data_dir, capsys) == []
