"""Reports the exclusive keys for which the most jobs of a queue wait."""

from __future__ import annotations

from logmq.broker.queues.lookup.ends import message_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.admin import bring_up_to_date
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.runtime.turns import in_turns
from logmq.wire.http.queues import KeyLine, KeyList
from logmq.wire.job_records import identity_of

_DESCRIBED_PER_TURN = 10
"""Each may take a read, and the decompression of a batch."""


async def busiest_keys(served: ServedQueue, count_max: int) -> KeyList:
    """The keys with the longest backlogs, each with its first job. Raises: UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    queue = served.queue
    lines = []
    async for key in in_turns(await queue.gate.busiest_keys(queue, count_max), _DESCRIBED_PER_TURN):
        message = await message_of(served, key.first)
        line = KeyLine(
            hash=f"{key.hash:016x}",
            backlog=key.backlog,
            oldest_due_ms=key.oldest_due_ms,
            holder_count=key.holder_count,
            first_job=str(key.first),
            task=identity_of(message).task,
            arguments=None if message is None else shown(arguments_of(message, served.secret_parameters)),
        )
        lines.append(line)

    queue.topic()  # a queue that was closed meanwhile has forgotten its jobs
    return KeyList(lines)
