"""The key, the recipients, the folder and its uid."""

import os
import pwd
import re
from pathlib import Path

import pytest

from kvshim.backup.destination import access
from kvshim.backup.layout.encryption import new_backup_key
from kvshim.base.advice import one_line
from kvshim.base.errors import KvshimError
from kvshim.cli.terminal import TERMINAL
from kvshim.config.managed_files import KEY_FLAG, MANAGED_FILES
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.facts.state import STATE_FLAG
from kvshim.machine.join import joining
from kvshim.machine.setup.plan import SetupPlan
from kvshim.pki.tokens import JoinToken
from tests.machine.facts.made_up import MadeUpHost
from tests.machine.setup.setup_operator import operating
from tests.support.messages import pattern, says, wording

SHARE = "/mnt/nas/kvshim"


@pytest.fixture
def operator(tmp_path, monkeypatch):
    with operating(tmp_path, monkeypatch) as made:
        yield made


@pytest.fixture
def nas(tmp_path, monkeypatch):
    """A mount point; its sibling `bare` has nothing mounted."""
    for name in ("nas", "bare"):
        (tmp_path / name).mkdir()
    monkeypatch.setattr("kvshim.machine.services.service._HIDDEN", [])
    monkeypatch.setattr(os.path, "ismount", lambda path: path in (tmp_path / "nas", Path("/")))
    return tmp_path / "nas"


@pytest.mark.parametrize("answers", [["y"], ["YES"], ["", "ok", "yes"]])
def test_key_that_was_shown_is_used_after_any_yes(operator, answers):
    operator.types(*answers)
    (chosen := operator.choices(SHARE)).choose_key()
    shown = re.findall(r"AGE-SECRET-KEY-1\w+", os.read(operator.screen, 4096).decode())
    assert chosen.plan.files[MANAGED_FILES[KEY_FLAG]].split() == shown


def test_key_that_was_not_saved_is_not_used(operator):
    operator.types("no", "yes")
    with pytest.raises(KvshimError):
        (chosen := operator.choices(SHARE)).choose_key()
    assert not chosen.plan.files


def test_key_of_a_run_that_has_failed_later_is_used_again(operator):
    MANAGED_FILES[KEY_FLAG].write_text(new_backup_key())
    operator.types()
    (chosen := operator.choices(SHARE)).choose_key()
    assert (chosen.plan.files, chosen.plan.changed[KEY_FLAG]) == ({}, str(MANAGED_FILES[KEY_FLAG]))


def test_no_encryption_says_that_a_key_stays(operator, capsys):
    """conformance/distributions follows the step."""
    operator.saved = {KEY_FLAG: "/etc/kvshim/backup.key"}
    operator.choices(SHARE, no_encryption=True).choose_key()
    assert says(capsys.readouterr().out, wording("setup.key_stays"))


def test_web_address_of_an_own_ntfy_is_answered_with_forms_that_are_accepted(operator, capsys):
    operator.types("https://127.0.0.1:8080/alerts", "none", "")
    operator.choices().choose_recipients()
    forms = re.findall(r"\w+://HOST/[A-Z]+", capsys.readouterr().out)
    assert len(forms) == 3
    (file := operator.folder / "urls").write_text(
        "\n".join(form.replace("HOST", "127.0.0.1:8080") for form in forms)
    )
    chosen = operator.choices()
    chosen.options.given["notify-file"], operator.is_at_terminal = str(file), False
    chosen.choose_recipients()


def test_folder_may_be_two_levels_deep_and_is_asked_again_if_it_is_not_mounted(operator, nas):
    operator.types(f"{nas.with_name('bare')}/kvshim", f"{nas}/backups/k3s")
    assert operator.chooses(dry_run=True).new_folder == nas / "backups/k3s"
    assert not any(nas.iterdir())


def test_join_refuses_a_bare_mount_point(nas, tmp_path, monkeypatch):
    machine = MadeUpHost.below(tmp_path, monkeypatch)
    flags = [f"--data-dir={machine.data_dir}", "--setup-for=k3s", f"--backup-to={tmp_path}/bare"]
    config, token = service_settings.config_of(flags), JoinToken(bytes(16), "0" * 64)
    with pytest.raises(KvshimError, match=pattern(wording("setup.share_missing_at_join"))):
        joining.check_before_joining(TERMINAL, config, token, "192.0.2.1:2380", replaces=False)


@pytest.mark.parametrize(
    ("url", "users", "saved", "expected"),
    [
        ("/missing", {"kvshim": 998}, {}, 2379),
        ("s3://bucket", {"kvshim": 998}, {}, 2379),
        ("", {}, {}, 2379),
        ("/missing", {"kvshim": 998, "other": 2379}, {}, 998),
        ("/missing", {"other": 2379, "last": 999}, {}, 998),
        ("/of-5000", {"kvshim": 998}, {}, 5000),
        ("/of-5000", {"kvshim": 998, "other": 5000}, {}, 2379),
        ("/of-0", {"kvshim": 998}, {}, 2379),
        ("/of-5000", {"kvshim": 998}, {STATE_FLAG: "existing"}, 998),
    ],
)
def test_user_that_has_never_had_data_takes_a_shared_uid(monkeypatch, url, users, saved, expected):
    entries = [pwd.struct_passwd((name, "", uid, uid, "", "", "")) for name, uid in users.items()]
    owners = {f"/of-{uid}": os.stat_result((0, 0, 0, 0, uid, *[0] * 5)) for uid in (0, 5000)}
    with monkeypatch.context() as patch:
        patch.setattr(service_state, "is_enabled", lambda: False)
        patch.setattr(pwd, "getpwall", lambda: entries)
        patch.setattr(Path, "stat", lambda path, **_: owners.get(str(path)) or os.stat(path))
        assert SetupPlan(saved, {"backup-to": url}).uid == expected


MOUNT_OPTION = wording("backup_access.mount_option", uid=2379, mount="/mnt/my nas")


@pytest.mark.parametrize(
    ("mount", "expected"),
    [
        ("//nas/share {} cifs rw,uid=0", [MOUNT_OPTION]),
        ("/dev/sdb1 {} exfat rw", [MOUNT_OPTION]),
        (
            "nas:/export/all {} nfs4 rw",
            [
                wording("backup_access.chown_on_server", server="nas")
                + ": `mkdir -p /export/all/kvshim && chown 2379 /export/all/kvshim`"
            ],
        ),
        ("nas: {} fuse.sshfs rw", [wording("backup_access.chown"), MOUNT_OPTION]),
        ("/dev/sdb1 {} ext4 rw", [wording("backup_access.chown") + "…'/mnt/my nas/kvshim'`"]),
        ("nas:/export {} nfs4 ro", [wording("backup_access.read_only", mount="/mnt/my nas")]),
    ],
)
def test_advice_about_an_owner_fits_the_file_system(tmp_path, monkeypatch, mount, expected):
    mounts = ["/dev/sda1 / ext4 rw", "systemd-1 {} autofs rw", mount, "none /mnt/my tmpfs rw"]
    fields = map(str.split, mounts)
    lines = (f"1 1 0:1 / {point} {mode} - {kind} {of} rw" for of, point, kind, mode in fields)
    (file := tmp_path / "mounts").write_text("\n".join(lines).replace("{}", r"/mnt/my\040nas"))
    monkeypatch.setattr("raft.mounts.MOUNTINFO", file)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    steps = access.owner_steps(Path("/mnt/my nas/kvshim"), 2379)
    assert all(says(one_line([step]), text) for step, text in zip(steps, expected, strict=True))
