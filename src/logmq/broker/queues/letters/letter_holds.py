"""Says from where a queue needs its dead letters, which retention and compaction then keep."""

from __future__ import annotations

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.errors import UnknownTopic


async def held_letters(queue: Queue, letters: DeadLetters, *, is_retrying: bool) -> dict[str, dict[int, int]]:
    """The first offset to keep, by topic and partition. Raises: Unavailable.

    With `queue.retention.hold.failed` it covers future letters too. The hold is stored only now and then, and the
    broker may be stopped in between for longer than the topic's retention.
    """
    is_limited = queue.context.registry.is_limited(queue.state.group, queue.state.topic)
    holds_failed = queue.settings.holds_failed and queue.settings.holds_retention and not is_limited
    if not holds_failed or (name := letters.topic_name()) is None:
        return letters.needed(with_dead=is_retrying or holds_failed)

    ends = await _ends_of(queue, name)
    if queue.state.move is not None:  # its letters may be before these ends, and are not among the needed ones yet
        ends = dict.fromkeys(ends, 0)
    held = letters.needed(with_dead=True)
    needed = held.get(name, {})
    return held | {name: {index: min(end, needed.get(index, end)) for index, end in ends.items()}}


async def _ends_of(queue: Queue, name: str) -> dict[int, int]:
    logs = queue.context.logs
    try:
        partitions = (await logs.topics.find(name)).partitions()
    except UnknownTopic:
        return {0: 0}
    await logs.refresh_bounds(partitions)
    return {partition.index: logs.records.bounds(partition).high_watermark for partition in partitions}
