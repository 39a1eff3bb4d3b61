"""The script of `undo -o` in a real bash. conformance/undo runs it with kubectl."""

import subprocess

from kvshim.inspection.kubernetes.kubectl import Once
from kvshim.inspection.kubernetes.script import script_of


def run(folder, *commands):
    bash = ["bash", "-c", script_of(commands)]
    return subprocess.run(bash, cwd=folder, text=True, capture_output=True, check=False)


def test_skipped_command_is_named_as_plain_text(tmp_path):
    name = "$(touch injected)"
    step = Once(["mkdir", name], ["test", "-d", name])
    assert "mkdir" not in run(tmp_path, step).stdout

    again = run(tmp_path, step)
    assert (again.returncode, again.stderr) == (0, "")
    assert f"mkdir '{name}'" in again.stdout
    assert [path.name for path in tmp_path.iterdir()] == [name]


def test_failure_stops_the_script(tmp_path):
    done = run(tmp_path, Once(["false"], ["false"]), ["touch", "later"])
    assert (done.returncode, done.stdout) == (1, "")
    assert not (tmp_path / "later").exists()
