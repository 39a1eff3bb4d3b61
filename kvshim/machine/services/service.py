"""Installs the node as a systemd service, which runs now and after each boot.

The flags become variables in /etc/default/kvshim, where an operator changes them. The Debian
package includes the unit. Without the package, one is written for the installed binary.
"""

import os
import platform
import pwd
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Final

from kvshim.admin.calls import STATUS, StatusRequest
from kvshim.base.text import shell
from kvshim.cluster.operator.admin_socket import AdminError, NotBegun
from kvshim.config.arguments import parse_arguments
from kvshim.config.backup_url import BackupUrl
from kvshim.config.build_datastore import checked_endpoint
from kvshim.config.environment import as_flags
from kvshim.config.errors import UsageError
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import ClusterState
from kvshim.config.service_variables import (
    SERVICE_BACKUP_DIR,
    SERVICE_DATA_DIR,
    VARIABLES,
    data_dir_of_variables,
    variables_text,
    with_variables,
)
from kvshim.config.values import parse_strings
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.facts.verdict import BACKUP_ADVICE
from kvshim.machine.root_shell import PUBLIC_UMASK, make_parent, root_environment
from kvshim.machine.services import systemd
from kvshim.machine.services.guard import (
    ProcedureGuard,
    guarded,
    refuse_running_procedure,
    uninterrupted,
)
from kvshim.machine.services.restart_consent import RestartConsent
from kvshim.machine.services.service_protections import refuse_new_drops
from kvshim.machine.services.service_urls import share_url_files, unusable_url_files
from kvshim.machine.services.systemd import ServiceError, quoted
from kvshim.store.backend.datadir import DataDir, InUse, require_mounted, unrelated_files
from kvshim.store.backend.member_file import Began, read_member
from raft.paths import exists, is_dir

USER: Final = "kvshim"

_HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""Directories that the unit hides from the program."""

_PROTECTED: Final = ("/boot/", "/efi/", "/etc/", "/usr/")
"""Directories that are read-only even with ProtectSystem=full."""

_SYSTEM_FOLDERS: Final = (
    *("/", "/boot", "/etc", "/media", "/mnt", "/opt", "/run", "/srv"),
    *("/usr", "/usr/local", "/var", "/var/lib", "/var/log"),
)


START_SECONDS: Final = 15.0
"""After this long, ask the node whether it is waiting for other members, which may take forever."""

START_SECONDS_MAX: Final = 300.0

_FIRST_BACKUP_SECONDS: Final = 5.0

_FAILED_START_SECONDS_MAX: Final = 90.0
"""A node looks for a copy of its store for a minute before it exits."""


class _Start(Enum):
    """How far the service got."""

    READY = auto()
    WAITS_FOR_MEMBERS = auto()
    UNFINISHED = auto()


def install_service(dialog: Dialog, arguments: Sequence[str], *, allows_outage: bool) -> None:
    """The procedure of `kvshim install-service`. Raises `KvshimError`."""
    checked_endpoint(parse_arguments(arguments).settings)
    flags = service_settings.with_service_settings(as_flags(arguments, os.environ))
    loaded = load(*service_settings.with_url_as_variable(flags))
    if not isinstance(loaded, LoadedConfig):
        raise UsageError("pass --help or --version without install-service")
    data_dir = loaded.config.data_dir
    check(data_dir)
    refuse_running_procedure(dialog)
    if failures := unusable_url_files(parse_arguments(arguments).settings.texts):
        raise ServiceError("; ".join(failures))
    has_file = parse_arguments(flags).settings.given("config-file")
    allowed = refuse_new_drops([*arguments, *flags] if has_file else flags)
    if not service_settings.holds_data(data_dir) and not has_file and "name" not in loaded.given:
        flags.append(f"--name={platform.node() or loaded.config.name}")
    RestartConsent(dialog, allows_outage).require()
    with guarded(dialog) as guard:
        install(guard, flags, data_dir, allowed)
    warn_of_failing_backups(dialog, flags)


def warn_of_failing_backups(dialog: Dialog, flags: Sequence[str]) -> None:
    """Wait a moment for the running node to try its backup destination."""
    config, deadline = service_settings.config_of(flags), time.monotonic() + _FIRST_BACKUP_SECONDS
    while config.backup is not None and time.monotonic() < deadline:
        try:
            view = node_at(config.data_dir).call(STATUS, StatusRequest(reuses_check=True)).view
        except AdminError:
            return
        own = [each for each in view.backups or () if each.member_id == view.member_id]
        if own and own[0].error:
            dialog.say(f"Warning: the node cannot send backups: {own[0].error}")
        if not view.leader_id or (own and (own[0].error or own[0].sent_ms)):
            return
        time.sleep(0.2)


def require_root_and_systemd() -> None:
    """Raises `ServiceError`."""
    if not service_state.has_systemd():
        raise ServiceError(
            "cannot install a service, because systemd is not running: run kvshim directly"
        )
    if os.geteuid() != 0:
        raise ServiceError("installing a service needs root: run this command with sudo")


def check(data_dir: Path) -> None:
    """Raise `KvshimError` if machine, program or data directory cannot be used for a service."""
    require_root_and_systemd()
    program = Path(sys.argv[0]).absolute()
    for path in (program, Path(sys.prefix), Path(sys.base_prefix)):
        if is_hidden(path):
            raise ServiceError(
                f"the service cannot access {path}: install kvshim system-wide, for example in"
                " /opt/kvshim"
            )
    if not (_has_user() or shutil.which("useradd", path=root_environment()["PATH"])):
        raise ServiceError(
            f"useradd is not installed, so nothing was changed: create the system user {USER}, with"
            " a group of that name"
        )
    _check_data_dir(data_dir.absolute())


def _check_data_dir(data_dir: Path) -> None:
    if is_hidden(data_dir):
        raise ServiceError(
            f"the service cannot access {data_dir}: omit --data-dir to use {SERVICE_DATA_DIR}, or"
            " pass a directory outside /home, /root and /tmp"
        )
    _check_links(data_dir)
    before = data_dir_of_variables()
    if (
        before != data_dir
        and service_settings.holds_data(before)
        and not service_settings.holds_data(data_dir)
    ):
        raise ServiceError(
            f"the service has its data in {before}: to move it, stop the service, move the"
            f" directory to {data_dir}, and run this again"
        )
    note = read_member(data_dir) if before != data_dir and service_settings.is_installed() else None
    if note is not None and note.began is Began.REHEARSED:
        raise ServiceError(
            f"{data_dir} holds a restore rehearsal, which must not replace the service's node: run"
            " kvshim directly to start it"
        )
    try:
        others = unrelated_files(data_dir)
    except OSError as error:
        raise ServiceError(f"cannot use {data_dir}: {error.strerror or error}") from None
    if (
        others
        and str(data_dir.resolve()) in _SYSTEM_FOLDERS
        and not service_settings.holds_data(data_dir)
    ):
        raise ServiceError(
            f"the service's user would become the owner of {data_dir}, which other programs use:"
            f" pass a directory of its own, such as --data-dir={shell(data_dir / 'kvshim')}"
        )


def _check_links(data_dir: Path) -> None:
    require_mounted(data_dir)
    if is_hidden(target := _target_of(data_dir)):
        raise ServiceError(
            f"{data_dir} leads to {target}, which the service cannot access: move that directory"
            " outside /home, /root and /tmp, and change the link"
        )
    if data_dir != SERVICE_DATA_DIR or not data_dir.is_symlink() or not is_dir(target):
        return
    # A service that the package alone has set up lacks the setting that forbids a new cluster.
    usual_disks = {path.stat().st_dev for path in (data_dir.parent, Path("/"))}
    if target.stat().st_dev in usual_disks and not any(target.iterdir()):
        raise ServiceError(
            f"{data_dir} is a link to {target}, which is empty and not on another disk: mount its"
            f" disk, or to start a new node there, pass {shell(f'--data-dir={target}')}"
        )


def open_between_starts(dialog: Dialog, data_dir: Path) -> DataDir:
    """`DataDir.open` for a node that systemd keeps restarting. Each start locks the directory.

    Stopping the service would harm a healthy member, if this is the wrong machine.
    """
    make_parent(data_dir)
    deadline = None
    while True:
        try:
            return DataDir.open(data_dir)
        except InUse:
            if not service_state.is_starting() or (deadline and time.monotonic() > deadline):
                raise
        if deadline is None:
            deadline = time.monotonic() + _FAILED_START_SECONDS_MAX
            dialog.say("Waiting for the kvshim service, which is trying to start.", kind=Said.ASIDE)
        time.sleep(0.2)


def install(
    guard: ProcedureGuard,
    flags: Sequence[str],
    data_dir: Path,
    credentials: Mapping[str, str] | None = None,
) -> None:
    """Write the files, give the data to the service's user, and start the service.

    `credentials` are further variables for it. Raises `ServiceError` after restoring the previous
    settings, unless the start is only slow.
    """
    texts = service_settings.settings_in(flags)
    os.umask(PUBLIC_UMASK)  # unit files are readable by all users
    make_user()
    user = _user_for(guard, texts)
    drop_in = _drop_in_sections(data_dir.absolute(), user, texts.get("backup-to", ""))
    before = systemd.ServiceState.now()
    try:
        texts |= share_url_files(guard, texts, USER, _service_may_read)
        _make_local_backup_folder(texts.get("backup-to", ""), user)
        systemd.stop()
        systemd.write_unit()
        systemd.write(systemd.DROP_IN, "".join(drop_in))
        _save_settings(texts, credentials)
        make_parent(data_dir)
        systemd.chown_data(data_dir, user, parse_strings(texts.get("log-outputs", "")))
        systemd.start()
        outcome = _wait_for_start(guard, data_dir)
    except BaseException as error:
        with uninterrupted():
            before.restore(data_dir)
        if not isinstance(error, (ServiceError, OSError)):
            raise
        if isinstance(error, OSError):
            error = ServiceError(f"cannot write {error.filename}: {error.strerror}")
        raise ServiceError(f"{error}; the previous service configuration was restored") from None
    if (note := read_member(data_dir)) and note.wait.kind:
        _raise_wait(data_dir)
    has_data = outcome is _Start.READY or _belongs_to_cluster(data_dir)
    # From now on an empty directory means that its disk is not mounted.
    if has_data and (file := texts.get("config-file")):
        _advise_existing(guard, file)
    elif has_data:
        state = ClusterState(texts.get("initial-cluster-state", "new"))
        _save_settings({"initial-cluster-state": state.without_founding.value})
    again = (
        "run kvshim install-service again once it is running: until then, it creates a new empty"
        " cluster if its disk is not mounted"
    )
    match outcome:
        case _Start.READY:
            guard.say(f"The kvshim service is running; its settings are in {VARIABLES}.")
        case _Start.WAITS_FOR_MEMBERS:
            guard.say("The kvshim service is waiting for other members: kvshim status lists them.")
            if not has_data:
                guard.say(f"It has no data yet; {again}.")
        case _Start.UNFINISHED:
            raise ServiceError(
                f"the service is installed, but still starting after {START_SECONDS_MAX:g} seconds:"
                f" see journalctl -u kvshim{'' if has_data else f', and {again}'}"
            )
    for failure in unusable_url_files(texts):  # as on a joining node, which inherits the flags
        guard.say(
            f"Warning: {failure}; correct that, then run kvshim install-service", kind=Said.ASIDE
        )
    if _lacks_backups(flags, data_dir):
        guard.say(BACKUP_ADVICE)


def _raise_wait(data_dir: Path) -> None:
    """A node whose data is outdated tells systemd that it is ready, and refuses every call."""
    try:
        node_at(data_dir).call(STATUS, StatusRequest(reuses_check=True))
    except AdminError as refusal:
        error = ServiceError(f"the service is installed, but {refusal.finding}")
        raise error.with_advice(refusal.steps) from None


def _make_local_backup_folder(backup_to: str, user: str) -> None:
    """A joining node inherits only the flag. Any other folder may be on an unmounted share."""
    folder = BackupUrl(backup_to).written_path
    if folder == SERVICE_BACKUP_DIR and not os.path.lexists(folder):
        folder.mkdir(mode=0o700, parents=True)
        shutil.chown(folder, user)


def _lacks_backups(flags: Sequence[str], data_dir: Path) -> bool:
    """True if backups are off. Front ends and rehearsals do not need them."""
    config, note = service_settings.config_of(flags), read_member(data_dir)
    if config.datastore_endpoint:
        return False
    is_exempt = note is not None and (note.log_move.is_done or note.began is Began.REHEARSED)
    return config.backup is None and not is_exempt


def _wait_for_start(dialog: Dialog, data_dir: Path) -> _Start:
    """Wait until the node is ready, or is waiting for other members. Raises `ServiceError`."""
    deadline = time.monotonic() + START_SECONDS_MAX
    if systemd.wait_until_ready(START_SECONDS):
        return _Start.READY
    dialog.say("The kvshim service is still starting.", kind=Said.ASIDE)
    while not _needs_others(data_dir):
        if systemd.wait_until_ready(1.0):
            return _Start.READY
        if time.monotonic() > deadline:
            return _Start.UNFINISHED
    return _Start.WAITS_FOR_MEMBERS


def _needs_others(data_dir: Path) -> bool:
    """True if the node is running, and its cluster has other members."""
    try:
        status = node_at(data_dir).call(STATUS, StatusRequest(reuses_check=True))
    except NotBegun:
        return True
    except AdminError:
        return False
    return len(status.view.members) > 1


def _belongs_to_cluster(data_dir: Path) -> bool:
    """False for a member that has files, but is still waiting for the other initial members."""
    note = read_member(data_dir)
    return bool(note and note.member_id) or exists(data_dir / "joined.json")


def _advise_existing(dialog: Dialog, file: str) -> None:
    """Advise the setting that `install` adds automatically if there is no config file."""
    loaded = load([f"--config-file={file}"], {})
    if not isinstance(loaded, LoadedConfig):
        return
    state = loaded.config.initial_cluster_state
    if state is not state.without_founding:
        dialog.say(
            f"Add this line to {file}: initial-cluster-state: {state.without_founding.value}"
        )
        dialog.say("Without it, the node creates a new empty cluster if its disk is not mounted.")


def _save_settings(texts: Mapping[str, str], others: Mapping[str, str] | None = None) -> None:
    """Write settings, named like their flags, to the service's variables."""
    variables = {env_name(BY_NAME[name]): text for name, text in texts.items()}
    variables |= others or {}
    before = variables_text(VARIABLES) if exists(VARIABLES) else ""
    systemd.write(VARIABLES, with_variables(before, variables), mode=0o600)


def is_hidden(path: Path) -> bool:
    return any(path.is_relative_to(hidden) for hidden in _HIDDEN)


def _target_of(path: Path) -> Path:
    """The path without links. `Path.resolve` would raise `RuntimeError` for a loop."""
    return Path(os.path.realpath(path))


def _has_user() -> bool:
    with suppress(KeyError):
        return bool(pwd.getpwnam(USER))
    return False


def make_user() -> None:
    """Create the service's user if it is missing."""
    if not _has_user():
        command = ["useradd", "--system", "--user-group", "--no-create-home"]
        command += ["--home-dir", str(SERVICE_DATA_DIR), "--shell", "/usr/sbin/nologin", USER]
        done = subprocess.run(
            command, env=root_environment(), capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise ServiceError(f"cannot create the user {USER}: {done.stderr.strip()}")


def _user_for(dialog: Dialog, texts: Mapping[str, str]) -> str:
    """The service's user: root if only root may read a key in the settings, such as kubeadm's."""
    for name, path in texts.items():
        is_key = name.endswith("-file") and name not in systemd.URL_COPIES
        if is_key and os.path.exists(path) and not _may_read(path):
            dialog.say(
                f"The service runs as root, because the user {USER} cannot read {path}.",
                kind=Said.ASIDE,
            )
            return "root"
    return USER


def _service_may_read(path: Path) -> bool:
    return not is_hidden(path) and not is_hidden(path.resolve()) and _may_read(str(path))


def _may_read(path: str) -> bool:
    result = subprocess.run(
        ["test", "-r", path], user=USER, group=USER, extra_groups=[], check=False
    )
    return result.returncode == 0


def _drop_in_sections(data_dir: Path, user: str, backup_to: str) -> Iterator[str]:
    """Sections of the drop-in: settings of this node that the unit lacks."""
    for path in dict.fromkeys((data_dir, _target_of(data_dir))):  # systemd follows no link here
        if path != SERVICE_DATA_DIR:
            yield f"[Unit]\nRequiresMountsFor={quoted(path)}\n"
    yield f"[Service]\nUser={user}\n"
    if user != USER:  # the unit drops root's capability to access other users' files
        yield "CapabilityBoundingSet=CAP_DAC_OVERRIDE\n"
    if data_dir != SERVICE_DATA_DIR:
        yield f"StateDirectory=\nReadWritePaths={quoted(data_dir)}\n"
    elif data_dir.is_symlink():
        # systemd refuses a link as StateDirectory. With "-", the node reports a missing disk.
        yield f"StateDirectory=\nReadWritePaths=-{data_dir}\n"
    folder = BackupUrl(backup_to).written_path
    if f"{folder}/".startswith(_PROTECTED):
        yield f"ReadWritePaths=-{quoted(folder)}\n"
    elif folder.is_absolute():  # systemd would hang with a share in ReadWritePaths=
        yield "ProtectSystem=full\n"
