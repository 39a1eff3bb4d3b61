"""Refuses a new cluster or new settings that drop a protection which was asked for."""

from collections.abc import Collection

from kvshim.base.errors import KvshimError, StartupError
from kvshim.config.model import Config


def refuse_unprotected(config: Config, tolerated: Collection[str] = ()) -> None:
    """Raise `StartupError` for the first of `missing_protections` that is not `tolerated`."""
    for finding in missing_protections(config):
        if finding not in tolerated:
            raise StartupError(finding)


def missing_protections(config: Config) -> list[str]:
    """Those of the settings, and that of the key file. Blocks."""
    found = list(config.dropped_protections)
    if config.backup is not None and config.backup.key_file is not None:
        from kvshim.backup.layout.encryption import OnlyPublicKey, read_keyring

        try:
            doubts = read_keyring(config.backup.key_file).doubts
        except OnlyPublicKey as error:
            return [*found, str(error)]
        except KvshimError:  # backups report a file that cannot be used
            return found
        if any(each.is_about_public_key for each in doubts):
            found.append(
                "the backup key file holds a public key, with which anybody could decrypt the"
                " backups: use a secret key from age-keygen"
            )
    return found
