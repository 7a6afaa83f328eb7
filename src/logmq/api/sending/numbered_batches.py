"""Stores the lines of a piped `logmq produce` with sequence numbers, which make it safe to repeat a batch.

Unlike sender.py, it leaves a refused batch to its caller, whole and at once, also if the disk is full. It takes nothing
for a plain topic, which does not store who sent a message, and so would not recognise a repetition after a crash.

The broker dates the lines, as in the command's other protocols. It writes its time into the header of a batch that has
none, and the attribute LogAppendTime makes that the time of each record.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from logmq.api.kafka.batches import NULL, VARINTS, ClientProducer, encode_batch
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, produce_request, produce_results
from logmq.api.kafka.requests import INIT_PRODUCER_ID, check, refusal
from logmq.api.kafka.retry import is_in_doubt, is_transient
from logmq.api.sending.numbering import Numbering
from logmq.api.sending.routing import Route
from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.errors import ConnectionLost, OutcomeUnknown, ServerError
from logmq.client.probe import SilentConnection
from logmq.errors import LogMQError
from logmq.limits import KIB
from logmq.records.batches import with_append_time
from logmq.records.records import encode_headers
from logmq.wire.refusal_causes import RefusalCause

_NO_TIME = -1
_BATCH_SIZE_MAX = 768 * KIB
_BATCH_COUNT_MAX = 16_000
"""With what the batch adds to each record, both stay below the default `max.message.bytes`."""
_ANSWER_TIMEOUT_S = 24 * 3600.0
"""The command waits for a slow broker. Dead connections are found without a timeout."""


class NumberedBatches:
    """Sends one batch at a time to one partition."""

    def __init__(self, server: Address, topic: str, partition: int | None, outage_max_s: float) -> None:
        """Without a `partition`, keys decide, and messages are only taken while the topic has a single one."""
        self._cluster = ClusterClient([server], outage_max_s)
        self._route = Route(self._cluster, topic)
        self._partition = partition or 0
        self._is_placed_by_key = partition is None
        self._numbering = Numbering()
        self._is_in_doubt = False
        """Whether the current batch may have been stored."""

    async def open(self) -> None:
        """Look the topic up, and check that the partition's leader can be reached in this way. Raises: LogMQError."""
        try:
            await self._connect(CONNECT_TIMEOUT_S)
        except SilentConnection:  # a broker that has just started is slow
            await self._connect(CONNECT_TIMEOUT_S)
        await self._route.refresh_format(CONNECT_TIMEOUT_S)
        self._cluster.doubt()  # closes the HTTP connection, which is not needed again

    async def close(self) -> None:
        """Close the connections."""
        await self._cluster.close()

    @property
    def suits_topic(self) -> bool:
        """Whether it takes messages for the topic as last seen."""
        needs_placement = self._is_placed_by_key and self._route.partition_count > 1
        return not (self._route.may_be_plain or needs_placement)

    async def store(
        self, keys: Sequence[bytes | None], values: Sequence[bytes], headers: Sequence[tuple[str, str]]
    ) -> list[int]:
        """Store messages up to the first batch that is refused, and return their offsets. Raises: ClientError."""
        ending = encode_headers([(name, text.encode()) for name, text in headers])
        bodies = [
            b"".join((NULL if key is None else VARINTS[len(key)] + key, VARINTS[len(value)], value, ending))
            for key, value in zip(keys, values, strict=True)
        ]

        offsets: list[int] = []
        while (start := len(offsets)) < len(bodies):
            sizes = list(accumulate(map(len, bodies[start : start + _BATCH_COUNT_MAX])))
            count = bisect_right(sizes, _BATCH_SIZE_MAX)
            if not count or (first := await self._store_batch(bodies[start : start + count])) is None:
                break
            offsets += range(first, first + count)
        return offsets

    async def _store_batch(self, bodies: Sequence[bytes]) -> int | None:
        """The first offset; None if the batch is certainly not stored."""
        retry = self._cluster.retry("reach the broker")
        self._is_in_doubt = False
        while True:
            try:
                return await self._attempt(bodies)
            except SilentConnection:  # the broker answers, so this is no outage
                retry.restart()
            except LogMQError as error:
                if isinstance(error, ServerError) and not self._is_in_doubt:
                    self._numbering.restart(None)  # the broker may have forgotten the producer
                    return None
                if self._is_in_doubt and not is_transient(error):
                    raise OutcomeUnknown(f"an answer was lost, and the retry failed: {error}") from error
                await retry.pause(error)
                if retry.left_s <= 0:
                    raise retry.timed_out() from error

    async def _attempt(self, bodies: Sequence[bytes]) -> int | None:
        link, producer = await self._connect(_ANSWER_TIMEOUT_S)
        if not (self.suits_topic or self._is_in_doubt):
            return None

        topic = self._route.topic
        batch = encode_batch(bodies, [_NO_TIME] * len(bodies), producer, self._numbering.sequence, transactional=False)
        batch = with_append_time(batch, [0], _NO_TIME)
        versions = {(topic, 0): 1} if self._is_placed_by_key else None  # that of a topic with one partition
        batches = {topic: [(self._partition, batch, 0)]}
        request = produce_request(batches, self._cluster.timeout_s, layout_versions=versions)
        try:
            (result,) = produce_results(await link.exchange(PRODUCE_KEY, PRODUCE_VERSION, request, _ANSWER_TIMEOUT_S))
            if result.cause == RefusalCause.KEYS_MOVED:
                return None
            if result.code:
                raise refusal(result.code, f"topic {topic!r}", result.reason, result.cause)
        except (ConnectionLost, ServerError) as error:
            self._is_in_doubt |= is_in_doubt(error)
            raise

        self._numbering.advance(len(bodies))
        return result.first_offset

    async def _connect(self, timeout_s: float) -> tuple[KafkaLink, ClientProducer]:
        """The lookup also finds a connection that has ended during a pause, before any line is in doubt."""
        route = self._route
        await route.refresh_leaders(timeout_s, create=False)
        if (producer := self._numbering.producer) is None:
            _, answer = await self._cluster.ask_any(INIT_PRODUCER_ID, {"timeout_ms": 0}, timeout_s)
            check(answer.code, "the producer")
            producer = ClientProducer(answer.producer_id, answer.epoch)
            self._numbering.restart(producer)
        return await self._cluster.links.to(route.layout.leader(route.topic, self._partition), timeout_s), producer
