"""The rule for a new password."""

from logmq.errors import InvalidPassword
from logmq.limits import PASSWORD_SIZE_MAX, PASSWORD_SIZE_MIN


def check_password(password: str) -> str:
    """Return the password if it is acceptable. Raises: InvalidPassword."""
    if not len(password) >= PASSWORD_SIZE_MIN or len(password.encode()) > PASSWORD_SIZE_MAX:
        raise InvalidPassword(
            f"a password needs at least {PASSWORD_SIZE_MIN} characters and at most {PASSWORD_SIZE_MAX} bytes"
        )
    if not password.isprintable():
        raise InvalidPassword("a password cannot contain line breaks or control characters")
    return password
