"""Lets a stream's partition recognize an append that an idempotent producer repeats.

In a cluster, the records of an append may be stored while the row with the producer's progress is not, because the two
have different leaders. The table then takes the repeated append for a new one. So the records carry a producer id and a
sequence number like a Kafka producer's batch, and the partition stores them only once.
"""

from collections.abc import Awaitable, Callable
from hashlib import blake2b

from msgspec.structs import replace

from logmq.broker.streams.state import StreamProducer
from logmq.errors import OutOfOrderSequence, Throttled
from logmq.storage.engine import Append, ProducerBatch

_SEQUENCE_COUNT = 1 << 31
_ID_MIN = 1 << 62
"""Far above the ids that Kafka's producers are given."""


async def store_once(
    records: Append, producer: StreamProducer, store: Callable[[Append | None], Awaitable[None]]
) -> None:
    """Call `store` with the numbered records, or with None if they turn out to be stored already."""
    sequence = producer.seq % _SEQUENCE_COUNT
    batch = ProducerBatch(_id_of(producer), 0, sequence, 1)
    try:
        await store(replace(records, producer=batch))
    except Throttled:  # a partition accepts a producer that it has forgotten only at the second attempt
        await store(replace(records, producer=batch))
    except OutOfOrderSequence as error:
        # An earlier version has stored appends without numbers. This one takes their numbers too.
        count = (sequence + 1 - error.expected) % _SEQUENCE_COUNT
        batch = batch._replace(base_sequence=error.expected, record_count=count)
        await store(replace(records, producer=batch) if count else None)


def _id_of(producer: StreamProducer) -> int:
    """Each epoch gets its own id, since a Kafka producer's epoch has only 16 bits."""
    name = f"{producer.epoch} {producer.id}".encode(errors="surrogatepass")
    return _ID_MIN + int.from_bytes(blake2b(name, digest_size=8).digest()) % _ID_MIN
