"""Combines single messages that many clients send within a few turns of the loop into one append per partition.

    clients   3: PRODUCE t a     9: PRODUCE t b     4: PRODUCE u c
    appends   t: a b             u: c                                  one call of the broker, encoded in bulk
    answers   3: OK 0            9: OK 5            4: OK 0

A client that awaits each answer sends chunks of exactly one PRODUCE line. A request, an append and a commit entry for
each of them would cost several times as much as storing them together, so only the topic and the payload are looked up
here. Everything unusual (an unknown topic, a message that is too large, a full queue) is left to the parser and the
normal path, which know the whole grammar and all errors.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from logmq.broker.broker import BrokerCore
from logmq.broker.producing.values import append_of, offsets_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.limits import COMMAND_LINE_SIZE_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.text.answers import acks, code_of, error_line
from logmq.protocols.text.runs import PREFIX_SIZE_MAX, target
from logmq.runtime.clock import Clock
from logmq.security.access import Access, Operation, ResourceType
from logmq.storage.engine import Appending

if TYPE_CHECKING:
    from logmq.protocols.text.job_gathering import JobGatherer

_log = logger(__name__)

_WRITE, _TOPIC = Operation.WRITE, ResourceType.TOPIC
"""Module constants, because looking up a member of an enumeration takes a call."""

GATHERED_COUNT_MAX = 256
"""Messages in one append: at most 1 MiB in all, since each line is short."""

TURNS_MAX = 3
"""Turns of the loop to wait for, as long as each brings more messages. A single message does not wait."""


class GatheredSender(Protocol):
    """The sender of a gathered message."""

    def answered(self, answer: bytes) -> None:
        """Receive the answer to the message, as a line."""
        ...


class Gatherer:
    """Gathers the messages of all connections. Not thread-safe."""

    __slots__ = ("_broker", "_clock", "_count_before", "_gathered", "_jobs", "_loop", "_turns")

    def __init__(self, broker: BrokerCore, loop: asyncio.AbstractEventLoop, clock: Clock) -> None:
        self._broker = broker
        self._clock = clock
        self._loop = loop
        self._gathered: dict[bytes, _Gathered] = {}
        """By the name of their topic or partition, as the clients wrote it."""
        self._count_before = 0
        """The number of messages at the last check for more."""
        self._turns = 0
        """Turns waited so far."""
        self._jobs: JobGatherer | None = None

    def for_jobs(self) -> JobGatherer:
        """Its counterpart for workers, which a broker without queues does not load."""
        if self._jobs is None:
            from logmq.protocols.text.job_gathering import JobGatherer  # noqa: PLC0415

            self._jobs = JobGatherer(self._broker, self._loop)
        return self._jobs

    def take(self, chunk: bytes, sender: GatheredSender, access: Access) -> bool:
        """Take the message if `chunk` is exactly one PRODUCE line. Returns False to leave the chunk to the parser.

        Ordering: senders are answered in the order of the calls. Durability: as for an append, once it is answered.
        """
        if len(chunk) > COMMAND_LINE_SIZE_MAX:
            return False
        line, newline, rest = chunk.partition(b"\n")
        if rest or not newline or len(words := line.split(b" ", 2)) < 3:
            return False
        command, name, payload = words
        if command != b"PRODUCE" and command.upper() != b"PRODUCE":
            return False
        gathered = self._gathered.get(name) or self._look_up(b"PRODUCE %b " % name)
        if gathered is None or (access.limited and not access.may(_WRITE, _TOPIC, gathered.partition.topic)):
            return False
        payload = payload.removesuffix(b"\r")
        if len(payload) > gathered.size_max:
            return False
        if not (senders := gathered.senders):
            if not self._gathered:
                self._loop.call_soon(self._end_turn)
            self._gathered[name] = gathered
        gathered.payloads.append(payload)
        senders.append(sender)
        if len(senders) == GATHERED_COUNT_MAX:
            self.flush()
        return True

    def _look_up(self, prefix: bytes) -> _Gathered | None:
        """A new collection for the partition that a prefix names; None if the parser has to look at the line."""
        partition = target(prefix, b"PRODUCE") if len(prefix) <= PREFIX_SIZE_MAX else None
        if partition is None or self._broker.records.backpressure() is not None:
            return None
        try:
            topic = self._broker.check_producible(partition)
        except LogMQError:
            return None
        return _Gathered(partition, topic, topic.settings.message_size_max_bytes, [], [])

    def _end_turn(self) -> None:
        """Append, or wait another turn: clients that were just answered are about to send, and one sync serves all."""
        count = 0
        for each in self._gathered.values():
            count += len(each.senders)
        if count > 1 and count > self._count_before and self._turns < TURNS_MAX:
            self._count_before = count
            self._turns += 1
            self._loop.call_soon(self._end_turn)
        elif count and self._broker.alone:
            gathered = self._take_all()
            self._append(gathered, at_once=True).add_done_callback(partial(self._answer, gathered))
        else:
            self.flush()

    def flush(self) -> None:
        """Append what was gathered, so that later appends come after it. No sender is answered before this returns."""
        if not self._gathered:
            return
        everything = self._take_all()
        # A call ends with its slowest partition. In a cluster, that may be one whose leader has failed.
        for gathered in [everything] if self._broker.alone else [[each] for each in everything]:
            appending = self._append(gathered, at_once=False)
            if appending.done():
                self._loop.call_soon(self._answer, gathered, appending)
            else:
                appending.add_done_callback(partial(self._answer, gathered))

    def _take_all(self) -> Iterable[_Gathered]:
        gathered = self._gathered
        self._gathered = {}
        self._count_before = self._turns = 0
        return gathered.values()

    def _append(self, gathered: Iterable[_Gathered], *, at_once: bool) -> Appending:
        appends = []
        now_ms = self._clock.now_ms()
        for each in gathered:
            appends.append(append := append_of(each.topic, each.partition, each.payloads, now_ms))
            each.offsets = offsets_of(each.topic, append)
        return self._broker.records.append(appends, at_once=at_once)

    def _answer(self, gathered: Iterable[_Gathered], appending: Appending) -> None:
        counted = self._broker.metrics.text["PRODUCE"]
        results = iter(appending.result())
        for each in gathered:
            result = next(results)
            count = len(each.senders)
            if isinstance(result, LogMQError):
                counted.failed(code_of(result), count)
                answers = iter([error_line(result)] * count)
            else:
                answers = iter(acks(result.first_offset, each.offsets).splitlines(True))
            for sender in each.senders:
                try:
                    sender.answered(next(answers))
                except Exception:  # a bug in one connection must not leave the others unanswered
                    _log.exception("failed to deliver an answer to a connection")
            counted.count += count


class _Gathered(Struct):
    """The messages for one partition, and their senders."""

    partition: TopicPartition
    topic: TopicMetadata
    size_max: int
    payloads: list[bytes]
    senders: list[GatheredSender]
    offsets: Sequence[int] = ()
    """Once they are encoded: those of the messages, relative to the first."""
