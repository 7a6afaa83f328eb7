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
from functools import partial
from typing import TYPE_CHECKING, Protocol

from logmq.broker.broker import BrokerCore
from logmq.broker.producing.values import append_of, offsets_of
from logmq.clock import Clock
from logmq.errors import LogMQError
from logmq.limits import COMMAND_LINE_SIZE_MAX
from logmq.log_relay import logger
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.text.answers import acks, code_of, error_line
from logmq.protocols.text.runs import PREFIX_SIZE_MAX, PRODUCE_SIZE, RETURN, target
from logmq.security.access import Access, Operation, ResourceType
from logmq.storage.engine import Append, Appending, AppendResult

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
    """Gathers the messages of all connections. Belongs to the event loop's thread."""

    __slots__ = ("_broker", "_clock", "_count_before", "_gathered", "_jobs", "_loop", "_turns")

    def __init__(self, broker: BrokerCore, loop: asyncio.AbstractEventLoop, clock: Clock) -> None:
        self._broker = broker
        self._clock = clock
        self._loop = loop
        self._gathered: dict[bytes, _Gathered] = {}
        """By the part of the line before the payload."""
        self._count_before = 0
        """The number of messages at the last check for more."""
        self._turns = 0
        """Turns waited so far."""
        self._jobs: JobGatherer | None = None

    def for_jobs(self) -> JobGatherer:
        """Its counterpart for workers, which a broker without queues does not load."""
        if self._jobs is None:
            from logmq.protocols.text.job_gathering import JobGatherer  # noqa: PLC0415

            self._jobs = JobGatherer(self._broker)
        return self._jobs

    def take(self, chunk: bytes, sender: GatheredSender, access: Access) -> bool:
        """Take the message if `chunk` is exactly one PRODUCE line. Returns False to leave the chunk to the parser.

        Ordering: senders are answered in the order of the calls. Durability: as for an append, once it is answered.
        """
        end = len(chunk) - 1
        if chunk[0] not in b"Pp" or end > COMMAND_LINE_SIZE_MAX or chunk.find(b"\n") != end:
            return False
        prefix = chunk[: chunk.find(b" ", PRODUCE_SIZE) + 1]
        gathered = self._gathered.get(prefix) or self._look_up(prefix)
        if gathered is None or (access.limited and not access.may(_WRITE, _TOPIC, gathered.topic_name)):
            return False
        payload = chunk[len(prefix) : end - (chunk[end - 1] == RETURN)]
        if len(payload) > gathered.size_max:
            return False
        if not gathered.senders:
            self._begin(prefix, gathered)
        gathered.payloads.append(payload)
        gathered.senders.append(sender)
        if len(gathered.senders) == GATHERED_COUNT_MAX:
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
        return _Gathered(partition, topic)

    def _begin(self, prefix: bytes, gathered: _Gathered) -> None:
        if not self._gathered:
            self._loop.call_soon(self._end_turn)
        self._gathered[prefix] = gathered

    def _end_turn(self) -> None:
        """Append, or wait another turn: clients that were just answered are about to send, and one sync serves all."""
        count = sum([len(each.senders) for each in self._gathered.values()])
        if self._turns < TURNS_MAX and count > max(self._count_before, 1):
            self._count_before = count
            self._turns += 1
            self._loop.call_soon(self._end_turn)
        elif self._gathered:
            gathered, appending = self._append(at_once=True)
            appending.add_done_callback(partial(self._answer, gathered))

    def flush(self) -> None:
        """Append what was gathered, so that later appends come after it. No sender is answered before this returns."""
        if self._gathered:
            gathered, appending = self._append(at_once=False)
            if appending.done():
                self._loop.call_soon(self._answer, gathered, appending)
            else:
                appending.add_done_callback(partial(self._answer, gathered))

    def _append(self, *, at_once: bool) -> tuple[list[_Gathered], Appending]:
        gathered, self._gathered = list(self._gathered.values()), {}
        self._count_before = self._turns = 0
        now_ms = self._clock.now_ms()
        return gathered, self._broker.records.append([each.encode(now_ms) for each in gathered], at_once=at_once)

    def _answer(self, gathered: list[_Gathered], appending: Appending) -> None:
        counted = self._broker.metrics.text["PRODUCE"]
        for each, result in zip(gathered, appending.result(), strict=True):
            counted.count += len(each.senders)
            if isinstance(result, LogMQError):
                counted.failed(code_of(result), len(each.senders))
            for sender, answer in zip(each.senders, each.answers(result), strict=True):
                try:
                    sender.answered(answer)
                except Exception:  # a bug in one connection must not leave the others unanswered
                    _log.exception("failed to deliver an answer to a connection")


class _Gathered:
    """The messages for one partition, and their senders."""

    __slots__ = ("_append", "_partition", "_topic", "payloads", "senders", "size_max")

    def __init__(self, partition: TopicPartition, topic: TopicMetadata) -> None:
        self._partition = partition
        self._topic = topic
        self._append: Append | None = None
        self.size_max = topic.settings.message_size_max_bytes
        self.payloads: list[bytes] = []
        self.senders: list[GatheredSender] = []

    @property
    def topic_name(self) -> str:
        """The topic to which they go."""
        return self._partition.topic

    def encode(self, now_ms: int) -> Append:
        """All messages as one append."""
        self._append = append_of(self._topic, self._partition, self.payloads, now_ms)
        return self._append

    def answers(self, result: AppendResult) -> list[bytes]:
        """The answer to each sender."""
        if isinstance(result, LogMQError):
            return [error_line(result)] * len(self.senders)
        assert self._append is not None
        return acks(result.first_offset, offsets_of(self._topic, self._append)).splitlines(keepends=True)
