"""The steps of `setup`, a join and a restore for K3s's token, once the node serves.

See docs/design/k3s.md. Runs as root.
"""

import time
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.files import rename_durably
from kvshim.config.model import SetupFor
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import unfinished
from kvshim.machine.facts.unit_state import unit_state
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, hash_of
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.k3s.store import K3sStore
from kvshim.machine.kubernetes.k3s.tokens import K3sTokens
from kvshim.machine.root_shell import as_root
from kvshim.machine.services import k3s_hooks, node_units, systemd
from kvshim.machine.services.guard import ProcedureGuard
from raft.paths import exists
from raft.text_files import read_text

_NEEDS_TOKEN: Final = (
    "K3s cannot start without the cluster's token, which `kvshim setup` asks for at a terminal"
)


def ask_for_token(dialog: Dialog, bootstrap: K3sBootstrap, question: str) -> str:
    """Until it is the right one. Empty if the operator has none."""
    try:
        while token := dialog.ask(f"{question} (Enter to skip): ", is_secret=True):
            if bootstrap.accepts(token):
                return token
            dialog.say("That is not the token.")
    except KvshimError:  # the input has ended
        pass
    return ""


@dataclass(slots=True)
class K3sPreparation:
    """What `prepare_k3s` has left to do."""

    problems: list[str] = field(default_factory=list)
    lacks_token: bool = False
    will_ask: bool = False
    """For the token, once the guard has ended."""
    awaits_rotation: bool = False
    """K3s is not installed yet, so its hook will finish the restore."""


def prepare_k3s(guard: ProcedureGuard, kind: SetupFor, *, is_serving: bool) -> K3sPreparation:
    """After a restore, this also starts a K3s that has run."""
    left = K3sPreparation()
    try:
        if kind is not SetupFor.K3S or (tokens := k3s_hooks.service_tokens()) is None:
            return left
        starts = exists(unfinished.RESTORE) and tokens.k3s.has_run
        if is_serving:
            with K3sStore.of(tokens.k3s) as store:
                bootstrap = store.bootstrap()
            left.lacks_token = bool(bootstrap.token_hash) and not tokens.find(bootstrap)
            left.will_ask = left.lacks_token and guard.can_ask_afterwards
            if left.will_ask:
                guard.afterwards.append(partial(_ask, tokens, bootstrap, left))
            _give_token(guard, tokens, bootstrap)
            if starts and left.lacks_token:
                left.problems.append(_NEEDS_TOKEN)
            elif starts:
                _start(guard, tokens, bootstrap)
        elif starts:
            left.problems.append("K3s waits for this node to serve")
        left.awaits_rotation = tokens.rotation is not None
    except KvshimError as error:
        left.problems.append(str(error))
    return left


def _ask(tokens: K3sTokens, bootstrap: K3sBootstrap, left: K3sPreparation, dialog: Dialog) -> None:
    setup = as_root("kvshim setup")
    dialog.say("", f"K3s needs the cluster's token. Another server has it in {tokens.file}.")
    if not (token := ask_for_token(dialog, bootstrap, "K3s's token")):
        dialog.say(f"K3s cannot start here without it. Once you have it, run `{setup}`.")
        return
    left.lacks_token = False
    tokens.keep(token)
    _give_token(dialog, tokens, bootstrap)
    if exists(unfinished.RESTORE) and tokens.k3s.has_run:
        dialog.say(f"Next, run `{setup}`, which starts K3s.")
    elif tokens.k3s.has_run:
        dialog.say("Next, restart K3s, which accepts the old token until then:")
        dialog.say(f"  {as_root('systemctl restart k3s')}")


def _give_token(dialog: Dialog, tokens: K3sTokens, bootstrap: K3sBootstrap) -> None:
    rotation = k3s_hooks.due_rotation(tokens, bootstrap)
    k3s_hooks.give_token(dialog, tokens, bootstrap)
    k3s_hooks.seal_again(tokens)
    k3s_hooks.watch_token(tokens)
    final_hash = hash_of(rotation.token) if rotation else bootstrap.token_hash
    tokens.require_no_other(final_hash, k3s_hooks.FINISH)


def _start(dialog: Dialog, tokens: K3sTokens, bootstrap: K3sBootstrap) -> None:
    """An interrupted rotation begins again, since K3s's files may be ahead of its store."""
    rotation, differs = tokens.rotation, bootstrap.digest not in ("", read_text(unfinished.RESTORE))
    if rotation or (differs and not unit_state("k3s").is_active):
        systemd.control("stop", "k3s")
        _set_files_aside(dialog, tokens.k3s)
    node_units.start_k3s(dialog)
    if rotation:
        k3s_hooks.rotate_forward(dialog, tokens, rotation)


def _set_files_aside(dialog: Dialog, k3s: K3sSettings) -> None:
    """K3s refuses files that are newer than its store's, and writes missing ones again."""
    server = k3s.server_dir
    kept = server / time.strftime("before-restore-%Y%m%dT%H%M%SZ", time.gmtime())
    named = [setting.text for settings in k3s.settings.values() for setting in settings]
    with os_errors_as(KvshimError, f"cannot move K3s's files to {kept}"):
        for folder in filter(exists, (server / "tls", server / "cred")):
            users = [x for x in folder.rglob("*") if any(y.endswith(str(x)) for y in named)]
            kept.mkdir(mode=0o700, exist_ok=True)
            rename_durably(folder, kept / folder.name)
            for path in users:
                path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                (kept / path.relative_to(server)).copy(path, preserve_metadata=True)
    if exists(kept):
        dialog.say(f"K3s takes its CAs and keys from the backup. The present ones are in {kept}.")
