"""Holds a task without `acks_late` back until its acknowledgement is durable, so that it runs at most once.

Celery starts such a task and acknowledges it at the same time. If the broker then crashes or cannot be reached, the
task is delivered again. So the pool first asks for permission, which the worker's main process gives once the broker
has confirmed the acknowledgement. Acknowledging earlier would lose the tasks that a stopping worker has not started.

    pool process --token--> main process --done--> broker
                 <--yes/no--
"""

import functools
import os
import secrets
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Client, Connection, Listener
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from billiard.einfo import ExceptionInfo
from celery.exceptions import Ignore

from logmq.celery.errors import RETRY_PAUSE_S
from logmq.celery.following import start_thread

_TOKEN_SIZE = 16
_YES, _NO = b"y", b"n"

_acknowledgers: WeakValueDictionary[bytes, Callable[[], bool]] = WeakValueDictionary()
_local = threading.local()


class Ticket(NamedTuple):
    """What a pool needs to ask whether a task may start. `address` is None if the pool runs in the main process."""

    token: bytes
    address: str | None

    @classmethod
    def issue(cls, acknowledge: Callable[[], bool], *, for_other_process: bool) -> Ticket:
        """A ticket that is valid once, while the caller keeps `acknowledge`, which returns whether it succeeded."""
        token = secrets.token_bytes(_TOKEN_SIZE)
        _acknowledgers[token] = acknowledge
        return cls(token, _listen(os.getpid()) if for_other_process else None)


def run_at_most_once(ticket: Ticket, trace: Callable[..., Any], *args: Any) -> Any:
    """Run in the pool, in place of Celery's `trace`. A task that may not start is reported as ignored."""
    if _redeem(ticket.token) if ticket.address is None else _ask(ticket.address, ticket.token):
        return trace(*args)
    try:
        raise Ignore
    except Ignore:
        return 1, ExceptionInfo(internal=True), 0.0


def _redeem(token: bytes) -> bool:
    acknowledge = _acknowledgers.pop(token, None)
    return acknowledge is not None and acknowledge()


def _ask(address: str, token: bytes) -> bool:
    """The connection is kept only after an answer, since a time limit may interrupt the wait."""
    connection = vars(_local).pop("connection", None) or Client(address)
    connection.send_bytes(token)
    answer: bytes = connection.recv_bytes()
    _local.connection = connection
    return answer == _YES


@functools.cache
def _listen(pid: int) -> str:
    """Answer the pool of this process. Linux has socket addresses that need no file, which would outlive a crash."""
    listener = Listener(f"\0logmq-{pid}-{secrets.token_hex(8)}" if sys.platform == "linux" else None, backlog=128)
    start_thread(partial(_accept, listener), "starts")
    return os.fsdecode(listener.address)


def _accept(listener: Listener) -> None:
    while True:
        try:
            start_thread(partial(_answer, listener.accept()), "starts")
        except OSError, RuntimeError:  # out of file descriptors or threads
            time.sleep(RETRY_PAUSE_S)


def _answer(connection: Connection) -> None:
    with connection, suppress(EOFError, OSError):
        while True:
            connection.send_bytes(_YES if _redeem(connection.recv_bytes(_TOKEN_SIZE)) else _NO)
