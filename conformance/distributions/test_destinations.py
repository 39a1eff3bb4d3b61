"""`kvshim setup` with real S3 servers, and with shares on which root has no say."""

import re
import shlex

import pytest

from conformance.backup.stores import conda_program
from conformance.distributions.machines import Machine
from tests.support.hung_share import needs_share
from tests.support.messages import says, wording
from tests.support.terminal import steps_in

pytestmark = [pytest.mark.timeout(900), pytest.mark.nightly(part="conformance")]

SETUP, BUCKET, FOLDER = "kvshim setup --for k3s", "s3://backups/k3s", "/var/nas/backups/k3s"
TO_SHARE = f"{SETUP} --backup-to {FOLDER} --no-encryption"
KEY_ID, SECRET = "GK" + "1d" * 12, "5e" * 32
NEW_ID, NEW_SECRET = "GK" + "2d" * 12, "6e" * 32
PAUSE = "pause"
"""Not an answer: the restore watches the backups before its next question."""
GARAGE = f"""
metadata_dir = "/var/garage/meta"
data_dir = "/var/garage/data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "{"00" * 32}"
[s3_api]
s3_region = "garage"
api_bind_addr = "0.0.0.0:9000"
"""


def run(machine: Machine, command: str, *answers: str, code: int = 0) -> str:
    """On a terminal that does not echo, so that the output has only what kvshim shows."""
    typed = "".join(f"{answer}\n" for answer in answers)
    terminal = f"script -E never -qec {shlex.quote(command)} /dev/null"
    # `getpass` discards what was typed ahead.
    keyboard = (
        f'while read -r line; do sleep 2; [[ $line = {PAUSE} ]] && sleep 15 || echo "$line"; done'
    )
    output = machine.run(f"{keyboard} | {terminal}" if answers else command, typed, code)
    print(f"{machine.name}# {command}\n{output}")
    assert not re.search("|".join((KEY_ID, SECRET, NEW_ID, NEW_SECRET)), output)
    return output.replace("\r", "")


def printed(command: str, output: str) -> str:
    return re.search(rf"(?m)^ *(kvshim {command} .*)", output)[1]


def serve(machine: Machine, command: str) -> None:
    machine.run(f"setsid {command} < /dev/null &>> /run/lab/shared/bucket.log &")
    machine.run("until (: < /dev/tcp/127.0.0.1/9000) 2> /dev/null; do sleep 0.1; done")


def mount(machine: Machine, options: str) -> None:
    machine.run(
        "mkdir -p /var/nas /run/lab/shared/export; ! mountpoint -q /var/nas || umount -l /var/nas"
    )
    machine.run(
        f"bindfs {options} -o attr_timeout=0,nonempty /run/lab/shared/export /var/nas &> /dev/null"
    )


def serve_garage(machine: Machine) -> str:
    """Both keys may use the bucket. Returns the program."""
    garage = conda_program("garage")
    machine.write("/etc/garage.toml", GARAGE)
    serve(machine, f"{garage} server")
    machine.run(f"""
        garage() {{ {garage} "$@"; }}
        garage layout assign -z one -c 1G $(garage node id -q | cut -c1-16)
        garage layout apply --version 1; garage bucket create backups
        garage key import --yes {KEY_ID} {SECRET}; garage key import --yes {NEW_ID} {NEW_SECRET}
        for key in {KEY_ID} {NEW_ID}; do garage bucket allow --read --write backups --key $key; done
    """)
    return garage


def serve_with_own_ca(machine: Machine) -> None:
    """Its certificate is /root/ca.crt."""
    machine.run(
        "mkdir -p /var/buckets/backups; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=store"
        f" -addext subjectAltName=IP:127.0.0.1,IP:{machine.address}"
        " -addext basicConstraints=CA:FALSE -out ca.crt -keyout key"
    )
    options = f"--auth-key={KEY_ID},{SECRET} --addr=0.0.0.0:9000 --cert=ca.crt --key=key"
    serve(machine, f"{conda_program('rclone')} serve s3 /var/buckets {options}")


def leave_backups(machine: Machine, endpoint: str, *variables: str) -> None:
    """Those of a cluster that has stopped."""
    keys = f"AWS_ACCESS_KEY_ID={KEY_ID}", f"AWS_SECRET_ACCESS_KEY={SECRET}"
    machine.write("/root/s3.env", "\n".join((f"AWS_ENDPOINT_URL={endpoint}", *keys, *variables)))
    run(machine, f"{SETUP} --no-encryption --backup-to {BUCKET} --credentials-file s3.env")
    machine.run("systemctl stop kvshim")


def test_garage_is_reached_despite_wrong_answers_and_gets_a_new_key(boot):
    one, two = boot(2)
    garage = serve_garage(one)
    endpoint = f"http://{one.address}:9000"
    first, second = (BUCKET, f"{endpoint}/backups", "", KEY_ID, SECRET), ("", "", "garage", "", "")
    said = run(one, SETUP, *first, *second, "y", "", "")
    assert says(said, f"{BUCKET} at {endpoint} " + wording("object_store.other_region"))
    run(two, printed("join", one.run("kvshim add-node")))

    profile = f"[default]\naws_access_key_id = {NEW_ID}\naws_secret_access_key = {NEW_SECRET}\n"
    one.write("/root/credentials", profile)
    run(two, printed("setup", run(one, "kvshim setup --credentials-file credentials")))
    one.run(f"{garage} key delete --yes {KEY_ID}")
    for machine in (one, two):
        machine.run("kvshim backup now")


def test_private_ca_in_the_home_of_root_is_moved_as_advised(boot):
    [machine] = boot(1)
    serve_with_own_ca(machine)
    first = BUCKET, "https://127.0.0.1:9000", "", KEY_ID, SECRET
    said = run(
        machine, f"{SETUP} --no-encryption", *first, "", "", "", "/root/ca.crt", "", "", code=1
    )
    assert says(said, wording("object_store.unknown_ca"))
    assert says(said, wording("setup.file_unreadable", path="/root/ca.crt"))

    copy, set_variable = steps_in(said)
    machine.run(copy.command)
    variables = re.search(r"AWS_CA_BUNDLE=[^,]+", set_variable.line)[0]
    variables += f" AWS_ENDPOINT_URL={first[1]} AWS_ACCESS_KEY_ID={KEY_ID}"
    machine.write("/root/s3.env", f"export {variables} AWS_SECRET_ACCESS_KEY={SECRET}\n")
    run(machine, f"{SETUP} --no-encryption --backup-to {BUCKET} --credentials-file s3.env")


def test_restore_asks_again_after_a_wrong_path_and_for_a_private_ca(boot):
    old, new = boot(2)
    serve_with_own_ca(old)
    endpoint, ca = f"https://{old.address}:9000", "/etc/store.crt"
    for machine in (old, new):
        machine.write(ca, old.run("cat ca.crt"))
    leave_backups(old, endpoint, f"AWS_CA_BUNDLE={ca}")

    first = "s3://backups/typo", endpoint, "", KEY_ID, SECRET
    with_ca, with_path = ("", "", "", ca, "", ""), (BUCKET, *[""] * 5)
    run(new, "kvshim restore", *first, *with_ca, *with_path, "", "yes", "", "")


def test_restore_tries_a_new_bucket_first_and_reads_the_old_one_with_its_own_key(boot):
    old, new = boot(2)
    garage, endpoint = serve_garage(old), f"http://{old.address}:9000"
    leave_backups(old, endpoint, "AWS_REGION=garage")
    old.run(f"""
        {garage} bucket deny --read --write backups --key {NEW_ID}
        {garage} bucket create other; {garage} bucket allow --read --write other --key {NEW_ID}
    """)

    source = BUCKET, endpoint, "garage", KEY_ID, SECRET
    typo, right = ("s3://othre/k3s", "", "", NEW_ID, NEW_SECRET), ("s3://other/k3s", *[""] * 4)
    run(new, "kvshim restore", *source, PAUSE, *typo, *right, "yes", "yes", "", "")

    new.run(f"grep -q {NEW_ID} /etc/default/kvshim")


@needs_share
def test_share_that_refuses_chown_needs_no_step_also_at_a_join(boot):
    one, two = boot(2)
    mount(one, "--chown-deny")
    one.run(f"mkdir -p {FOLDER}; chmod 777 /var/nas/backups")  # as its user may have prepared it
    run(one, TO_SHARE)
    line = printed("join", one.run("kvshim add-node"))
    two.run(f"useradd --system kvshim; mkdir -p {FOLDER}")
    assert says(run(two, line, code=1), wording("setup.share_missing_at_join"))
    mount(two, "--chown-deny")
    run(two, line)


@needs_share
@pytest.mark.parametrize("options", ["--chown-deny", "--chown-ignore --force-user=0"])
def test_share_that_only_root_can_write_is_opened_as_advised(boot, options):
    [machine] = boot(1)
    mount(machine, options)
    refusal = run(machine, TO_SHARE, code=1)
    assert says(refusal, wording("setup.cannot_write", uid=2379))
    machine.run("test ! -e /etc/default/kvshim")
    on_server, remount, _ = steps_in(refusal)
    machine.run(on_server.command.replace("/var/nas", "/run/lab/shared/export"))
    if "--force-user" in options:
        mount(machine, f"--chown-ignore --force-user={re.search('uid=([0-9]+)', remount.line)[1]}")
    run(machine, TO_SHARE)


@needs_share
def test_join_on_a_share_that_shows_root_as_the_owner_names_the_mount_option(boot):
    one, two = boot(2)
    mount(one, "--chown-ignore --force-user=2379")
    run(one, TO_SHARE)
    mount(two, "--chown-ignore --force-user=0 --perms=go+rX")
    said = run(two, printed("join", one.run("kvshim add-node")), code=5)
    assert says(said, wording("backup_access.mount_option", uid=2379))
    mount(two, "--chown-ignore --force-user=2379")
    run(two, "kvshim setup")


@needs_share
def test_local_backups_move_to_a_share_without_new_uids(boot):
    one, two = machines = boot(2)
    two.run("useradd --system other")
    for machine in machines:
        machine.run("useradd --system kvshim")  # as the package does
        mount(machine, "")
    run(one, SETUP)
    run(two, printed("join", one.run("kvshim add-node")))
    one.write("/root/backup.key", "a passphrase of my own\n")

    said = run(
        one, f"kvshim setup --backup-to {FOLDER} --backup-key-file backup.key || test $? = 5"
    )
    outputs = said, run(two, printed("setup", said))

    for machine, output in zip(machines, outputs, strict=True):
        assert says(output, wording("setup.local_backups_stay", kind="unencrypted"))
        machine.run(steps_in(output)[0].command)
        machine.run("test ! -e /var/backups/kvshim; kvshim backup now; kvshim status --check")

    said = run(one, "kvshim setup --no-encryption")
    assert says(said, wording("setup.key_stays"))
    said = run(one, f"{steps_in(said)[0].command} || test $? = 5")  # status warns of the change
    run(two, f"{printed('setup', said)} || test $? = 5")
    assert "encrypted" not in re.search("Sent .*", run(one, "kvshim setup || test $? = 5"))[0]


@needs_share
def test_root_reads_the_backups_on_a_share_that_treats_it_as_nobody(boot):
    [machine] = boot(1)
    mount(machine, "")
    run(machine, TO_SHARE)
    squashed = "setpriv --bounding-set=-dac_override,-dac_read_search"
    machine.run(f"{squashed} cat {FOLDER}/kvshim-backups", code=1)

    for mode in (700, 755):  # as `setup` makes it, and as its user may have
        machine.run(f"chmod {mode} {FOLDER}")
        for command in (
            f"backup list {FOLDER}",
            f"backup verify {FOLDER}",
            f"history --from {FOLDER}",
            f"restore --from {FOLDER} --data-dir /root/restored-{mode} --allow-running",
        ):
            run(machine, f"{squashed} kvshim {command}")
    assert machine.run("find /root/restored-* ! -user root") == ""
