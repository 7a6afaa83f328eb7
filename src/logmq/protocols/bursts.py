"""Recognises the requests that store very many jobs with conditions, and makes those wait for the jobs' queues."""

import re
from collections.abc import Sequence

from logmq.broker.broker import BrokerCore
from logmq.limits import KIB
from logmq.records.job_headers import AFTER, EXCLUSIVE, LIMIT
from logmq.storage.engine import Append

BURST_JOB_COUNT_MIN = 200
_SAMPLE_SIZE = 4 * KIB
"""Only the start of an append is searched for conditions. A wrong answer adds or omits a short wait, and no more."""
_CONDITION = re.compile(f"{LIMIT}|{EXCLUSIVE}|{AFTER}".encode())


def is_burst(broker: BrokerCore, appends: Sequence[Append]) -> bool:
    """Whether the appends of a request bring queues many jobs that may have to wait for a key or a parent."""
    job_count = 0
    for append in appends:
        job_count += append.offset_count
    if job_count < BURST_JOB_COUNT_MIN:
        return False
    queued = broker.queue_registry.topics()
    return any(one.partition.topic in queued and _CONDITION.search(one.data, 0, _SAMPLE_SIZE) for one in appends)


async def pace(broker: BrokerCore, appends: Sequence[Append]) -> None:
    """If these appends are a burst, wait until the queues of their topics have examined the earlier jobs."""
    if is_burst(broker, appends):
        await broker.queues.pacing.wait_for_queues({one.partition.topic for one in appends})
