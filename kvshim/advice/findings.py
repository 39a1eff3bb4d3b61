"""Adds the steps to the findings of the store and of the flags, which know no runner."""

from kvshim.advice.damage_steps import MOUNT_DISK, start_empty
from kvshim.advice.detection import own_machine
from kvshim.advice.etcd_steps import convert
from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step, under
from kvshim.base.errors import EtcdDataFound, KvshimError, NothingLeft
from kvshim.config.checks import NameNotListed, NoData
from kvshim.config.errors import ConfigError
from kvshim.config.joiner_flags import advertised
from kvshim.config.model import Config, SetupFor
from kvshim.config.own_host import own_host
from kvshim.config.url import parse_urls

_DEFAULT_PORT = 2380
_RESTORE = "restore the backups"
_LOSES = "any writes that the backups lack"


def with_procedure(error: KvshimError) -> KvshimError:
    """The error as the operator should see it. Errors of other kinds are returned unchanged."""
    match error:
        case KvshimError() if error.steps:
            pass
        case EtcdDataFound():
            return error.with_advice([convert(own_machine(error.data_dir))])
        case NothingLeft():
            return error.with_advice(_get_data_back(own_machine(error.data_dir)))
        case NoData():
            return error.with_advice(restore_advice(error.config))
        case NameNotListed() if own_machine(error.data_dir).pod:
            return ConfigError(
                f"the chart lists only {', '.join(error.names)}: set replicas with helm upgrade,"
                " not with kubectl scale (docs/helm.md#grow)"
            )
    return error


def restore_advice(config: Config, *, has_files: bool = False) -> list[Step]:
    """The last resort of a member without data."""
    machine = own_machine(config.data_dir)
    condition = "if its data is lost, and no other member is left"
    if (backup := config.backup) is None:
        find = Step("find a backup or a snapshot for kvshim restore", condition=condition)
        return [MOUNT_DISK, find, *start_empty(machine)]
    if machine.runner is Runner.SERVICE and config.setup_for is not SetupFor.NONE:
        return [MOUNT_DISK, Step(_RESTORE, "kvshim restore", condition=condition, loses=_LOSES)]
    key = ("--key-file", str(backup.key_file.absolute())) if backup.key_file else ()
    options = ("--from", backup.url, *key, *_address_option(config))
    if has_files:
        steps = machine.restore(options, _RESTORE, _LOSES)
    else:  # without --replace, the command refuses once the disk is mounted
        command = machine.kvshim("restore", *options)
        steps = [Step(_RESTORE, command, machine, loses=_LOSES, needs=Needs.STOPPED_NODE)]
    return [MOUNT_DISK, *under(condition, [machine.stop(), *steps])]


def _address_option(config: Config) -> tuple[str, ...]:
    """A restore lacks the node's flags, but puts the peer address in certificates and joins."""
    if config.peers_by_flags and not config.client_tls.uses_cluster_ca:
        return ()  # the node's start applies its flags
    urls = config.initial_advertise_peer_urls
    if not config.advertise_peer_urls_given:
        urls = config.listen_peer_urls if config.peer_urls_given else ()
    if not (usable := [url for url in urls if url.tls and not url.is_unix]):
        return ()
    url = parse_urls(advertised(usable, here := own_host()))[0]
    return () if (url.host, url.port) == (here, _DEFAULT_PORT) else ("--address", url.address)


def _get_data_back(here: Machine) -> list[Step]:
    restore = here.restore(["--from", "BACKUPS"], _RESTORE, _LOSES)
    return [
        Step("put back an intact copy of the directory"),
        Step(
            "replace this member from another voter, and do what it says",
            "kvshim add-node --replace NAME",
            here.other("a working voter") if here.pod else Machine(),
            condition="if the other members have a quorum",
            needs=Needs.RUNNING_NODE,
        ),
        *under("if no other member has the data", [here.stop(), *restore] if here.pod else restore),
    ]
