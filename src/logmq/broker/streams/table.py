"""The table of durable streams: their state besides the records, in memory and in `__durable_streams`."""

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence

import msgspec

from logmq.broker.streams.state import DurableStream, ProducerRow, Row, StreamProducer
from logmq.broker.tables.table import Table, write_together
from logmq.broker.topic_logs import TopicLogs
from logmq.limits import STREAM_PRODUCERS_MAX
from logmq.model import STREAMS_TOPIC, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, LogStore

TABLE = STREAMS_TOPIC
_ROW_SIZE_TYPICAL = 300
_PRODUCER_SIZE_TYPICAL = 130
_ROWS = msgspec.json.Decoder(Row | ProducerRow)


class StreamTable(Table[Row | ProducerRow]):
    """All streams, by name."""

    def __init__(self, store: LogStore, partition: TopicPartition, logs: TopicLogs, clock: Clock) -> None:
        """`logs` has the partitions of all brokers."""
        super().__init__(store, partition)
        self._logs = logs
        self._clock = clock
        self._streams: dict[str, DurableStream] = {}
        self._forks: Counter[int] = Counter()
        self._producer_count = 0
        self._doubtful: set[int] = set()
        """The log ids of the streams from before a gap, which may have been closed or have later producer states."""
        self.expiring: asyncio.Task[None] | None = None
        """Removes expired streams until the table is closed."""

    def __len__(self) -> int:
        return len(self._streams)

    def __iter__(self) -> Iterator[DurableStream]:
        return iter(list(self._streams.values()))

    def get(self, name: str) -> DurableStream | None:
        """The stream with this name, even a deleted one that has forks."""
        return self._streams.get(name)

    def rows_lost(self) -> None:
        """Mark all streams loaded so far as doubtful, since the damaged rows that follow may have changed them."""
        self._doubtful = {stream.row.log_id for stream in self._streams.values()}

    def check_certain(self, stream: DurableStream) -> None:
        """Make sure that no row of a stream is unreadable. Raises: TableIncomplete."""
        if stream.row.log_id in self._doubtful:
            self.check_complete()

    def fork_count(self, stream: DurableStream) -> int:
        """The number of its forks."""
        return self._forks[stream.row.log_id]

    async def write_with(self, rows: Sequence[Row | ProducerRow], records: Append | None) -> None:
        """Store rows, with records in the same commit, and apply the rows.

        In a cluster, the records may have another leader than the table; then they are stored first, and the rows
        afterwards. Durability: as an append, when it returns. Raises: LogMQError: nothing is stored, or only records.
        """
        if records is not None and rows and self.store.leads(records.partition):
            await write_together(self.store, await self._logs.compressor.compress([records]), [(self, rows)])
            return
        if records is not None:
            all_stored(await self._logs.records.append([records]))
        await self.write(rows)

    def close(self) -> None:
        """Wake everyone waiting for a stream, because another broker leads the table now."""
        super().close()
        if self.expiring is not None:
            self.expiring.cancel()
        for stream in self._streams.values():
            stream.ended.set()

    def encode(self, row: Row | ProducerRow) -> bytes:
        """The row as JSON."""
        return msgspec.json.encode(row)

    def decode(self, data: bytes) -> Row | ProducerRow:
        """Parse a stored row of a stream or of one of its producers."""
        row: Row | ProducerRow = _ROWS.decode(data)
        return row

    def key(self, row: Row | ProducerRow) -> str:
        """The name of its stream."""
        return row.stream

    def apply(self, row: Row | ProducerRow) -> None:
        """Create, change or delete a stream, or record the progress of one of its producers."""
        stream = self._streams.get(row.stream)
        if stream is not None and stream.row.log_id != row.log_id:
            stream = None
        if isinstance(row, ProducerRow):
            if stream is not None:
                self._remember(stream, row.producer)
        elif row.gone:
            if stream is not None:
                self._forget(stream)
        elif stream is not None:
            stream.row = row
            if row.closed or row.deleted:
                stream.ended.set()
        else:
            if (other := self._streams.get(row.stream)) is not None:
                self._forget(other)
            self._streams[row.stream] = DurableStream(row, self._clock.now_ms())
            if row.fork is not None:
                self._forks[row.fork.source_log_id] += 1

    def _forget(self, stream: DurableStream) -> None:
        del self._streams[stream.name]
        self._producer_count -= len(stream.producers)
        stream.ended.set()
        if stream.row.fork is not None:
            self._forks[stream.row.fork.source_log_id] -= 1
            self._forks += Counter()  # drops counts of zero

    def _remember(self, stream: DurableStream, producer: StreamProducer) -> None:
        """Record a producer's progress; if there are too many, the one silent for longest is forgotten."""
        self._producer_count -= len(stream.producers)
        stream.producers.pop(producer.id, None)
        stream.producers[producer.id] = (producer.epoch, producer.seq)
        if len(stream.producers) > STREAM_PRODUCERS_MAX:
            del stream.producers[next(iter(stream.producers))]
        self._producer_count += len(stream.producers)

    def snapshot(self) -> Iterator[Row | ProducerRow]:
        """Each stream, followed by its producers."""
        for stream in self._streams.values():
            yield stream.row
            for id, (epoch, seq) in stream.producers.items():
                yield ProducerRow(stream.name, stream.row.log_id, StreamProducer(id, epoch, seq))

    def snapshot_size(self) -> int:
        """An estimate in bytes."""
        return _ROW_SIZE_TYPICAL * len(self._streams) + _PRODUCER_SIZE_TYPICAL * self._producer_count
