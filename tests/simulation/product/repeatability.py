"""Removes what else would make two runs of one seed differ, besides time, random ids and threads."""

import gc
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from random import Random
from unittest.mock import patch
from weakref import WeakKeyDictionary

from logmq.api.jobs import handles, reasons
from logmq.api.jobs.attempt import Attempt
from logmq.api.kafka import link, member
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.retry import Retry
from logmq.api.reading import follower
from logmq.api.reading.feed import PartitionCursor, RecordFeed
from logmq.api.sending import buffer
from logmq.api.sending.calls import AwaitedSend
from logmq.api.sending.partition_queue import PartitionQueue
from logmq.api.worker.databases import libraries
from logmq.peers import service
from logmq.peers.routed_appends import LeaderAppends
from logmq.protocols.connection import ClientConnection
from logmq.protocols.detect import Detector
from logmq.runtime.liveness import Wait
from logmq.runtime.sources import RANDOM, on_this_thread
from logmq.server.connections import Waiting, load_protocols
from logmq.storage.local.log import PartitionLog

_KEPT_IN_SETS = (
    *(Attempt, KafkaLink, Retry, Wait, RecordFeed, AwaitedSend, buffer.SendBuffer, buffer._Flush, PartitionQueue),
    *(ClientConnection, Detector, Waiting, LeaderAppends, service._Connection, PartitionLog, PartitionCursor),
)
"""The classes whose objects the product keeps in sets, whose order would depend on their addresses."""
_PLACE_OF_FRAME = re.compile(r'File ".*/(.*)", line \d+')


@contextmanager
def repeatable(seed: float) -> Iterator[None]:
    load_protocols()
    without_databases = patch.object(libraries, "PACKAGES", ())  # other tests may have imported them
    first_saves = patch.object(handles, "_save_numbers", count(1))  # a higher number takes more bytes in the log
    with (
        _own_random_numbers(seed),
        _numbered_objects(),
        _without_traces_of_the_machine(),
        without_databases,
        first_saves,
        _without_garbage_collection(),
    ):
        yield


@contextmanager
def _own_random_numbers(seed: float) -> Iterator[None]:
    """Threads that earlier tests have left running draw from `RANDOM` too. Its other methods build on these two."""
    own = Random(seed)
    with (
        patch.object(RANDOM, "random", on_this_thread(own.random, otherwise=RANDOM.random)),
        patch.object(RANDOM, "getrandbits", on_this_thread(own.getrandbits, otherwise=RANDOM.getrandbits)),
    ):
        yield


@contextmanager
def _numbered_objects() -> Iterator[None]:
    numbered: dict[int, tuple[int, object]] = {}  # it keeps each object, so that no other gets its address

    def number_of(one: object) -> int:
        return numbered.setdefault(id(one), (len(numbered), one))[0]

    with ExitStack() as patches:
        # An empty dictionary hashes no key, so the sockets of earlier tests would change the numbers.
        patches.enter_context(patch.object(link, "_SOCKETS", WeakKeyDictionary()))
        for kind in _KEPT_IN_SETS:
            patches.enter_context(patch.object(kind, "__hash__", on_this_thread(number_of, otherwise=kind.__hash__)))
        yield


@contextmanager
def _without_traces_of_the_machine() -> Iterator[None]:
    """Process names and tracebacks are sent and stored, so their lengths decide where packets and segments end."""
    formatted = reasons._formatted

    def without_places(error: BaseException) -> tuple[BaseException, list[str]]:
        error, entries = formatted(error)
        return error, [_PLACE_OF_FRAME.sub(r'File "\1", line 1', entry) for entry in entries]

    with ExitStack() as patches:
        patches.enter_context(patch.object(reasons, "_formatted", without_places))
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
