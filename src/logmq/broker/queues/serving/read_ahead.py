"""Reads the topic further than a take of single jobs would, for a batch or for prefetching."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from logmq.broker.queues.core.unfit_jobs import unpark_for
from logmq.broker.queues.intake.chunks import READ_FAILURES
from logmq.broker.queues.serving.handout import Handout
from logmq.model import Format, TopicMetadata

if TYPE_CHECKING:
    from logmq.broker.queues.serving.served import ServedQueue


async def read_ahead(served: ServedQueue, topic: TopicMetadata, handout: Handout, count: int) -> None:
    """Read enough of the topic to know the next `count` jobs, including those that wait for their keys."""
    queue = served.queue
    if queue.parking.is_in_use:  # parked jobs that this worker can run may be among the next
        unpark_for(queue, handout.request, count)
    if queue.settings.is_ordered:
        await served.key_reader.read(None)  # here and below, None stands for all partitions

    with suppress(*READ_FAILURES):  # reading ahead is optional; the take for a free slot reports the error
        known_count = sum([jobs.ready.count + jobs.blocked.count for jobs in queue.state.occupied.values()])
        if known_count < count:
            # With key order, `count` jobs may never be ready at once. Asking for 0 makes `fill` read only once.
            wanted = 0 if queue.settings.is_ordered else count
            await served.intake.fill(None, wanted, is_refreshed=served in handout.refreshed)
        if topic.format is Format.BATCH:  # the messages of a plain topic have no priorities
            await served.intake.find_priorities(topic, None, count)
