"""Finds the tokens that K3s needs, before a restore stops anything (docs/design/k3s.md)."""

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, Self

from kvshim.backup.layout.histories import History
from kvshim.backup.layout.predecessors import predecessors_after
from kvshim.backup.restore.restore_plan import RestorePlan, RestorePoint
from kvshim.base.advice import Step, under
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.machine.backups.store_credentials import service_key_files
from kvshim.machine.dialog import Dialog
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, hash_of
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.k3s.tokens import ROTATION_FILE, K3sTokens, TokenRotation
from kvshim.machine.restore.restore_choice import Choice
from kvshim.machine.restore.restore_preview import recorded
from kvshim.machine.services.guard import ProcedureGuard
from kvshim.machine.services.k3s_hooks import save_rotation
from kvshim.machine.setup.k3s_token import ask_for_token
from kvshim.store.backend.paged_reader import PagedReader, store_in
from raft.paths import exists

_REPEAT: Final = Step("repeat this command")
_OLD_KEYS: Final = (
    "If you have rotated K3s's CAs or its key for Secrets since, the old ones return: rotate"
    " them again afterwards."
)


class RestoreTokens:
    """It does nothing for a cluster that is not K3s's. Every method raises `KvshimError`."""

    def __init__(self, present: K3sBootstrap, key_files: Sequence[Path]) -> None:
        self._present, self._key_files = present, [*key_files, *service_key_files()]
        self._rotations: dict[str, TokenRotation | None] = {}

    @classmethod
    def before(
        cls,
        dialog: Dialog,
        source: str,
        choice: Choice,
        data_dir: Path,
        *,
        plan: RestorePlan,
        restored: K3sBootstrap | None,
    ) -> Self:
        """Check and ask. `restored` is None if the backup has not been read yet."""
        present = K3sBootstrap.of_node(data_dir)
        if restored is None and (present.token_hash or not choice.is_newest or _k3s().has_run):
            restored = recorded(dialog, plan)[1]
        if present.token_hash and not _is_related(data_dir, plan):
            if restored and restored.digest not in ("", present.digest) and _k3s().has_run:
                raise _other_cluster()
            present = K3sBootstrap()
        if restored and restored.token_hash and not (present.token_hash or choice.is_newest):
            with suppress(KvshimError):  # it may be the damage that the operator goes back from
                latest = max(plan.family, key=lambda history: history.newest.time_ms)
                newest = replace(choice, point=RestorePoint(cluster=latest.label))
                present = recorded(dialog, run_cancellable(newest.plan(dialog, source)))[1]
        tokens = cls(present, choice.key_files)
        tokens.require(dialog, restored or K3sBootstrap())
        return tokens

    def require(self, dialog: Dialog, restored: K3sBootstrap) -> None:
        """Adds both tokens to the history, and asks for those that are not known."""
        if restored.token_hash and restored.token_hash not in self._rotations:
            self._rotations[restored.token_hash] = self._rotation(dialog, restored)

    def save(self, guard: ProcedureGuard, restored: K3sBootstrap) -> None:
        """Before the swap, for the final copy."""
        self.require(guard, restored)
        if restored.token_hash:
            tokens = self._tokens()
            guard.on_undo(partial(save_rotation, tokens, tokens.rotation))
            save_rotation(tokens, self._rotations[restored.token_hash])

    def _tokens(self) -> K3sTokens:
        return K3sTokens(_k3s(), self._key_files)

    def _rotation(self, dialog: Dialog, restored: K3sBootstrap) -> TokenRotation | None:
        tokens = self._tokens()
        has_run, new = tokens.k3s.has_run, self._latest(dialog, tokens, restored)
        old = tokens.find(restored)
        if not old and (has_run or new):
            old = self._ask_for_old(dialog, restored)
        tokens.keep(tokens.own, old, new)
        tokens.require_no_other(hash_of(new) if new else restored.token_hash, _REPEAT)
        if new:
            tokens.require_override()
            dialog.say("K3s's token was rotated since that moment. The cluster keeps the new one.")
        if not new and (not has_run or restored.digest == self._present.digest):
            return None
        if has_run and self._present.digest:
            dialog.say(_OLD_KEYS)
        # Even with the same token, K3s must save the files that the backup lacks.
        return TokenRotation(restored.token_hash, new or old)

    def _latest(self, dialog: Dialog, tokens: K3sTokens, restored: K3sBootstrap) -> str:
        """The token that has replaced the restored one. This node may also be behind the backup."""
        present, unfinished = self._present, tokens.rotation
        if unfinished and unfinished.old_hash == (present.token_hash or restored.token_hash):
            return "" if restored.accepts(unfinished.token) else unfinished.token
        if present.token_hash == restored.token_hash or present.revision <= restored.revision:
            return ""
        token = tokens.find(present)
        if not token and dialog.can_ask:
            token = ask_for_token(dialog, present, "K3s's token from its last rotation")
        if not token:
            dialog.say(
                "Warning: K3s's token was rotated since that moment, and the new one is not known"
                " here. So the old one will be valid again, until you run `k3s token rotate`."
            )
        return token

    def _ask_for_old(self, dialog: Dialog, restored: K3sBootstrap) -> str:
        question = "The token that K3s had at that moment"
        if dialog.can_ask and (token := ask_for_token(dialog, restored, question)):
            return token
        history = self._tokens().history
        raise KvshimError(
            "K3s cannot start without the token that it had at that moment, which is not known here"
        ).with_advice(
            [
                Step(f"find it, such as in {history} on a server that ran then"),
                Step("repeat this command at a terminal, or with that token in K3S_TOKEN"),
            ]
        )


def awaits_rotation() -> bool:
    return exists(distributions.ROOT / ROTATION_FILE)


def _is_related(data_dir: Path, plan: RestorePlan) -> bool:
    """The token of another cluster, such as one that was just set up, replaces nothing."""
    family = {(each.cluster_id, each.founding) for each in map(History.as_predecessor, plan.family)}
    with suppress(KvshimError, OSError):
        if (path := store_in(data_dir)) is not None:
            with closing(PagedReader(path)) as store:
                own = predecessors_after(store, now_ms=0)
            return any((each.cluster_id, each.founding) in family for each in own)
    return False


def _other_cluster() -> KvshimError:
    """Its networks, its Node and its key for Secrets would not fit the restored one."""
    k3s = _k3s()
    uninstall = Step(
        "uninstall K3s", k3s.reset, loses=f"its settings, and the volumes in {k3s.folder}"
    )
    return KvshimError(
        "K3s on this machine runs another cluster than these backups have, so nothing was changed"
    ).with_advice(under("if you want to replace it", [uninstall, _REPEAT]))


def _k3s() -> K3sSettings:
    return K3sSettings(distributions.ROOT)
