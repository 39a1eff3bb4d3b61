"""What a move finds out about kine's file and the disks, before it stops K3s."""

import random
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvshim.base.errors import KvshimError
from kvshim.base.progress import no_progress
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.kubernetes.sources import StoreFiles
from kvshim.machine.migration import other_disk, plan, preflight
from kvshim.machine.migration.store_checks import opened_stores
from kvshim.machine.services import service
from kvshim.machine.setup import moving
from kvshim.node.importing.options import ImportOptions
from kvshim.store.backend import disk_reserve
from kvshim.store.backend.disk_reserve import RESERVE_BYTES, DiskUsage
from raft import mounts
from tests.machine.facts.made_up import HAS_RUN, SERVER, MadeUpHost
from tests.support.importing import instant_watch
from tests.support.kine_file import KineFile, bytes_read
from tests.support.messages import pattern, says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]

K3S = Path(SERVER).parent
SKIP = "--skip-hash-check"


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = MadeUpHost.below(tmp_path, monkeypatch)
    machine.write(HAS_RUN)
    monkeypatch.setattr(preflight, "service_variables", dict)
    for name in ("_refuse_read_only", "_require_free"):
        monkeypatch.setattr(preflight, name, Mock())
    monkeypatch.setattr(moving, "_require_usual_start", Mock())
    monkeypatch.setattr(plan, "_refuse_unfit_folder", Mock())
    for module in (plan, other_disk):
        monkeypatch.setattr(module, "SERVICE_DATA_DIR", machine.data_dir)
    return machine


@pytest.fixture
def kine(machine):
    kine = KineFile(machine.root / SERVER / "db/state.db")
    kine.write(("/registry/namespaces/kube-system", b"k8s:enc:aescbc:v1:key:0"))
    return kine


def offer(machine):
    """The move that `setup` offers, and what it says."""
    said = []
    dialog = Mock(bars=lambda: nullcontext(no_progress), say=lambda *lines: said.extend(lines))
    settings = Mock(config=machine.config, settings={})
    move = moving.SetupMove.offered(dialog, settings, machine.read(), asks=False)
    return move, " ".join(" ".join(said).split())


def printed_plan(machine):
    return plan.make_plan(find_distribution(machine.root), "", no_progress)


def printed_import(machine):
    commands = (command for step in printed_plan(machine).steps for command in step.commands)
    return next(command for command in commands if command.startswith("kvshim import"))


@pytest.mark.parametrize("leaked_pages", [0, 2])
def test_move_reads_no_history_after_its_trial(machine, kine, leaked_pages):
    kine.churn(random.Random(1), 8000, names=40, sizes=(2000,))
    kine.leak(leaked_pages)
    move, said = offer(machine)
    assert says(said, wording("import.kine_harmless_damage")) is bool(leaked_pages)

    before = bytes_read()
    with instant_watch():
        report = move.procedure.source.load(machine.data_dir, ImportOptions())
    with opened_stores(find_distribution(machine.root), machine.data_dir, 1, no_progress) as stores:
        assert not stores.is_old_store_empty()
    assert report.found.keys == len(kine.keys)
    assert bytes_read() - before < kine.path.stat().st_size / 3


def test_plan_skips_the_second_check_only_after_a_passed_one(machine, kine):
    kine.write(*[("/busy", bytes(1000))] * 40)
    assert SKIP in printed_import(machine)
    kine.put_page(kine.pages("kine")[5])
    assert SKIP not in printed_import(machine)
    assert says(printed_plan(machine).warnings[0], wording("import.kine_damaged"))


def test_setup_names_the_damage_and_the_way_on(machine, kine):
    kine.write(*[("/busy", bytes(1000))] * 40)
    kine.put_page(kine.pages("kine")[5])
    with pytest.raises(KvshimError) as refusal:
        offer(machine)
    assert says(refusal.value, wording("import.kine_damaged"))
    assert [step.command for step in refusal.value.steps] == ["kvshim migrate plan"]


@pytest.mark.parametrize("is_scratch", [False, True], ids=["data directory", "scratch"])
def test_space_for_the_current_keys_is_checked_before_the_trial(
    machine, kine, monkeypatch, is_scratch
):
    def usage(path):
        is_small = path.name.endswith(".scratch") is is_scratch
        return DiskUsage(RESERVE_BYTES + (2 << 20) if is_small else 1 << 40, 1 << 40)

    monkeypatch.setattr(disk_reserve, "disk_usage", usage)
    kine.write(*[("/busy", bytes(50_000))] * 100)  # history needs no space
    offer(machine)

    kine.write(*((f"/{number}", bytes(50_000)) for number in range(40)))
    monkeypatch.setattr(StoreFiles, "load", Mock(side_effect=AssertionError("the trial began")))
    with pytest.raises(KvshimError, match=pattern(wording("store.no_space_for_copy"))) as refusal:
        offer(machine)
    assert ("TMPDIR" if is_scratch else str(machine.data_dir)) in str(refusal.value)


DISKS = {
    # K3s's folder, which is a link unless it is the usual one; mounts by device; the suggestion
    "ssd": ("mnt/ssd/k3s", {"mnt/ssd": "8:1"}, "mnt/ssd/kvshim"),
    "ssd above its folder": (K3S, {K3S.parent: "8:1"}, K3S.parent / "kvshim"),
    "bind mount": (K3S, {"mnt/ssd": "8:1", K3S: "8:1"}, "mnt/ssd/kvshim"),
    "ssd as its folder": (K3S, {K3S: "8:1"}, ""),
    "link to a whole ssd": ("mnt/ssd", {"mnt/ssd": "8:1"}, ""),
    "home": ("home/pi/k3s", {"home": "8:1"}, ""),
    "one disk": ("srv/k3s", {}, None),
    "subvolume of btrfs": (K3S, {K3S.parent: "0:30"}, None),
}


@pytest.mark.parametrize("case", DISKS)
def test_data_on_another_disk_gets_a_folder_that_is_visible_and_not_uninstalled(
    machine, kine, monkeypatch, case
):
    root, (folder, devices, suggested) = machine.root, DISKS[case]
    if folder != K3S:
        (root / folder).parent.mkdir(parents=True, exist_ok=True)
        (root / K3S).rename(root / folder)
        (root / K3S).symlink_to(root / folder)
    lines = ["1 1 0:30 / / rw - btrfs /dev/mmcblk0 rw\n"]
    for point, device in devices.items():
        (root / point).mkdir(parents=True, exist_ok=True)
        lines.append(f"2 1 {device} / {root / point} rw - btrfs /dev/disk rw\n")
    monkeypatch.setattr(mounts, "MOUNTINFO", root / "mountinfo")
    mounts.MOUNTINFO.write_text("".join(lines))
    monkeypatch.setattr(service, "_HIDDEN", [root / "home"])

    said, warnings = offer(machine)[1], " ".join(printed_plan(machine).warnings)
    for text in (said, warnings):
        assert says(text, wording("setup.other_disk")) is (suggested is not None)
        assert ("#data-on-another-disk" in text) is (suggested == "")
    if suggested:
        assert f"--data-dir={root / suggested} " in said
        assert f"mkdir -m700 {root / suggested} " in warnings
        assert f"ln -sT {root / suggested} {machine.data_dir}" in warnings
        machine.data_dir.symlink_to(root / suggested)
        (root / suggested).mkdir()
        assert not says(offer(machine)[1], wording("setup.other_disk"))
