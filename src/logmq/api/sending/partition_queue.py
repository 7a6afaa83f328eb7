"""The messages that wait for one partition, and the reports of their outcomes to their owners."""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate, filterfalse, groupby
from operator import attrgetter
from typing import Any, Protocol

from logmq.api.arguments.values import Outgoing
from logmq.api.kafka.batches import ClientProducer, encode_batch
from logmq.api.kafka.produce import SENDERS_TIME, PreparedProduce, ProduceResult
from logmq.api.kafka.retry import Retry
from logmq.api.sending.numbering import Numbering
from logmq.api.sending.routing import Route
from logmq.api.sending.runs import count_in, records_in, take_first
from logmq.records import frames
from logmq.records.records import varint_at
from logmq.runtime.liveness import Wait
from logmq.runtime.threads import shared_property

_BATCH_COUNT_MAX = 8_000
OWNER = attrgetter("owner")
_HAS_CHOSEN_TIME = attrgetter("has_chosen_time")
_IS_FOLLOW_UP = attrgetter("is_follow_up")


class SendListener(Protocol):
    """The source of messages, which is told their outcome."""

    waiting_since_s: float
    """When it began to wait for its messages, by the event loop's clock."""
    is_withdrawn: bool
    """Whether its unsent messages are no longer wanted."""

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        """These messages are durable. `first_offset` is that of the first; -1 if the broker does not tell it.

        `time_ms` is the timestamp that the broker has given them, `SENDERS_TIME`, or None if they have no known one.
        """

    def failed(self, messages: Sequence[Outgoing], error: Exception) -> None:
        """These messages were not stored; with OutcomeUnknown they may have been."""


class _Nobody:
    """Owns the messages of a batch whose callers have been told that the outcome is unknown."""

    waiting_since_s = 0.0
    is_withdrawn = True

    def stored(self, messages: Sequence[Outgoing], partition: int, first_offset: int, time_ms: int | None) -> None:
        pass

    def failed(self, messages: Sequence[Outgoing], error: Exception) -> None:
        pass


NOBODY = _Nobody()


class PartitionQueue:
    """The unsent messages for one partition, and its one batch in flight."""

    def __init__(self, route: Route, partition: int, attempt_s: float) -> None:
        self.route = route
        self.partition = partition
        self._attempt_s = attempt_s
        self.unsent: list[Outgoing] = []
        self.batch: list[Outgoing] = []
        """The messages in flight, or waiting to be sent again."""
        self.batch_count = 0
        """How many messages the batch has."""
        self.layout_version = 0
        """The version of the layout by which the keys of these messages were placed; 0 if there are none."""
        self.sent_s: float | None = None
        """When the batch was sent, while it waits for the answer."""
        self.wait: Wait | None = None
        """The wait for the answer to the batch in flight."""
        self.retry: Retry | None = None
        self.count_max = _BATCH_COUNT_MAX
        """Halved while a batch is refused, to find the message at fault or the size that the topic accepts."""
        self.numbering = Numbering()
        self._encoded = b""
        self.original_size = 0
        """The size of the batch before compression."""
        self.is_compressed = False
        """Whether the client's codec has been tried on the batch."""

    def __str__(self) -> str:
        return f"{self.route.topic}/{self.partition}"

    @shared_property
    def prepared(self) -> PreparedProduce:
        """Encodes the requests that have a batch for this partition only. For any thread."""
        return PreparedProduce(self.route.topic, self.partition, self._attempt_s)

    @property
    def may_lose_times(self) -> bool:
        """Whether the batch has timestamps that the caller gave, for a topic that may be plain."""
        return self.route.may_be_plain and any(map(_HAS_CHOSEN_TIME, self.batch))

    @property
    def may_be_repeated(self) -> bool:
        """Whether an earlier attempt may have stored the batch."""
        return self.retry is not None and self.retry.in_doubt

    @property
    def holds_up_job(self) -> bool:
        """Whether a running job's message is in the batch, or waits behind one that has failed."""
        has_failed = self.retry is not None and self.retry.error is not None
        return any(map(_IS_FOLLOW_UP, self.batch)) or (has_failed and any(map(_IS_FOLLOW_UP, self.unsent)))

    def seal(self, producer: ClientProducer, size_max: int, *, transactional: bool) -> bytes:
        """The batch to send: the last one again, or the next from the queue."""
        if not self.batch:
            numbering = self.numbering
            if numbering.producer is not None and not transactional:
                producer = numbering.producer  # with the epoch that this partition has reached
            elif numbering.producer != producer:
                numbering.restart(producer)

            bodies, times = records_in(self.unsent, self.count_max)
            count = _fitting_count(bodies, size_max)
            is_all = count == len(bodies) < self.count_max
            self.batch = emptied(self.unsent) if is_all else take_first(self.unsent, count)
            self.batch_count = count

            # The bytes are kept, so that the broker recognises a repeated batch.
            self._encoded = encode_batch(
                bodies[:count], times[:count], producer, numbering.sequence, transactional=transactional
            )
            self.original_size = len(self._encoded)
            self.is_compressed = False
        return self._encoded

    def set_compressed(self, original: bytes, compressed: bytes) -> None:
        """Replace what `seal` has returned, unless that batch has been taken since."""
        if self._encoded is original:
            self._encoded = compressed
            self.is_compressed = True

    def take(self) -> list[Outgoing]:
        """Remove the batch, whose outcome is known."""
        batch = self.batch
        self.batch = []
        self.batch_count = 0
        self._encoded = b""
        return batch


def _fitting_count(bodies: list[bytes], size_max: int) -> int:
    """How many bodies from the front fit into a batch. A message above the limit goes alone."""
    if len(bodies) > 1 and sum(map(len, bodies)) > size_max:
        total_sizes = list(accumulate(map(len, bodies)))
        return max(1, bisect_right(total_sizes, size_max))
    return len(bodies)


def removed(unsent: list[Outgoing], is_chosen: Callable[[Outgoing], bool]) -> list[Outgoing]:
    """Remove the chosen messages from a list, and return them."""
    chosen = list(filter(is_chosen, unsent))
    unsent[:] = filterfalse(is_chosen, unsent)
    return chosen


def report_stored(queue: PartitionQueue, answer: ProduceResult) -> None:
    """Remove a queue's batch, which the broker has stored, and tell the owners their offsets."""
    time_ms = answer.append_time_ms
    if time_ms != SENDERS_TIME and queue.may_be_repeated:
        time_ms = None  # the answer has the time of the repetition, and the log that of the first attempt

    queue.numbering.advance(queue.batch_count)
    batch = queue.take()
    queue.retry = None
    queue.count_max = min(_BATCH_COUNT_MAX, queue.count_max + queue.count_max // 8 + 1)
    if answer.first_offset >= 0:
        queue.route.may_be_plain = answer.is_plain
    offset = answer.first_offset
    messages: list[Outgoing] = []
    for owner, owned in groupby(batch, OWNER):
        if messages:  # those of the previous owner
            offset += _plain_size(messages) if answer.is_plain else count_in(messages)
        messages = list(owned)
        owner.stored(messages, queue.partition, offset if answer.first_offset >= 0 else -1, time_ms)


def _plain_size(messages: list[Outgoing]) -> int:
    """The size of messages in a plain topic. Each body has the length of a null key before that of the value."""
    bodies, _ = records_in(messages)
    return sum([frames.HEADER_SIZE + varint_at(body, 1)[0] for body in bodies])


def report_failed(messages: list[Outgoing], error: Exception) -> None:
    """Tell the owners of these messages that sending has failed. The messages then have no owner."""
    for owner, owned in groupby(messages, OWNER):
        failed = list(owned)
        for message in failed:
            message.owner = NOBODY
        owner.failed(failed, error)


def emptied(items: list[Any]) -> list[Any]:
    """Empty a list in place, and return the items that it had."""
    taken = items.copy()
    items.clear()
    return taken
