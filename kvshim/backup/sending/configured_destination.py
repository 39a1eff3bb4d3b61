"""A member's configured backup destination, and its encryption key. Event loop."""

import asyncio
from collections.abc import Callable
from functools import partial

from kvshim.advice.detection import own_runner
from kvshim.advice.runners import Runner
from kvshim.backup.destination.data_disk import DataDisk
from kvshim.backup.destination.destinations import (
    Destination,
    DestinationError,
    local_paths,
    redacted_url,
)
from kvshim.backup.destination.folder import SECONDS_MAX
from kvshim.backup.destination.opening import open_destination
from kvshim.backup.layout.encryption import AgeCipher, Cipher, KeyFileError, read_key_file
from kvshim.backup.sending.host import BackupHost
from kvshim.base.blocking_calls import BlockingCalls, CallTimeout
from kvshim.config.model import BackupConfig
from kvshim.logs import LogEvent


class ConfiguredDestination:
    """Opens the destination on first use, retrying at each use until that succeeds."""

    def __init__(self, config: BackupConfig, host: BackupHost) -> None:
        self._key_file = config.key_file
        self._host = host
        self._destination: Destination | None = None
        self._checked_id = ""
        self._warned: tuple[str, ...] = ()
        self._calls = BlockingCalls("backup folder", *local_paths(config.url))
        self.url = config.url
        self.shown = redacted_url(config.url)
        self.disk = DataDisk(config.url, host.log_path.parent, config.eviction_percent)
        self.secrets: tuple[str, ...] = ()
        self.ciphers: list[AgeCipher] = []
        """The first one is used for new backups."""
        self.key_error = ""
        """Why the key file can no longer be read."""
        self.public_key_warning = ""
        """`finding: advice` if the passphrase that encrypts is a public key; otherwise empty."""

    @property
    def id(self) -> str:
        """Equal on all members that send to the same destination; empty until it is open."""
        return "" if self._destination is None else self._destination.id

    @property
    def cipher(self) -> Cipher | None:
        return self.ciphers[0] if self.ciphers else None

    @property
    def key(self) -> str:
        """The name of the key that encrypts; empty without one."""
        return self.ciphers[0].name if self.ciphers else ""

    async def open(self) -> Destination:
        """The destination, checked again if its disk has changed. Raises `KvshimError`."""
        if self._destination is None:
            await self.read_keys()
            await self._on_disk(self.disk.check_mounted)
            destination = await open_destination(self.url, data_dir=self._host.log_path.parent)
            if not destination.id:  # without an id, this member would never be made the sender
                raise DestinationError(
                    f"cannot write to {self.shown}: check that its disk is mounted and not"
                    " read-only, and that this user may write there"
                )
            await self._check_disk(destination.id)
            self._destination = destination
        elif self._destination.id != self._checked_id:  # another disk has been mounted
            await self._check_disk(self._destination.id)
        return self._destination

    async def check_free_space(self, store_bytes: int = 0) -> None:
        """`DataDisk.check_free_space`. Only for the kubelet's sake does it touch the folder."""
        run = self._on_disk if self.disk.eviction_percent else asyncio.to_thread
        await run(partial(self.disk.check_free_space, store_bytes))

    async def _check_disk(self, destination_id: str) -> None:
        await self._on_disk(self.disk.check)
        self._checked_id = destination_id
        if self.disk.shared:
            self._host.logger.warn(LogEvent.BACKUP_BESIDE_DATA, place=self.shown)

    async def _on_disk(self, work: Callable[[], None]) -> None:
        try:
            await self._calls.run(work, SECONDS_MAX)
        except CallTimeout:
            raise DestinationError(f"{self.shown} is not responding: check its server") from None

    async def read_keys(self) -> None:
        """Reload the key file, so that its current content can decrypt new backups.

        Raises `KeyFileError` if the file has never been readable. After one successful read, an
        error leaves the previous keys in use.
        """
        if self._key_file is None:
            return
        try:
            keys, mode = await read_key_file(self._key_file)
            if keys.secrets != self.secrets:
                ciphers: list[AgeCipher] = await asyncio.to_thread(
                    list, keys.ciphers(self._host.cluster_id)
                )
                self.secrets, self.ciphers = keys.secrets, ciphers
            self._warn_once(keys.warnings, mode)
            public = (doubt.text for doubt in keys.doubts if doubt.is_about_public_key)
            self.public_key_warning = next(public, "")
            self.key_error = ""
        except KeyFileError as error:
            if not self.ciphers:
                raise
            self.key_error = str(error)

    def _warn_once(self, reasons: tuple[str, ...], mode: int) -> None:
        if own_runner() is Runner.CONTAINER:  # fsGroup lets the pod's own group read a Secret
            if mode & 0o007:
                reasons += (
                    f"{self._key_file} is accessible to other users: mount it with mode 0440"
                    " (defaultMode of a Secret)",
                )
        elif mode & 0o077:
            reasons += (f"{self._key_file} is accessible to other users: run chmod 600 on it",)
        for reason in reasons:
            if reason not in self._warned:
                self._host.logger.warn(
                    LogEvent.SETTING_ADVICE, name="--backup-key-file", reason=reason
                )
        self._warned = reasons
