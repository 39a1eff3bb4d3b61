"""Options and helpers for the commands that work on a local node, such as `--data-dir`."""

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import click

from kvshim.base.advice import Step
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.base.text import shell
from kvshim.cli.output import say
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, owners_of
from kvshim.cluster.operator.local_nodes import main_process_data_dir, running_data_dirs
from kvshim.config.normalize import expand_path, resolve_data_dir
from kvshim.config.service_variables import SERVICE_DATA_DIR, service_data_dir
from kvshim.machine.facts.permissions import may_read
from kvshim.store.backend.own_files import OF_A_MEMBER, own_files
from raft.paths import exists, is_dir

_MISTAKEN_VARIABLE = "KVSHIM_DATA_DIR"


def _check_data_dir(context: click.Context, parameter: click.Parameter, directory: Path) -> Path:
    """Reject a data directory that is unreadable or not a directory."""
    source = context.get_parameter_source(parameter.name or "")
    if source is click.core.ParameterSource.DEFAULT and os.environ.get(_MISTAKEN_VARIABLE):
        raise CommandUsageError(
            f"{_MISTAKEN_VARIABLE} is not a kvshim variable: set ETCD_DATA_DIR instead"
        )
    if not may_read(directory):
        raise KvshimError(
            f"only {owners_of(directory)} can access the data directory {directory}: run this"
            " command with sudo"
        )
    if exists(directory) and not is_dir(directory):
        raise KvshimError(
            f"{directory} is not a directory: pass the node's data directory in --data-dir"
        )
    return directory


class FilePath(click.Path):
    """A path option. Expands ~ in --option=~/path, which shells leave alone."""

    def __init__(self) -> None:
        super().__init__(path_type=Path)

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> str | bytes | os.PathLike[str]:
        return super().convert(self._expand(os.fspath(value)), param, ctx)

    def _expand(self, text: str) -> Path:
        return expand_path(text)


class DataDirPath(FilePath):
    """A data directory, resolved as a node resolves the same value."""

    def __init__(self) -> None:
        super().__init__()
        self.readable = False  # `_check_data_dir` says who may read it

    def _expand(self, text: str) -> Path:
        return resolve_data_dir("--data-dir", text)


def _default_data_dir() -> Path:
    """The data directory of a command without --data-dir.

    In order: that of the container's main process; ./NAME.kvshim or ./NAME.etcd of a manually
    started node; that of the systemd service. A NAME.etcd without kvshim's files may be left from
    etcd or etcdutl, so it must not hide any node. Nor does a failed first start hide the service.
    """
    if (in_container := main_process_data_dir()) is not None:
        return in_container
    of_etcd = _folders("*.etcd")
    used = _folders("*.kvshim") or [path for path in of_etcd if _has_own_files(path)]
    found, of_service = _default_or_only(used), service_data_dir()
    if found and not (_has_never_served(found) and exists(of_service)):
        return found
    if exists(of_service):
        return of_service
    if not used and (found := _default_or_only(of_etcd)) and not running_data_dirs():
        return found
    return Path("default.kvshim")


def _folders(pattern: str) -> list[Path]:
    with suppress(PermissionError):  # as with `sudo -u kvshim` in /root
        return [path for path in Path().glob(pattern) if is_dir(path)]
    return []


def _default_or_only(paths: Sequence[Path]) -> Path | None:
    return next((path for path in paths if path.stem == "default" or len(paths) == 1), None)


def _has_own_files(directory: Path) -> bool:
    return may_read(directory) and bool(own_files(directory, *OF_A_MEMBER))


def _has_never_served(directory: Path) -> bool:
    """As after a bare `kvshim` whose port was in use: its log has only the initial members."""
    from kvshim.store.backend.datadir import RAFT_NAME
    from kvshim.store.backend.member_file import Began, read_member
    from raft.storage.entry_file import entries_path

    with suppress(KvshimError, OSError):
        if (note := read_member(directory)) and note.began is Began.FOUNDED:
            of_a_run = entries_path(directory / RAFT_NAME), directory / SOCKET_NAME
            return note.commit_index <= 1 and not any(map(exists, of_a_run))
    return False


def hidden_service_steps(data_dir: Path) -> list[Step]:
    """For a node that does not run, if its directory was only the default in this folder."""
    source = click.get_current_context().get_parameter_source("data_dir")
    service = service_data_dir()
    if source is not click.core.ParameterSource.DEFAULT or data_dir.is_absolute():
        return []
    text = f"move {data_dir} out of this folder, or name the service's directory"
    step = Step(text, _command_for(service), condition="if you mean the service")
    return [step] if exists(service) else []


def data_dir_unless[Command: Callable[..., object]](other: str) -> Callable[[Command], Command]:
    """The option --data-dir, whose default does not matter if the parameter `other` is given."""

    def check(context: click.Context, parameter: click.Parameter, directory: Path) -> Path:
        if context.get_parameter_source(other) is click.core.ParameterSource.COMMANDLINE:
            return directory
        return _check_data_dir(context, parameter, directory)

    return click.option(
        "--data-dir",
        envvar="ETCD_DATA_DIR",
        type=DataDirPath(),
        callback=check,
        default=_default_data_dir,
        metavar="DIR",
        show_default="ETCD_DATA_DIR, the container's data directory, ./NAME.kvshim, ./NAME.etcd,"
        f" or the service's ({SERVICE_DATA_DIR})",
        help="Data directory of the local node.",
    )


data_dir_option = data_dir_unless("")

output_option = click.option(
    "-o", "--output", type=click.Choice(["table", "json"]), default="table", help="Output format."
)


def data_dir_to_read(data_dir: Path) -> Path:
    """The directory for a harmless command: if the default is missing, the one running node's."""
    running = _running_instead_of(data_dir)
    if len(running) > 1:
        raise _choose_data_dir(data_dir, running)
    for found in running:
        say(f"Using the node that runs here: {shell(f'--data-dir={found}')}", file=sys.stderr)
        return found
    return data_dir


def data_dir_to_change(data_dir: Path) -> Path:
    """The directory for a command that changes something. Instead of guessing, it lists nodes."""
    if running := _running_instead_of(data_dir):
        raise _choose_data_dir(data_dir, running)
    return data_dir


def _running_instead_of(data_dir: Path) -> list[Path]:
    """The running nodes' directories, if --data-dir is not given and its default does not exist."""
    source = click.get_current_context().get_parameter_source("data_dir")
    if source is not click.core.ParameterSource.DEFAULT or exists(data_dir):
        return []
    return running_data_dirs()


def _choose_data_dir(default: Path, running: Sequence[Path]) -> KvshimError:
    commands = " or ".join(f"`{_command_for(each)}`" for each in running)
    return KvshimError(
        f"there is no data directory at the default path {default}: to use a node that runs here,"
        f" run {commands}"
    )


def _command_for(data_dir: Path) -> str:
    """The command that is running, with --data-dir added."""
    context = click.get_current_context()
    sudo = "sudo " if "SUDO_USER" in os.environ else ""
    arguments = context.obj[1:] if context.parent else context.obj  # without a subcommand's name
    return f"{sudo}{context.command_path} {shell(f'--data-dir={data_dir}', *arguments)}"


def run_command(command: click.Command, arguments: Sequence[str]) -> int:
    """Run a click command. Raises `CommandUsageError` for an invalid command line.

    Returns the exit code: the result of the command's function, or 0.
    """
    name = f"kvshim {command.name}"
    try:
        code = command.main(list(arguments), prog_name=name, standalone_mode=False, obj=arguments)
    except click.Abort:
        return 130
    except click.ClickException as error:
        context = error.ctx if isinstance(error, click.UsageError) else None
        called = name if context is None else context.command_path
        raise CommandUsageError(f"{error.format_message()} (see {called} --help)") from None
    return code if isinstance(code, int) else 0


class _Runnable(click.Command):
    def __call__(self, arguments: Sequence[str]) -> int:
        return run_command(self, arguments)


def click_command(name: str) -> Callable[[Callable[..., object]], Callable[[Sequence[str]], int]]:
    """Make a function with click's options the `run(arguments)` of its module."""
    return click.command(name, cls=_Runnable)
