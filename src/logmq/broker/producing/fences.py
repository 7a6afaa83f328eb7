"""Fencing tokens, by which the relay of an outbox shuts out the relays before it (decision 37).

The leader of a partition keeps one random token for it, in memory. An append that comes with a token is stored only if
that is the current one. So forgetting a token is always safe, and a restart or a change of leaders revokes it.
"""

import asyncio
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError, Throttled
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.sources import random_bytes
from logmq.storage.engine import Append, Appended, AppendResult, LogStore
from logmq.storage.guards import Overtaken, refusing, wait_for_commits
from logmq.wire.fencing import TOKEN_SIZE, TokenRevoked, TokensRequest, TokensResponse

_READABLE_WAIT_S = 0.25
"""The client asks again after this time, which is below its shortest timeout."""


@dataclass(slots=True)
class _Fence:
    log_id: int
    token: bytes
    end: int
    """All records that were stored with a token, also by earlier leaders, are before this offset."""


class Fences:
    """The tokens of the partitions that this broker leads. Not thread-safe."""

    def __init__(self, logs: TopicLogs, store: LogStore) -> None:
        self._logs = logs
        self._fences: dict[TopicPartition, _Fence] = {}
        self._topics_version = logs.topics.version
        self._appending = Tasks()
        store.on_led(lambda _, lost: self._forget(lost))

    async def tokens(self, request: TokensRequest) -> TokensResponse:
        """Answer a client that may write to the topic. Raises: RequestError, RetriableError, Unavailable."""
        topics = self._logs.topics
        if request.revoke and not self._logs.alone:
            await topics.refresh()  # the earlier relay may know of more partitions than this broker
        await topics.find(request.topic)
        topic = self._logs.check_producible(TopicPartition(request.topic, 0), keyed=True)

        self._forget_dropped()
        fences = {one: self._fence(topic, one) for one in topic.partitions() if self._logs.leads_all([one])}
        if request.revoke:
            for fence in fences.values():
                fence.token = random_bytes(TOKEN_SIZE)
        tokens = {partition.index: fence.token for partition, fence in fences.items()}

        if fences and request.revoke:
            await wait_for_commits(self._logs.led, fences)
            await self._wait_until_readable(fences)
        return TokensResponse(tokens, topic.partition_count)

    def append(self, appends: Sequence[Append], tokens: Container[bytes]) -> asyncio.Task[list[AppendResult]]:
        """Append to the store. The result for a partition is TokenRevoked unless its token is among `tokens`.

        A batch that has been stored before gets its offsets as usual, whatever its token.
        Ordering: none between calls, so a producer must have only one batch in flight for each partition.
        """
        return self._appending.start(self._append(appends, tokens))

    async def _append(self, appends: Sequence[Append], tokens: Container[bytes]) -> list[AppendResult]:
        try:
            appends = await self._logs.compressor.compress(appends)
        except LogMQError as error:
            return [error] * len(appends)

        # Nothing may come between the check and the append, so that goes straight to this broker's own store.
        self._forget_dropped()
        fences = [self._fences.get(append.partition) for append in appends]
        checked = [
            append if fence is not None and fence.token in tokens else replace(append, guard=refusing())
            for append, fence in zip(appends, fences, strict=True)
        ]
        stored = await self._logs.led.append(checked)

        results: list[AppendResult] = []
        for append, fence, result in zip(appends, fences, stored, strict=True):
            if isinstance(result, Appended) and fence is not None:
                fence.end = max(fence.end, result.next_offset)
            results.append(TokenRevoked(str(append.partition)) if isinstance(result, Overtaken) else result)
        return results

    def _fence(self, topic: TopicMetadata, partition: TopicPartition) -> _Fence:
        if partition not in self._fences:
            end = self._logs.led.bounds(partition).high_watermark
            self._fences[partition] = _Fence(topic.log_ids[partition.index], random_bytes(TOKEN_SIZE), end)
        return self._fences[partition]

    async def _wait_until_readable(self, fences: dict[TopicPartition, _Fence]) -> None:
        """With a sync interval, records are acknowledged before they can be read."""
        led = self._logs.led
        for partition, fence in fences.items():
            is_hidden = led.bounds(partition).high_watermark < fence.end
            if is_hidden and not await led.wait_any({partition: fence.end - 1}, _READABLE_WAIT_S, uncommitted=True):
                raise Throttled(f"the last records of {partition} wait for a sync")

    def _forget_dropped(self) -> None:
        """Forget the tokens of logs that were deleted, or replaced by a conversion."""
        topics = self._logs.topics
        if self._topics_version == topics.version:
            return
        self._topics_version = topics.version
        for partition, fence in list(self._fences.items()):
            topic = topics.by_name.get(partition.topic)
            log_ids = () if topic is None else topic.log_ids
            if partition.index >= len(log_ids) or log_ids[partition.index] != fence.log_id:
                del self._fences[partition]

    def _forget(self, partitions: Iterable[TopicPartition]) -> None:
        for partition in partitions:
            self._fences.pop(partition, None)
