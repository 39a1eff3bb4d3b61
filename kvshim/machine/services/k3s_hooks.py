"""What systemd runs before K3s starts, and when K3s writes its token (docs/design/k3s.md).

The procedures take the same steps. All run as root, and raise `KvshimError`.
"""

import json
import subprocess
import time
from contextlib import suppress
from typing import Final

from kvshim.backup.layout.encryption import Keyring
from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.machine.backups.store_credentials import service_key_files
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import unfinished
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.distribution import UsedStore
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, hash_of
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.k3s.store import K3sStore
from kvshim.machine.kubernetes.k3s.supervisor import request_rotation
from kvshim.machine.kubernetes.k3s.tokens import K3sTokens, TokenRotation
from kvshim.machine.services import k3s_drop_ins, node_units, systemd
from kvshim.machine.services.hook_drop_ins import program
from raft.paths import exists

MATCH_SECONDS_MAX: Final = 300.0
"""K3s writes a new token to its file first, and then to its store, which may be stalled."""

FINISH: Final = Step("finish the remaining steps", "kvshim setup")

_POLL_SECONDS: Final = 1.0


def service_tokens() -> K3sTokens | None:
    """None unless K3s's settings name this node."""
    k3s = K3sSettings(distributions.ROOT)
    return K3sTokens(k3s, service_key_files()) if k3s.store is UsedStore.KVSHIM else None


def before_start(dialog: Dialog) -> None:
    if (tokens := service_tokens()) is None:
        return
    k3s_drop_ins.make_way(dialog, tokens.k3s)
    tokens.keep(tokens.own)
    watch_token(tokens)
    with K3sStore.of(tokens.k3s) as store:
        if released := store.release_own_leases():
            dialog.say(f"Released this machine's old leases: {', '.join(released)}.")
        give_token(dialog, tokens, store.bootstrap())


def watch_token(tokens: K3sTokens) -> None:
    """Until the next reboot. systemd-run fails if the unit exists."""
    unit = ["--collect", "--unit=kvshim-keep-token", f"--path-property=PathChanged={tokens.file}"]
    with suppress(OSError):
        command = ["systemd-run", *unit, str(program()), "keep-token"]
        subprocess.run(command, capture_output=True, check=False)


def give_token(dialog: Dialog, tokens: K3sTokens, bootstrap: K3sBootstrap) -> None:
    """Prepare K3s's next start, if its token is known."""
    if tokens.use(bootstrap):
        dialog.say(f"Wrote the cluster's token to {tokens.file}.")
    if exists(tokens.rotation_file) and bootstrap.accepts(tokens.own):
        with os_errors_as(KvshimError, f"cannot write {tokens.drop_in}"):
            systemd.write(tokens.drop_in, f"token-file: {json.dumps(str(tokens.file))}\n")


def keep_token(dialog: Dialog) -> None:
    if (tokens := service_tokens()) is None or not tokens.own:
        return None
    tokens.keep(tokens.own)
    while exists(tokens.rotation_file) and unfinished.is_running():  # the procedure rotates
        time.sleep(_POLL_SECONDS)
    if exists(tokens.rotation_file):
        _finish_restore(dialog, tokens)
    deadline = time.monotonic() + MATCH_SECONDS_MAX
    while True:
        try:
            return _seal_own(tokens)
        except KvshimError:
            if time.monotonic() > deadline:
                raise
            time.sleep(_POLL_SECONDS)


def _finish_restore(dialog: Dialog, tokens: K3sTokens) -> None:
    node_units.wait_for_k3s(dialog, time.time())
    with K3sStore.of(tokens.k3s) as store:
        rotation = due_rotation(tokens, store.bootstrap())
    if rotation is not None:
        rotate_forward(dialog, tokens, rotation)
        systemd.remove(unfinished.RESTORE)


def _seal_own(tokens: K3sTokens) -> None:
    tokens.keep(token := tokens.own)
    if not (keys := tokens.backup_keys).secrets:
        return
    with K3sStore.of(tokens.k3s) as store:
        if not (bootstrap := store.bootstrap()).accepts(token):
            raise KvshimError(f"{tokens.file} does not have the token of K3s's store")
        if not bootstrap.is_sealed:
            store.seal(bootstrap, token, keys)


def seal_again(tokens: K3sTokens) -> None:
    """Unless the newest backup key opens the record. Nothing happens without key or token."""
    if not (keys := tokens.backup_keys).secrets:
        return
    with K3sStore.of(tokens.k3s) as store:
        bootstrap = store.bootstrap()
        if not bootstrap.unsealed(Keyring(keys.secrets[:1])) and (token := tokens.find(bootstrap)):
            store.seal(bootstrap, token, keys)


def rotate_forward(dialog: Dialog, tokens: K3sTokens, rotation: TokenRotation) -> None:
    """For a K3s that has just started on the restored store."""
    tokens.require_no_other(hash_of(rotation.token), FINISH)
    request_rotation(tokens.k3s, tokens.own, rotation.token)
    with K3sStore.of(tokens.k3s) as store:
        if not store.bootstrap().accepts(rotation.token):
            raise KvshimError("K3s has not replaced its old token: see `journalctl -u k3s`")
    seal_again(tokens)
    if hash_of(rotation.token) != rotation.old_hash:
        node_units.restart_k3s(dialog)  # it accepts only the token that it has started with
        dialog.say("K3s has the latest token again, and refuses the old one.")
    save_rotation(tokens, None)


def due_rotation(tokens: K3sTokens, bootstrap: K3sBootstrap) -> TokenRotation | None:
    """It forgets one that the user's own has overtaken."""
    if (rotation := tokens.rotation) is not None and not rotation.applies_to(bootstrap):
        save_rotation(tokens, None)
    return tokens.rotation


def save_rotation(tokens: K3sTokens, rotation: TokenRotation | None) -> None:
    with os_errors_as(KvshimError, f"cannot write {tokens.rotation_file}"):
        if rotation is None:
            systemd.remove(tokens.drop_in)
            systemd.remove(tokens.rotation_file)
        else:
            systemd.write(tokens.rotation_file, "\n".join(rotation), mode=0o600)
