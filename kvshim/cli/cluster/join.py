"""`kvshim join <address>#<token>`: makes this machine a member of a cluster, then starts it.

The token is a secret, and other users of the machine can read arguments. So the token may be left
out: then the command asks at a prompt, or reads stdin or `--token-file`. All other flags are those
of the node that is started.
"""

import getpass
import os
import platform
import re
import sys
from collections.abc import Callable, MutableMapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cli import service
from kvshim.cli.become_node import become_node
from kvshim.cli.cluster.replaced_clusters import REPLACE_CLUSTER, parse_cluster_ids
from kvshim.cli.commands import Option, Syntax
from kvshim.cli.output import say
from kvshim.cluster.joining.joiner import (
    JoinRefused,
    Newcomer,
    TokenUnusable,
    calls_before_joining,
    host_of_member,
    host_towards,
    in_place_of,
    join,
    listen_url,
    refuse_first_node,
    url_of,
)
from kvshim.cluster.membership.detected_address import DetectedAddress, flags_name_host
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.own_address import PEER_PORT
from kvshim.config import ClusterState, Config, LoadedConfig, load
from kvshim.config.arguments import parse_arguments
from kvshim.config.environment import as_flags, given_variables
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.config.joiner_flags import advertised
from kvshim.config.own_host import own_host
from kvshim.config.url import ANYWHERE, Scheme, Url, parse_urls
from kvshim.machine.facts import service_settings, service_state
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from raft.paths import exists
from raft.text_files import read_text

SYNTAX = Syntax(
    "HOST:PORT[#TOKEN] [options] [flags]",
    "Make this machine a member of a cluster, and start the node. To get the full command with its"
    " token, run `kvshim add-node` on a voter.\n\n"
    "Without #TOKEN, the token is read from a prompt or from stdin, which keeps it out of the"
    " process list. Running the command again is safe.",
    (
        Option(("--token-file",), "Read the token from this file.", "FILE"),
        Option(
            ("--replace",),
            "Take the place of this member, and move its files aside. `kvshim add-node --replace`"
            " prints this option.",
            "ID",
        ),
        Option(
            (REPLACE_CLUSTER,),
            "If this machine has the data of one of these clusters, ask, stop its services, and"
            " move that data aside. `kvshim restore` prints this option.",
            "ID,…",
        ),
        Option(("--yes",), f"With {REPLACE_CLUSTER}: do not ask."),
        Option(("--install-service",), "Start the node as a systemd service. Needs root."),
        Option(("--no-start",), "Join, and print the command that starts the node."),
    ),
    takes_node_flags=True,
)

_TOKEN_CHARACTERS_MAX = 512


@dataclass(frozen=True, slots=True)
class _JoinOptions:
    """The parsed command line."""

    address: str
    token: str
    token_file: str
    starts: bool
    installs: bool
    flags: tuple[str, ...]
    replaces: int
    old_clusters: frozenset[int]
    yes: bool


def run(arguments: Sequence[str]) -> int:
    """Join the cluster, then become its node. Otherwise returns the exit code."""
    options = _parse(arguments)
    flags = _with_environment(options.flags, os.environ)
    sets_up = options.installs and parse_arguments(flags).settings.text("setup-for") != "none"
    if options.old_clusters and (options.replaces or not sets_up):
        raise CommandUsageError(
            f"{REPLACE_CLUSTER} needs --install-service and --setup-for, and cannot be used with"
            " --replace: run the whole command that was printed"
        )
    if options.installs:
        flags = service_settings.with_service_settings(flags)
    elif options.replaces:
        _refuse_beside_service(flags)
    data_dir = _config(_with_advertised_urls(own_host, flags)).data_dir
    find_host = partial(_own_host, options, data_dir)
    config = _config(advertising := _with_advertised_urls(find_host, flags))
    options = replace(options, flags=tuple(flags) if sets_up else advertising)
    if options.installs:
        service.check(config.data_dir)
    token = JoinToken.parse(_token_text(options))
    newcomer = _newcomer(config, find_host)
    if sets_up:
        from kvshim.cli.cluster.setup import old_cluster
        from kvshim.cli.cluster.setup.joining import (
            check_before_joining,
            complete_join,
            has_been_member,
        )

        moves = old_cluster.is_held(config.data_dir, options.old_clusters)
        check_before_joining(config, token, options.address, replaces=moves or options.replaces > 0)
        if moves:
            old_cluster.set_aside(config, token, options.address, asks=not options.yes)
        was_member = has_been_member(config, token, replaces=bool(options.replaces))
    try:
        joined = _join(config, options, token, newcomer, sets_up=sets_up)
    except TokenUnusable as error:
        # This may be a container's command, years later. A running member renews without a token.
        if options.installs or not options.starts or not Pki.of(config.data_dir).exists():
            raise
        say(f"Warning: the token did not renew this node's certificate: {error}", file=sys.stderr)
        joined = None
    if joined is None:
        if (joined := Joined.load(config.data_dir)) is None:
            refuse_first_node(config.data_dir)
        say("This node has already joined that cluster.", file=sys.stderr)
    else:
        say(f"Joined as member {joined.member_id:x}.", file=sys.stderr)
    flags = _start_flags(options.flags, config, joined) if joined else list(options.flags)
    if sets_up:
        return complete_join(flags, options.address, joined, was_member=was_member)
    if options.installs:
        service.install(flags, config.data_dir)
        service.warn_of_failing_backups(flags)
        return 0
    say("To start this node later, run:", f"  {shell('kvshim', *flags)}", file=sys.stderr)
    if options.starts:
        become_node(flags)
    return 0


def _config(flags: Sequence[str]) -> Config:
    loaded = load(flags, os.environ, joins=True)
    if not isinstance(loaded, LoadedConfig):
        raise CommandUsageError("pass --help or --version without join")
    return loaded.config


def _service_has_joined(data_dir: Path, token: JoinToken, replaces: int) -> bool:
    """Was an earlier run of this command interrupted after it had started the service?"""
    pki = Pki.of(data_dir)
    if not (service_state.is_active() and pki.exists() and (joined := Joined.load(data_dir))):
        return False
    return pki.ca_fingerprint() == token.ca_fingerprint and joined.member_id != replaces


def _own_host(options: _JoinOptions, data_dir: Path) -> str:
    if not options.replaces and Pki.of(data_dir).exists() and (joined := Joined.load(data_dir)):
        return host_of_member(options.address, joined)
    return host_towards(options.address)


def _refuse_beside_service(flags: Sequence[str]) -> None:
    """A replacement in the default directory would leave the service without its member."""
    given = parse_arguments(flags).settings.given
    if not given("data-dir") and not given("config-file") and service_settings.is_installed():
        raise CommandUsageError(
            "kvshim runs as a service on this machine: run `systemctl stop kvshim`, then this"
            " command with --install-service; or pass --data-dir"
        )


def _with_environment(flags: Sequence[str], environ: MutableMapping[str, str]) -> list[str]:
    """Convert variables to flags, because a later start may have a different environment.

    A setting of the cluster that `add-node` has put into the command replaces its variable.
    """
    for name in parse_arguments(flags).settings.texts:
        if BY_NAME[name].passing is Passing.CLUSTER:
            environ.pop(env_name(BY_NAME[name]), None)
    given = as_flags(flags, environ)
    for variable in given_variables(environ):
        del environ[variable]
    return given


def _parse(arguments: Sequence[str]) -> _JoinOptions:
    address, token_file, starts, installs, flags = "", "", True, False, []
    rest, replaces, old_clusters, yes = list(arguments), 0, frozenset[int](), False
    if rest and not rest[0].startswith("-"):
        address = rest.pop(0)
    while "#" in address and rest and not rest[0].startswith("-"):
        address += rest.pop(0)  # a line break in the token split it into two arguments
    while rest:
        argument = rest.pop(0)
        name, equals, value = argument.partition("=")
        if name == "--token-file":
            if not equals and not rest:
                raise CommandUsageError("--token-file needs a value")
            token_file = value if equals else rest.pop(0)
        elif name == "--replace":
            replaces = _member_id(value if equals or not rest else rest.pop(0))
        elif name == REPLACE_CLUSTER:
            old_clusters = parse_cluster_ids(value if equals or not rest else rest.pop(0))
        elif argument == "--yes":
            yes = True
        elif argument == "--no-start":
            starts = False
        elif argument == "--install-service":
            installs = True
        else:
            flags.append(argument)
    address, _, token = "".join(address.split()).partition("#")
    if not address:
        raise CommandUsageError("missing address: run kvshim join <host:port>#<token>")
    if token and token_file:
        raise CommandUsageError(
            "the token was given twice: pass it after the # or in --token-file, not both"
        )
    if installs and not starts:
        raise CommandUsageError("--install-service and --no-start cannot be used together")
    url_of(address)
    return _JoinOptions(
        address, token, token_file, starts, installs, tuple(flags), replaces, old_clusters, yes
    )


def _member_id(text: str) -> int:
    if not re.fullmatch("[1-9a-f][0-9a-f]{0,15}", text):
        raise CommandUsageError(
            "--replace needs a member ID: run `kvshim add-node --replace NAME` on a voter to get"
            " the full command"
        )
    return int(text, 16)


def _token_text(options: _JoinOptions) -> str:
    if options.token:
        text = options.token
    elif options.token_file:
        try:
            text = read_text(Path(options.token_file))
        except OSError as error:
            raise CommandUsageError(
                f"cannot read the token from {options.token_file}: {error.strerror or error}"
            ) from None
    elif sys.stdin.isatty():
        text = _read_token(_ask_for_token)
    else:
        text = _read_token(lambda: sys.stdin.readline(_TOKEN_CHARACTERS_MAX))
    return _token_in(text)


def _ask_for_token() -> str:
    try:
        return getpass.getpass("Join token: ")
    except EOFError:  # Ctrl-D
        return ""


def _token_in(text: str) -> str:
    """The token in a text, which may be the whole line that `add-node` printed."""
    return text.rpartition("#")[2].partition(" -")[0]


def _read_token(read_line: Callable[[], str]) -> str:
    """Read lines until the token is complete or input ends: terminals and email wrap long lines."""
    text = ""
    while JoinToken.is_truncated(_token_in(text)) and (line := read_line()):
        text += line
    return text


def _with_advertised_urls(find_host: Callable[[], str], flags: Sequence[str]) -> tuple[str, ...]:
    """The flags, with an advertised client address if only listening addresses are given."""
    settings = parse_arguments(flags).settings
    known = settings.given("advertise-client-urls")
    if known or not settings.text("listen-client-urls") or not settings.given("listen-client-urls"):
        return tuple(flags)
    urls = advertised(settings.urls("listen-client-urls"), find_host())
    return (*flags, f"--advertise-client-urls={urls}")


def _newcomer(config: Config, find_host: Callable[[], str]) -> Newcomer:
    """The description of this node for the cluster. A missing peer address is detected."""
    urls = config.initial_advertise_peer_urls if config.advertise_peer_urls_given else ()
    if not urls or not all(url.tls for url in urls):
        if any(url.host != "localhost" for url in urls):
            raise CommandUsageError(
                "joined members use TLS for peer traffic: use https:// in"
                " --initial-advertise-peer-urls"
            )
        listen_urls = [url for url in config.listen_peer_urls if url.tls]
        everywhere = Url(Scheme.HTTPS, ANYWHERE, PEER_PORT)
        urls = parse_urls(advertised(listen_urls or [everywhere], find_host()))
    name = config.name if config.name != "default" else platform.node() or config.name
    return Newcomer(
        name,
        tuple(map(str, urls)),
        tuple(map(str, config.advertise_client_urls)),
        config.failure_domain,
    )


def _detected_url(config: Config, newcomer: Newcomer) -> Url | None:
    """The newcomer's peer address, if it was detected and the machine may lose it."""
    is_unencrypted = config.peer_urls_given and not all(url.tls for url in config.listen_peer_urls)
    if flags_name_host(config) or is_unencrypted:  # `_start_flags` replaces an http:// flag
        return None
    url = parse_urls(newcomer.peer_urls[0])[0]
    return None if url.is_local else url


def _start_flags(given: Sequence[str], config: Config, joined: Joined) -> list[str]:
    """The given flags, plus those that keep the name and addresses with which the node joined.

    With these, an empty directory (such as an unmounted disk) never bootstraps a new cluster. A
    node that joined earlier may get another name or address, as at any start. A detected address
    is left out, since a flag would make it a configured one.
    """
    announced = config.initial_advertise_peer_urls
    is_given = config.advertise_peer_urls_given and all(url.tls for url in announced)
    urls = ",".join(map(str, announced) if is_given else joined.peer_urls)
    own = {
        "name": joined.name if config.name == "default" else config.name,
        "data-dir": str(config.data_dir.absolute()),
        "initial-advertise-peer-urls": urls,
        "initial-cluster-state": ClusterState.EXISTING.value,
    }
    if DetectedAddress(config.data_dir, config).covers(joined.peer_urls):
        del own["initial-advertise-peer-urls"]
    elif not all(url.tls for url in config.listen_peer_urls):
        own["listen-peer-urls"] = ",".join(map(str, map(listen_url, parse_urls(urls))))
    texts = {**parse_arguments(given).settings.texts, **own}
    return [f"--{name}={service_settings.absolute(name, text)}" for name, text in texts.items()]


def _join(
    config: Config, options: _JoinOptions, token: JoinToken, newcomer: Newcomer, *, sets_up: bool
) -> Joined | None:
    from kvshim.recovery.offline.replaced_member import prepare_replacement
    from kvshim.store.backend.datadir import RAFT_NAME, DataDir, InUse

    data_dir, address = config.data_dir, options.address
    lock = service.open_between_starts if options.installs else DataDir.open
    try:
        directory = lock(data_dir)  # locks out a node, or a second join
    except InUse:
        if sets_up and _service_has_joined(data_dir, token, options.replaces):
            return None
        if not Pki.of(data_dir).exists():
            raise
        raise JoinRefused(
            f"a node is already running on {data_dir} as a cluster member: see kvshim status"
            f", and stop that node if it is the one to {'replace' if options.replaces else 'add'}"
        ) from None
    calls = calls_before_joining(data_dir)
    detected = _detected_url(config, newcomer)
    try:
        if options.replaces:
            preparing = prepare_replacement(data_dir, address, token, options.replaces, calls)
            place = run_cancellable(preparing)
            if place.old_files is not None:
                say(
                    f"Moved the old member's files to {place.old_files}: delete them once"
                    " `kvshim status` says OK.",
                    file=sys.stderr,
                )
            if place.member is not None:
                newcomer = in_place_of(place.member, newcomer, config)
        is_new = not (Pki.of(data_dir).exists() or exists(data_dir.joinpath(RAFT_NAME)))
        joined = run_cancellable(join(data_dir, address, token, newcomer, calls))
        if is_new and detected is not None and newcomer.peer_urls == (str(detected),):
            DetectedAddress(data_dir, config).record([detected])
        return joined
    except JoinRefused as refusal:
        if Pki.of(data_dir).exists() or options.replaces or options.old_clusters:
            raise
        raise JoinRefused(
            f"{refusal}; if this node has joined before, check that its disk is mounted:"
            f" {data_dir} contains no data"
        ) from None
    finally:
        directory.close()
