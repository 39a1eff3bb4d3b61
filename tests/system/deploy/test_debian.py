"""The service's unit and the Debian package, tested without a running systemd."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts import deb
from scripts.targets import Target
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording

ROOT = Path(__file__).parents[3]
UNIT = ROOT / "deploy/systemd/kvshim.service"
EXPOSURE_MAX = 2.0
DEB = (sys.executable, "-m", "scripts.deb")


def run(*command):
    done = subprocess.run(
        [*map(str, command)], cwd=ROOT, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout + done.stderr


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd")
def test_systemd_unit_is_valid_and_well_confined(tmp_path):
    program = tmp_path / "kvshim"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/usr/bin/kvshim", str(program)))
    assert run("systemd-analyze", "verify", unit) == (0, "")
    code, said = run("systemd-analyze", "security", "--offline=true", unit)
    assert code == 0, said
    found = re.search(r"Overall exposure level for kvshim.service: ([\d.]+)", said)
    assert found is not None
    assert float(found[1]) <= EXPOSURE_MAX


def test_package_is_not_built_without_a_compiled_wheel_for_each_python(tmp_path):
    tags = ("py3-none-any", "cp311-cp311-linux_aarch64", "cp313-cp313-manylinux_2_17_x86_64")
    wheels = [tmp_path / f"kvshim-1.2.3-{tag}.whl" for tag in tags]
    for wheel in wheels:
        wheel.touch()
    wanted = ["--architecture=arm64", "--python", "3.11", "3.13", "--into", tmp_path / "out"]
    code, said = run(*DEB, *wanted, "--wheel", *wheels)
    assert code == 1
    assert "3.13-arm64" in said
    assert "PURE=1" in said
    assert not (tmp_path / "out").exists()


def test_pythons_share_only_equal_files(tmp_path):
    def merge(**files):
        for name, text in files.items():
            (tmp_path / "one" / name).write_text(text)
        deb.merge(tmp_path / "one", tmp_path / "all")

    (tmp_path / "one").mkdir()
    merge(same="a", first="1")
    merge(same="a", second="2")
    assert {path.name for path in (tmp_path / "all").iterdir()} == {"same", "first", "second"}
    with pytest.raises(SystemExit, match=r"^same "):
        merge(same="b")


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(300)
@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg")
def test_debian_package_installs_a_node_that_serves(tmp_path):
    # The wheel is built from the source package, to prove that this is complete.
    code, said = run(sys.executable, "-m", "build", "--no-isolation", "-o", tmp_path, ROOT)
    assert code == 0, said
    (wheel,) = tmp_path.glob("*.whl")
    python = Path("/usr/bin/python3").resolve().name.removeprefix("python")
    wanted = [f"--architecture={Target.running().architecture}", f"--python={python}", "--pure"]
    code, said = run(*DEB, *wanted, "--wheel", wheel, "--into", tmp_path)
    assert code == 0, said
    (package,) = tmp_path.glob("*.deb")
    installed = tmp_path / "root"
    assert run("dpkg-deb", "-x", package, installed) == (0, "")
    for name in ("lib/systemd/system/kvshim.service", "usr/share/kvshim/default", *deb.GENERATED):
        assert (installed / name).is_file()
    program = installed / "usr/bin/kvshim"
    place = tmp_path / "place"
    place.mkdir()

    node = Datastore(
        Kind.KVSHIM, tmp_path / "node", (f"--backup-to={place}",), program=[str(program)]
    )
    node.start()
    try:
        code, said = run(program, "backup", "now", "--data-dir", node.directory / "data")
        assert code == 0, said
        assert says(said, wording("backup_now.verified"))
        code, said = run(program, "with-server", "--", "sh", "-c", "echo $ETCDCTL_ENDPOINTS")
        assert code == 0, said
        assert said.startswith("http://127.0.0.1:")
    finally:
        node.stop()
