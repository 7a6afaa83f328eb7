"""Removes what else would make two runs of one seed differ, besides time, random values and threads."""

from __future__ import annotations

import gc
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from logmq.api.jobs import handles, reasons
from logmq.api.jobs.state import Hold
from logmq.api.kafka import member
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.retry import Retry
from logmq.api.kafka.watchdog import Wait
from logmq.api.reading import follower
from logmq.api.reading.feed import RecordFeed
from logmq.api.sending import buffer, sender
from logmq.api.sending.calls import AwaitedSend
from logmq.peers import service
from logmq.peers.routed_appends import LeaderAppends
from logmq.protocols.connection import ClientConnection
from logmq.protocols.detect import Detector
from logmq.server.connections import Waiting, load_protocols
from logmq.sources import on_this_thread
from logmq.storage.local.log import PartitionLog

_KEPT_IN_SETS = (
    *(Hold, KafkaLink, Retry, Wait, RecordFeed, AwaitedSend, buffer.SendBuffer, buffer._Flush, sender._Lane),
    *(ClientConnection, Detector, Waiting, LeaderAppends, service._Connection, PartitionLog),
)
"""The classes whose objects the product keeps in sets, whose order would depend on their addresses."""
_FRAMES = ['  File "/app/tasks.py", line 1, in run\n    return function(*arguments, **keywords)\n'] * 5


@contextmanager
def repeatable() -> Iterator[None]:
    load_protocols()
    with _numbered_objects(), _without_traces_of_the_machine(), _without_garbage_collection():
        yield


@contextmanager
def _numbered_objects() -> Iterator[None]:
    numbered: dict[int, tuple[int, object]] = {}  # it keeps each object, so that no other gets its address

    def number_of(one: object) -> int:
        return numbered.setdefault(id(one), (len(numbered), one))[0]

    with ExitStack() as patches:
        for kind in _KEPT_IN_SETS:
            patches.enter_context(patch.object(kind, "__hash__", on_this_thread(number_of, otherwise=kind.__hash__)))
        yield


@contextmanager
def _without_traces_of_the_machine() -> Iterator[None]:
    """Process names and tracebacks are sent and stored, so their lengths decide where packets and segments end."""

    def with_fixed_frames(error: BaseException) -> tuple[BaseException, list[str]]:
        return error, [reasons.TRACEBACK_TITLE, *_FRAMES, *traceback.format_exception_only(error)]

    with ExitStack() as patches:
        patches.enter_context(patch.object(reasons, "_formatted", with_fixed_frames))
        for module in (follower, handles, member):
            patches.enter_context(patch.object(module, "process_name", lambda: "host:1"))
        yield


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Finalizers would run at moments that depend on what the process has done before."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
