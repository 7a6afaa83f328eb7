"""The logs of the broker: text on a terminal, otherwise one JSON object per line."""

import logging
import os
import select
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from logmq.diagnostics.log_format import JsonFormatter, TextFormatter
from logmq.errors import StartupError
from logmq.limits import LOGGED_REFUSALS_A_SECOND, LOGGED_REFUSALS_AT_ONCE
from logmq.runtime.pacing import TokenBucket


def configure(level: str, format: str) -> None:
    """Send the package's log lines to standard error. `format` is text, json, or auto: text on a terminal."""
    handler = LogOutput(sys.stderr.fileno())
    as_text = format == "text" or (format == "auto" and sys.stderr.isatty())
    handler.setFormatter(TextFormatter() if as_text else JsonFormatter())
    handler.addFilter(BoundedRate())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())


def configure_audit(path: Path | None) -> None:
    """Write the audit log to a separate file, as JSON and regardless of `log_level`; None leaves its lines among the
    others. A file that was moved away, as logrotate does, is created again. Raises: StartupError.
    """
    audit = logging.getLogger("logmq.audit")
    audit.setLevel(logging.INFO)
    for handler in audit.handlers[:]:
        audit.removeHandler(handler)
        handler.close()
    audit.propagate = path is None
    if path is not None:
        from logging.handlers import WatchedFileHandler  # noqa: PLC0415 - a tenth of the time that a start takes

        try:
            os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600))
            own = WatchedFileHandler(path, encoding="utf-8")
        except OSError as error:
            raise StartupError(
                f"cannot write the audit log {path}: {error.strerror or error}; choose another --audit-log"
            ) from error
        own.setFormatter(JsonFormatter())
        audit.addHandler(own)


# -- output ------------------------------------------------------------------------------------------------------------

_WRITE_TIMEOUT_S = 0.1
"""How long a line waits for a slow reader before lines are dropped."""


class LogOutput(logging.Handler):
    """Writes log lines to a file descriptor without blocking.

    A pipe holds about 64 KiB, and a terminal can be paused. The next line would then block the whole broker. Such lines
    are dropped instead, and the next line that is written counts them in the field `unread`.
    """

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        self._unread = 0
        self._ends_within_line = False

    def emit(self, record: logging.LogRecord) -> None:
        """Write a line, or count it as dropped."""
        if self._unread:
            record.unread = self._unread
        try:
            line = f"{self.format(record)}\n".encode(errors="backslashreplace")
            self._unread = 0 if self._write(line) else self._unread + 1
        except Exception:  # as the handlers of the standard library do
            self.handleError(record)

    def _write(self, line: bytes) -> bool:
        """Write in pieces that are small enough not to block. Returns whether the whole line was written."""
        if self._ends_within_line:
            line = b"\n" + line
        for start in range(0, len(line), select.PIPE_BUF):
            _, writable, _ = select.select([], [self._descriptor], [], 0 if self._unread else _WRITE_TIMEOUT_S)
            if not writable:
                return False
            os.write(self._descriptor, line[start : start + select.PIPE_BUF])
            self._ends_within_line = start + select.PIPE_BUF < len(line)
        return True


# -- rate limit --------------------------------------------------------------------------------------------------------

_LOGGERS = ("logmq.protocols.", "logmq.server.handshakes")


class BoundedRate(logging.Filter):
    """Rate-limits the log lines that misbehaving clients cause, so that they cannot fill the disk.

    These are the `info` lines of the protocols and of TLS handshakes. Lines beyond a burst and a steady rate are
    dropped, and the logger's next line counts them in the field `left_out`.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        super().__init__()
        self._now = now
        self._buckets: dict[str, TokenBucket] = {}
        self._left_out: Counter[str] = Counter()

    def filter(self, record: logging.LogRecord) -> bool:
        """Whether the line is written."""
        if record.levelno != logging.INFO or not record.name.startswith(_LOGGERS):
            return True
        now = self._now()
        if record.name not in self._buckets:
            self._buckets[record.name] = TokenBucket(LOGGED_REFUSALS_A_SECOND, LOGGED_REFUSALS_AT_ONCE, now)
        bucket = self._buckets[record.name]
        if bucket.refill(now) < 1:
            self._left_out[record.name] += 1
            return False

        bucket.tokens -= 1
        if left_out := self._left_out.pop(record.name, 0):
            record.left_out = left_out
        return True
