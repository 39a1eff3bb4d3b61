"""Most of a quick command's time is its imports, so it loads only what it uses."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.long, pytest.mark.ci]

OF_A_NODE = {"asyncio", "ssl", "logging", "kvshim.config.loading", "kvshim.pki.files", "raft.core"}
OF_OTHER_COMMANDS = {"rich", "cryptography", "kvshim.inspection.backups_source", "kvshim.pb"}
OF_THE_MACHINE = {
    *("apsw", "subprocess", "kvshim.machine.facts.causes", "kvshim.store.backend.member_file"),
    *("kvshim.config.model", "kvshim.config.flag_tables"),
}


@pytest.mark.parametrize(
    ("modules", "needless"),
    [
        pytest.param("kvshim.cli.cluster.status", OF_THE_MACHINE, id="status"),
        pytest.param(
            "kvshim.machine.facts.causes, kvshim.machine.facts.k3s_causes", set(), id="under K3s"
        ),
        pytest.param("kvshim.cli.inspecting.show, kvshim.cli.inspecting.select", set(), id="show"),
    ],
)
def test_a_quick_command_loads_nothing_needless(modules, needless):
    code = f"import sys, kvshim.cli.main, {modules}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert (OF_A_NODE | OF_OTHER_COMMANDS | needless).intersection(loaded) == set()
