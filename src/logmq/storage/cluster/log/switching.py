"""Replacing the logs of a converted topic by their copies (storage/conversion.py), leader by leader.

A copy is in the same lane as its original, so one broker leads both. The switch is the commit that drops the original:
a partition that has a copy, and no records in its original log, uses the copy (`Partitions.get`). Every later leader
concludes the same, since it reads the topics after the heads of its lanes. Each leader then strikes its partitions off
a list in the topic's key, and the last one makes it a batch topic.
"""

from collections.abc import Sequence

from logmq.errors import Throttled
from logmq.model import TopicMetadata
from logmq.storage.cluster.formats import ProducerMark
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.log.pipeline import Pipeline
from logmq.storage.conversion import CopySpec, Gate, copy_logs, copy_specs
from logmq.storage.engine import LogStore, Switched


async def switch_logs(
    topic: TopicMetadata, store: LogStore, partitions: Partitions, pipeline: Pipeline, gate: Gate, switched: Switched
) -> None:
    """Complete the copies of a topic that is being converted, and replace the logs that this broker leads by them.

    Appends to the topic wait meanwhile. `switched` is told which partitions now use their copies.
    """

    def is_switched(copy: CopySpec) -> bool:
        return partitions.find(copy.original).log_id == copy.log_id

    led = [copy for copy in copy_specs(topic) if store.leads(copy.partition)]
    if waiting := [copy for copy in led if not is_switched(copy)]:
        with gate.closed(topic.name):
            await pipeline.drain()
            await copy_logs(store, waiting)
            await _drop_originals([copy for copy in waiting if not is_switched(copy)], partitions, pipeline)
    done = [copy for copy in led if store.leads(copy.partition) and is_switched(copy)]
    has_records = any(store.bounds(copy.partition).high_watermark for copy in done)
    await switched([copy.original.index for copy in done], has_records)


async def _drop_originals(copies: Sequence[CopySpec], partitions: Partitions, pipeline: Pipeline) -> None:
    """In one commit, which also gives the copies the start offsets and the producers of the originals."""
    trims: dict[int, int] = {}
    marks: list[ProducerMark] = []
    for copy in copies:
        old, new = partitions.log(partitions.find(copy.original)), partitions.log(copy)
        if new.next_offset != old.next_offset:
            raise Throttled(f"the leader of {copy.original} changed during the conversion")
        trims[copy.log_id] = old.start_offset
        for producer_id, epoch, batches in old.producers.rows():
            for first, last, appended in batches:
                marks.append(
                    ProducerMark(copy.log_id, producer_id, epoch, first, (last - first + 1) % 2**31, *appended)
                )
    await pipeline.change(trims, [partitions.find(copy.original).log_id for copy in copies], marks=marks)
