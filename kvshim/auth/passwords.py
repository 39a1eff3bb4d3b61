"""Password hashes, by bcrypt as in etcd. Slow by design: never on the event loop.

The library is loaded with the first password, so that a node without users saves its memory.
"""

from typing import Final

from kvshim.base.errors import PasswordTooLong

PASSWORD_BYTES_MAX: Final = 72
"""bcrypt ignores all further bytes."""


def hash_password(password: bytes, cost: int) -> bytes:
    """A salted hash in the form that etcd stores. Takes 50 ms at the default cost."""
    import bcrypt

    if len(password) > PASSWORD_BYTES_MAX:
        raise PasswordTooLong
    return bcrypt.hashpw(password, bcrypt.gensalt(cost, prefix=b"2a"))


def password_matches(password: bytes, hashed: bytes) -> bool:
    """True if the hash was made from that password. Only the beginning of a long one counts."""
    import bcrypt

    try:
        return bcrypt.checkpw(password[:PASSWORD_BYTES_MAX], hashed)
    except ValueError:
        return False  # not a hash, such as a password that was changed to nothing
