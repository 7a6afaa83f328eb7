"""A worker that dies with its jobs."""

import asyncio
from contextlib import closing

from tests.support.waiting import until

import logmq
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.client.address import Address
from logmq.wire.job_messages import JobsRequest
from logmq.wire.jobs import TakeRequest


def lose_worker(queue: logmq.Queue[bytes], port: int) -> None:
    """Take all jobs, and let their locks expire."""

    async def take() -> None:
        request = TakeRequest({queue.topic: None}, "lost", count_max=100, lock_ms=100)
        with closing(JobLinks(ClusterClient([Address("127.0.0.1", port)], 60))) as links:
            await links.ask(JobsRequest(queue.group, [], request), 60)

    asyncio.run(take())
    until(lambda: not queue.info().running)
