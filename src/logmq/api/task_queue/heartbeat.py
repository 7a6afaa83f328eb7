"""The flag `--heartbeat-file`, by which a supervisor can tell a frozen worker from one that is busy or waiting."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Event

from logmq.api.session.runner import SessionThread
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError

_log = logger("logmq.worker")

_INTERVAL_S = 5.0


@contextmanager
def beating(file: Path, client: SessionThread) -> Iterator[None]:
    """Keep touching a file, on the event loop that takes jobs and enforces their time limits. Raises: LogMQError."""
    ended = Event()

    def touch() -> None:
        try:
            file.touch()
        except OSError as error:
            raise LogMQError(f"cannot write the heartbeat file {file}: {error.strerror}") from error

    def beat() -> None:
        if ended.is_set():
            return
        asyncio.get_running_loop().call_later(_INTERVAL_S, beat)
        try:
            touch()
        except LogMQError as error:
            _log.warning("%s", error)

    touch()  # a wrong path prevents the start
    client.call_soon(beat)
    try:
        yield
    finally:
        ended.set()
