"""Reports the keys for which the most jobs of a queue wait."""

from math import isclose

from msgspec.structs import replace

from logmq.broker.queues.lookup.ends import message_of
from logmq.broker.queues.lookup.keys import keys_of_job
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.admin import bring_up_to_date
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.config.groups import LimitOverride
from logmq.records.job_keys import JobLimit, shown_key
from logmq.runtime.turns import in_turns
from logmq.wire.http.queues import KeyLine, KeyList
from logmq.wire.job_records import identity_of

_DESCRIBED_PER_TURN = 10
"""Each may take a read, and the decompression of a batch."""
_RATE_TOLERANCE = 0.001
"""A rate is stored as a rounded interval."""


async def busiest_keys(served: ServedQueue, count_max: int) -> KeyList:
    """The keys with the longest backlogs, each with its first job. Raises: UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    queue = served.queue
    rows = []
    async for key in in_turns(await queue.gate.jobs.busiest_keys(queue, count_max), _DESCRIBED_PER_TURN):
        message = await message_of(served, key.first)
        row = KeyLine(
            hash=shown_key(key.hash),
            backlog=key.backlog,
            oldest_due_ms=key.oldest_due_ms,
            holder_count=key.holder_count,
            first_job=str(key.first),
            task=identity_of(message).task,
            arguments=None if message is None else shown(arguments_of(message, served.secret_parameters)),
            waits_for=key.waits_for,
        )
        # The key may be an exclusive key, or else that of the limit of its first job.
        limit = keys_of_job(queue, key.first, message).limit
        if limit is not None and limit.key == key.hash:
            row = _with_limit(row, limit, queue.settings.limit_overrides.get(limit.name))
            paused_until_ms = queue.gate.rates.pauses.end_ms(key.hash)
            if paused_until_ms is not None:
                row = replace(row, waits_for="pause", paused_until_ms=paused_until_ms)
            elif row.waits_for == "rate":
                row = _with_interval(row, queue.gate.rates.last_interval_s(key.hash))
        rows.append(row)

    queue.topic()  # a queue that was closed meanwhile has forgotten its jobs
    return KeyList(rows)


def _with_limit(row: KeyLine, limit: JobLimit, override: LimitOverride | None) -> KeyLine:
    """Add the name of a key's limit to its row, and the numbers that apply to the key's first job."""
    # The numbers of an operator's override come before the job's own.
    numbers = override or LimitOverride()
    places = numbers.max_in_progress or limit.places or None
    return replace(
        row,
        limit=limit.name,
        max_in_progress=places,
        rate=numbers.rate or limit.rate,
        overridden=override is not None,
        # A limit without a number of places can hold jobs back only by its rate.
        waits_for="rate" if row.waits_for == "place" and places is None else row.waits_for,
    )


def _with_interval(row: KeyLine, interval_s: float | None) -> KeyLine:
    """Show the rate of the key's last start, if the key's first job has another rate."""
    if not interval_s:
        return row
    is_own = row.rate is not None and isclose(row.rate, 1 / interval_s, rel_tol=_RATE_TOLERANCE)
    return row if is_own else replace(row, rate=1 / interval_s)
