"""Checks the operating system. Call it before importing the broker, which fails on Windows."""

from importlib.util import find_spec

from logmq.errors import StartupError


def check_system() -> None:
    """Check that this is Linux, macOS or the like. Raises: StartupError."""
    try:
        found = find_spec("fcntl")
    except ValueError:  # the module is there, but must not be used
        found = None
    if found is None:
        raise StartupError(
            "a broker needs Linux or macOS: on Windows, run it in WSL (wsl --install); clients reach it at localhost"
        )
