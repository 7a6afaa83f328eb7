"""The environment variables that say where the broker is and who logs in, for the command line and the Python API."""

from collections.abc import Mapping
from pathlib import Path

from logmq.values.text import NotText, decode_text

SERVER_VARIABLE = "LOGMQ_SERVER"
USER, PASSWORD, PASSWORD_FILE = "LOGMQ_USER", "LOGMQ_PASSWORD", "LOGMQ_PASSWORD_FILE"


def password_in_environment(environ: Mapping[str, str]) -> str | None:
    """The password from its variable or its file; None if neither is set. Raises: ValueError, OSError."""
    if environ.get(PASSWORD):
        return environ[PASSWORD]
    file = environ.get(PASSWORD_FILE)
    return password_in(Path(file).read_bytes(), file) if file else None


def password_in(data: bytes, where: str) -> str:
    """The first line of a text. Raises: ValueError."""
    try:
        return decode_text(data.partition(b"\n")[0]).rstrip("\r")
    except NotText as error:
        raise ValueError(f"the password in {where} cannot be read: {error}; save it as {error.wanted}") from None
