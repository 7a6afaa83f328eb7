"""The exit codes of `logmq`, and which errors lead to them.

docs/reference/cli.md has the same table.
"""

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum

from logmq.errors import InvalidConfig, LogMQError, RequestError
from logmq.values.escaping import visible_text


class ExitCode(IntEnum):
    """How a command ended."""

    OK = 0
    REFUSED = 1
    """The broker or the operating system refused, or damage was found."""
    USAGE = 2
    """The command line or the configuration is wrong; nothing was done."""
    UNREACHABLE = 3
    """No broker could be reached, or the connection to it was lost."""
    CONFLICT = 4
    """The condition of `produce --if-last` or `--if-end` does not hold; nothing was stored."""
    DISK_FAILED = 74
    """The broker stopped because a sync failed; check the disk before restarting it (EX_IOERR of sysexits.h)."""
    TAKEN_OVER = 75
    """In a cluster: this broker was declared dead while it was being stopped (EX_TEMPFAIL of sysexits.h)."""
    INTERRUPTED = 130
    """Ctrl-C, numbered as shells do (128 + SIGINT)."""
    BROKEN_PIPE = 141
    """The reader of standard output has gone, numbered as shells do (128 + SIGPIPE)."""


@contextmanager
def reported() -> Iterator[None]:
    """Turn a command's exception into a message on standard error and an exit code.

    Raises:
        SystemExit: with the code. Unexpected errors pass through, so that their traceback is shown.
    """
    try:
        yield
        sys.stdout.flush()
    except KeyboardInterrupt:
        sys.stderr.write("\n")  # the terminal shows ^C, and the prompt belongs on the next line
        raise SystemExit(ExitCode.INTERRUPTED) from None
    except Exception as error:
        if _is_broken_pipe(error):
            _silence_output()
            raise SystemExit(ExitCode.BROKEN_PIPE) from None
        known = explain(error)
        if known is None:
            raise
        code, message = known
        sys.stderr.write(f"logmq: {visible_text(message)}\n")
        for note in getattr(error, "__notes__", ()):
            sys.stderr.write(f"{visible_text(note)}\n")
        try:
            sys.stdout.flush()
        except OSError:  # as on a full disk
            _silence_output()
        raise SystemExit(code) from None


_ADDRESS_HINT = "if it listens elsewhere, name its port or address: --server 9000, or LOGMQ_SERVER"


def explain(error: Exception) -> tuple[ExitCode, str] | None:
    """The exit code and the message for an error; None for an unexpected one."""
    # Only commands that talk to a broker load the client, and only a client that is loaded raises its errors.
    if "logmq.client" in sys.modules and (known := _explain_client_error(error)) is not None:
        return known
    match error:
        case InvalidConfig() | RequestError():
            # A RequestError raised in this process, not by the broker, is about a name or value typed.
            return ExitCode.USAGE, str(error)
        case LogMQError():
            return ExitCode.REFUSED, str(error)
        case OSError() if error.strerror:
            return ExitCode.REFUSED, f"{error.filename}: {error.strerror}" if error.filename else error.strerror
    return None


def _explain_client_error(error: Exception) -> tuple[ExitCode, str] | None:
    from logmq.client.errors import (  # noqa: PLC0415
        CannotConnect,
        ClientError,
        ConnectionLost,
        ProtocolViolation,
        ServerError,
        TimedOut,
        Unreachable,
        start_hint,
    )

    match error:
        case CannotConnect():
            hint = "" if isinstance(error, Unreachable) else start_hint(error)
            return ExitCode.UNREACHABLE, f"{error}{hint}; {_ADDRESS_HINT}"
        case ConnectionLost() | TimedOut():
            return ExitCode.UNREACHABLE, str(error)
        case ProtocolViolation():
            return ExitCode.REFUSED, f"{error}; {_ADDRESS_HINT}"
        case ServerError(code="NOT_AUTHENTICATED"):
            needed = "set LOGMQ_USER and LOGMQ_PASSWORD_FILE (or LOGMQ_PASSWORD)"
            return ExitCode.REFUSED, f"the broker requires a login: {needed}"
        case ServerError(code="CONFLICT"):
            return ExitCode.CONFLICT, str(error)
        case ClientError():
            return ExitCode.REFUSED, str(error)
    return None


def _is_broken_pipe(error: Exception) -> bool:
    """Windows reports a write to a pipe without a reader as an invalid argument."""
    is_invalid = isinstance(error, OSError) and error.errno == errno.EINVAL and error.filename is None
    return isinstance(error, BrokenPipeError) or (is_invalid and sys.platform == "win32")


def _silence_output() -> None:
    # Python flushes both streams once more when it exits, and would complain there. They may be the same pipe.
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, sys.stdout.fileno())
    try:
        sys.stderr.flush()
    except OSError:
        os.dup2(nowhere, sys.stderr.fileno())
    os.close(nowhere)
