"""Keeps `setup` and `install-service` from saving settings that drop a protection."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress

from kvshim.advice.node_setup import NodeSetup
from kvshim.base.errors import KvshimError
from kvshim.config.arguments import parse_arguments
from kvshim.config.environment import UNENCRYPTED_VARIABLE, given_variables
from kvshim.config.model import ClusterState, Config
from kvshim.config.protections import has_unencrypted_bucket
from kvshim.config.service_variables import service_variables
from kvshim.machine.facts import service_settings
from kvshim.node.startup.unprotected import missing_protections, refuse_unprotected
from kvshim.store.backend.member_file import Began, MemberNote, read_member


def refuse_new_drops(flags: Sequence[str], *, allows_unencrypted: bool = False) -> dict[str, str]:
    """Raise `KvshimError`, unless the cluster has run that way already.

    Returns the variables that the service needs, or its node would refuse in turn.
    """
    saved = service_variables()
    variables = {**saved, **os.environ}
    if allows_unencrypted:
        variables[UNENCRYPTED_VARIABLE] = "true"
    config = _with_variables(flags, variables)
    data_dir = config.data_dir
    is_cache = (read_member(data_dir) or MemberNote()).began is Began.CACHE
    if is_cache or NodeSetup.recorded(data_dir).service_dir:
        refuse_unprotected(config, _missing_until_now(saved))
    elif not _continues_a_cluster(config):
        refuse_unprotected(config)
    allowed = has_unencrypted_bucket(config) and variables.get(UNENCRYPTED_VARIABLE)
    return {UNENCRYPTED_VARIABLE: allowed} if allowed else {}


def _missing_until_now(saved: Mapping[str, str]) -> list[str]:
    with suppress(KvshimError):  # the command may be about to correct invalid settings
        flags = service_settings.with_service_settings([])
        return missing_protections(_with_variables(flags, saved))
    return []


def _continues_a_cluster(config: Config) -> bool:
    """After a join, an import or a restore. If the node founds one after all, it refuses itself."""
    may_join = config.datastore_endpoint or config.initial_cluster_state is not ClusterState.NEW
    has_data = service_settings.holds_data(config.data_dir)
    return bool(may_join) or has_data or service_settings.holds_unserved_import(config.data_dir)


def _with_variables(flags: Sequence[str], variables: Mapping[str, str]) -> Config:
    """The flags have the value of each known variable already, unless a config file ignores it."""
    has_file = parse_arguments(flags).settings.given("config-file")
    known = () if has_file else given_variables(variables)
    return service_settings.config_of(flags, {n: t for n, t in variables.items() if n not in known})
