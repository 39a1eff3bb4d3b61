"""What `kvshim setup` writes: it never loses a key, or shortens a retention."""

from pathlib import Path

import pytest

from kvshim.backup.layout.encryption import KeyFileError, keyring_of, new_backup_key
from kvshim.cluster.membership.setup_messages import SetupReply
from kvshim.config.managed_files import KEY_FLAG, MANAGED_FILES
from kvshim.machine.setup.fetching import adopt
from kvshim.machine.setup.plan import SetupPlan

ONE, TWO, THREE = (new_backup_key() for _ in range(3))
PHRASE, OTHER_PHRASE = "a long passphrase", "another long passphrase"


@pytest.fixture(autouse=True)
def keys(tmp_path, monkeypatch):
    for flag, path in MANAGED_FILES.items():
        monkeypatch.setitem(MANAGED_FILES, flag, tmp_path / path.name)
    return MANAGED_FILES[KEY_FLAG]


def secrets_of(plan, keys):
    return list(keyring_of(plan.files[keys], keys).secrets)


@pytest.mark.parametrize(
    ("old", "new", "merged"),
    [
        ([ONE], [TWO], [TWO, ONE]),
        ([PHRASE], [TWO], [TWO, PHRASE]),
        ([ONE, PHRASE], [TWO, ONE, PHRASE], [TWO, ONE, PHRASE]),
        ([THREE, ONE], [TWO, ONE], [TWO, ONE, THREE]),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_new_key_goes_above_the_old_ones(keys, old, new, merged, encoding):
    keys.write_text("\r\n".join(old), encoding)
    plan = SetupPlan({}, {})
    plan.add_keys("\n".join(new))
    assert secrets_of(plan, keys) == merged


def test_keys_of_a_file_that_the_service_used_before_are_kept(keys, tmp_path):
    (earlier := tmp_path / "earlier.key").write_text(ONE)
    plan = SetupPlan({KEY_FLAG: str(earlier)}, {})
    plan.add_keys(TWO)
    assert secrets_of(plan, keys) == [TWO, ONE]


@pytest.mark.parametrize("old", [ONE, OTHER_PHRASE], ids=["key", "passphrase"])
def test_passphrase_that_could_not_encrypt_above_the_old_secret_is_refused(keys, old):
    keys.write_text(old)
    plan = SetupPlan({}, {})
    with pytest.raises(KeyFileError):
        plan.add_keys(PHRASE)
    assert not plan.files


def test_fetch_keeps_a_longer_retention_and_drops_that_of_an_old_join_command():
    plan = SetupPlan({"backup-keep": "720h"}, {"backup-keep": "24h", "backup-keep-daily": "1h"})
    adopt(plan, SetupReply({"backup-to": "/mnt/nas", "backup-keep": "168h"}, {}, {}))
    assert (plan.settings["backup-keep"], plan.settings["backup-keep-daily"]) == ("720h", "")


def test_retention_of_a_trial_can_be_cleared():
    """A join does that if its cluster has none."""
    plan = SetupPlan({"backup-keep": "24h"}, {"backup-to": "/mnt/nas", "backup-keep": ""})
    assert plan.other_variables == {"KVSHIM_BACKUP_KEEP": ""}
    assert plan.config == SetupPlan({}, {"backup-to": "/mnt/nas"}).config


def test_member_chooses_no_file_setting_or_variable_of_its_own(keys):
    plan = SetupPlan({}, {})
    settings = {"backup-to": "s3://bucket", "data-dir": "/etc", KEY_FLAG: "/etc/shadow"}
    files = {"notify-file": "json://host", "/etc/cron.d/job": "text", "config-file": "text"}
    variables = {"AWS_REGION": "here", "LD_PRELOAD": "/tmp/x", "AWS_A\nLD_PRELOAD": "/tmp/x"}
    adopt(plan, SetupReply(settings, files, variables))
    notify: Path = MANAGED_FILES["notify-file"]
    assert plan.flags == ["--backup-to=s3://bucket", f"--notify-file={notify}"]
    assert (list(plan.files), plan.credentials) == ([notify], {"AWS_REGION": "here"})
