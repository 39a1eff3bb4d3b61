"""The tokens of K3s that this machine knows, and their files (docs/design/k3s.md). Runs as root."""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.backup.layout.encryption import Keyring, keys_in
from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.files import sync, write_text_durably
from kvshim.machine.kubernetes.foreign_settings import SettingInFile, flags_in, read_text
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, hash_of
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.root_shell import make_parent
from raft.paths import exists

ROTATION_FILE: Final = "etc/kvshim/k3s-next-token"


class TokenRotation(NamedTuple):
    """After a restore, K3s must start with the backup's token, and then be given this one."""

    old_hash: str
    token: str

    def applies_to(self, bootstrap: K3sBootstrap) -> bool:
        """False if the user has rotated since."""
        return bootstrap.token_hash == self.old_hash or bootstrap.accepts(self.token)


class K3sTokens:
    """Every method raises `KvshimError`."""

    def __init__(self, k3s: K3sSettings, key_files: Sequence[Path]) -> None:
        self.k3s, self._key_files = k3s, key_files
        self.file = k3s.server_dir / "token"
        self.history = k3s.root / "etc/kvshim/k3s-tokens"
        self.rotation_file = k3s.root / ROTATION_FILE
        self.drop_in = k3s.drop_in.with_name("zzz-kvshim-token.yaml")

    @property
    def own(self) -> str:
        """The one that K3s takes if its settings name none."""
        return _text_in(self.file)

    @property
    def backup_keys(self) -> Keyring:
        return keys_in(self._key_files)

    @property
    def rotation(self) -> TokenRotation | None:
        old_hash, _, token = _text_in(self.rotation_file).partition("\n")
        return TokenRotation(old_hash, token) if token else None

    def find(self, bootstrap: K3sBootstrap) -> str:
        """Its token; empty if that is not known."""
        token = next(filter(bootstrap.accepts, self._known()), "")
        return token or bootstrap.unsealed(self.backup_keys)

    def keep(self, *tokens: str) -> None:
        """Add them to the history. It is only appended to, since a hook may do the same."""
        kept = _text_in(self.history).splitlines()
        if not (new := [token for token in dict.fromkeys(tokens) if token and token not in kept]):
            return
        with os_errors_as(KvshimError, f"cannot write {self.history}"):
            make_parent(self.history)
            with open(self.history, "a", opener=_private, errors="surrogateescape") as file:
                file.write("".join(f"\n{token}\n" for token in new))  # also after a torn line
            sync(self.history)
            sync(self.history.parent)

    def use(self, bootstrap: K3sBootstrap) -> bool:
        """Put its token into `server/token`, if that is known. True if the file has changed."""
        own, token = self.own, self.find(bootstrap)
        self.keep(own, token)
        if not token or bootstrap.accepts(own):
            return False
        with os_errors_as(KvshimError, f"cannot write {self.file}"):
            make_parent(self.k3s.server_dir)
            self.k3s.server_dir.mkdir(mode=0o700, exist_ok=True)
        write_text_durably(self.file, f"{token}\n")
        return True

    def require_no_other(self, token_hash: str, then: Step) -> None:
        """Refuse settings of the user's with which K3s would not start on this token."""
        named = self._named()
        if token_hash and named is not None and hash_of(named.text) != token_hash:
            remove = f"remove the token from that file, so that K3s takes the one in {self.file}"
            raise KvshimError(
                f"K3s would not start with the token that {named.origin} gives it"
            ).with_advice([Step(remove), then])

    def require_override(self) -> None:
        """Refuse a token-file that the drop-in cannot override."""
        if any(name == "token-file" for name, _ in flags_in(self.k3s.command.words)):
            raise KvshimError(
                f"--token-file in {self.k3s.command.origin} keeps K3s from starting with the token"
                " of that moment"
            ).with_advice([Step("move it to K3s's config.yaml"), Step("repeat this command")])

    def _known(self) -> Iterator[str]:
        yield self.own
        yield from reversed(_text_in(self.history).splitlines())
        if (named := self._named()) is not None:
            yield named.text
        yield os.environ.get("K3S_TOKEN", "").strip()

    def _named(self) -> SettingInFile | None:
        """The token by which the user's settings override `server/token`."""
        users = self.k3s.without(self.drop_in)
        if file := users.text("token-file"):
            origin = users.settings["token-file"][-1].origin
            return None if Path(file) == self.file else SettingInFile(_text_in(Path(file)), origin)
        return users.settings["token"][-1] if users.text("token") else None


def _text_in(path: Path) -> str:
    return read_text(path).strip() if exists(path) else ""


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
