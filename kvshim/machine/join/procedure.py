"""The procedure of `kvshim join`: it checks, spends the token, and starts the service."""

import os
import platform
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError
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
)
from kvshim.cluster.membership.detected_address import DetectedAddress, flags_name_host
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.own_address import PEER_PORT
from kvshim.config.arguments import parse_arguments
from kvshim.config.joiner_flags import advertised
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import ClusterState, Config
from kvshim.config.own_host import own_host
from kvshim.config.url import ANYWHERE, Scheme, Url, parse_urls
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.facts.replaced_clusters import REPLACE_CLUSTER
from kvshim.machine.facts.unfinished import Unfinished
from kvshim.machine.join import old_cluster
from kvshim.machine.join.joining import check_before_joining, complete_join, has_been_member
from kvshim.machine.services import service
from kvshim.machine.services.guard import guarded, refuse_running_procedure
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from raft.paths import exists


@dataclass(frozen=True, slots=True)
class JoinOptions:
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


def join_cluster(
    dialog: Dialog, options: JoinOptions, flags: Sequence[str], read_token: Callable[[], str]
) -> tuple[Sequence[str], int]:
    """Returns the flags that start the node, and the exit code. Raises `KvshimError`."""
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
        refuse_running_procedure(dialog)
    token = JoinToken.parse(read_token())
    newcomer = _newcomer(config, find_host)
    if sets_up:
        return _join_and_set_up(dialog, config, options, token, newcomer)
    flags, _ = _admitted(dialog, config, options, token, newcomer, sets_up=False)
    if options.installs:
        with guarded(dialog) as guard:
            service.install(guard, flags, config.data_dir)
        service.warn_of_failing_backups(dialog, flags)
    return flags, 0


def _join_and_set_up(
    dialog: Dialog, config: Config, options: JoinOptions, token: JoinToken, newcomer: Newcomer
) -> tuple[Sequence[str], int]:
    address, replaces = options.address, options.replaces > 0
    moves = old_cluster.is_held(config.data_dir, options.old_clusters)
    check_before_joining(dialog, config, token, address, replaces=moves or replaces)
    if moves:
        old_cluster.agree(dialog, config, token, address, asks=not options.yes)
    with guarded(dialog) as guard:
        guard.begin(Unfinished("the join"))
        if moves:
            old_cluster.set_aside(guard, config)
        was_member = has_been_member(config, token, replaces=replaces)
        flags, joined = _admitted(guard, config, options, token, newcomer, sets_up=True)
        guard.commit()
        return flags, complete_join(guard, flags, address, joined, was_member=was_member)


def _admitted(
    dialog: Dialog,
    config: Config,
    options: JoinOptions,
    token: JoinToken,
    newcomer: Newcomer,
    *,
    sets_up: bool,
) -> tuple[list[str], Joined | None]:
    """Spend the token, unless an earlier run has. Also returns the flags that start the node."""
    try:
        joined = _join(dialog, config, options, token, newcomer, sets_up=sets_up)
    except TokenUnusable as error:
        # This may be a container's command, years later. A running member renews without a token.
        if options.installs or not options.starts or not Pki.of(config.data_dir).exists():
            raise
        dialog.say(
            f"Warning: the token did not renew this node's certificate: {error}", kind=Said.ASIDE
        )
        joined = None
    if joined is None:
        if (joined := Joined.load(config.data_dir)) is None:
            refuse_first_node(config.data_dir)
        dialog.say("This node has already joined that cluster.", kind=Said.ASIDE)
    else:
        dialog.say(f"Joined as member {joined.member_id:x}.", kind=Said.ASIDE)
    return _start_flags(options.flags, config, joined) if joined else list(options.flags), joined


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


def _own_host(options: JoinOptions, data_dir: Path) -> str:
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
    dialog: Dialog,
    config: Config,
    options: JoinOptions,
    token: JoinToken,
    newcomer: Newcomer,
    *,
    sets_up: bool,
) -> Joined | None:
    from kvshim.recovery.offline.replaced_member import prepare_replacement
    from kvshim.store.backend.datadir import RAFT_NAME, DataDir, InUse

    data_dir, address = config.data_dir, options.address
    lock = partial(service.open_between_starts, dialog) if options.installs else DataDir.open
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
                dialog.say(
                    f"Moved the old member's files to {place.old_files}: delete them once"
                    " `kvshim status` says OK.",
                    kind=Said.ASIDE,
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
