"""Steps for the tests of bundles: make jobs old, have them copied, and let retention delete their messages."""

import asyncio
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, ClusterRig, Rig, SingleRig

from logmq.broker.queue_topics import bundles_topic
from logmq.broker.queues.bundles import copier
from logmq.broker.queues.messages import bundle_cache
from logmq.broker.queues.messages.bundle import decode_bundle
from logmq.broker.queues.serving.served import ServedQueue
from logmq.config.quantities import DAY
from logmq.model import Bounds, Format, TopicPartition
from logmq.wire.jobs import JobId, Outcome, records_of

BUNDLES = bundles_topic(GROUP, TOPIC)
PARTITION = TopicPartition(TOPIC, 0)
RETENTION_S = 3

both_formats = pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN], ids=["batch", "plain"])


def use_small_bundles(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bundles have three messages, and are hardly cached."""
    monkeypatch.setattr(copier, "BUNDLE_COUNT_MAX", 3)
    monkeypatch.setattr(bundle_cache, "BUNDLE_CACHE_SIZE", 0)


def served(rig: Rig) -> ServedQueue:
    brokers = [server.broker for server in rig.cluster.servers] if isinstance(rig, ClusterRig) else [rig.broker]
    coordinators = [one for broker in brokers for one in broker.queues.coordinators.all().values()]
    (found,) = [one for coordinator in coordinators for one in coordinator.of_group(GROUP, TOPIC)]
    return found


def skip(seconds: float) -> None:
    asyncio.get_running_loop().skip(seconds)


async def create(rig: Rig, format: Format = Format.BATCH, **settings: Any) -> None:
    await rig.create(format=format, **{"retention_ms": f"{RETENTION_S}s"} | settings)
    await rig.broker.queues.open(GROUP, TOPIC)


async def leave(rig: Rig, *values: bytes, partition: int = 0, **options: Any) -> list[int]:
    """Send messages in one batch, finish those that begin with `done`, and return the offsets of the others.

    Those are put off for a day.
    """
    await rig.send(*values, partition=partition, **options)
    jobs = await rig.take(10_000, partitions=[partition])
    done = [job for job in jobs if job.value.startswith(b"done")]
    left = [job for job in jobs if job not in done]
    if done:
        await rig.ack(*done)
    if left:
        await rig.ack(*left, outcome=Outcome.RETURN, duration_ms=DAY)
    return [job.id.offset for job in left]


async def make_pass(rig: Rig) -> None:
    await served(rig).bundles.make_pass()


async def age(rig: Rig) -> None:
    """Let all messages become old, make a pass, and give retention the time to delete what is released."""
    await asyncio.sleep(RETENTION_S + 1)
    await make_pass(rig)
    await rig.maintain(14 if isinstance(rig, ClusterRig) else 4)


async def expire_bundles(rig: SingleRig) -> None:
    """Let all bundles expire, make a pass, and give retention the time to delete those that are replaced."""
    skip(3601)
    await age(rig)


async def bounds(rig: Rig, name: str = TOPIC, index: int = 0) -> Bounds:
    await rig.broker.topics.find(name)
    await rig.broker.refresh_bounds([TopicPartition(name, index)])
    return rig.broker.records.bounds(TopicPartition(name, index))


async def is_empty(rig: Rig, name: str = TOPIC, index: int = 0) -> bool:
    found = await bounds(rig, name, index)
    return found.log_start_offset == found.high_watermark


async def copies(rig: Rig) -> list[list[bytes | None]]:
    """The values in each bundle that the topic of bundles has."""
    bundles = [decode_bundle(record.value) for record in await rig.read(BUNDLES)]
    return [[one.value for section in bundle.sections for one in records_of(section.data)] for bundle in bundles]


async def hurry(rig: Rig) -> None:
    """Let all delayed jobs be due now."""
    queue = served(rig).queue
    ids = [(index, at) for index, jobs in queue.state.partitions.items() for at, _, _ in jobs.delayed.entries()]
    if ids:
        await rig.broker.queues.retry(GROUP, TOPIC, [JobId(*id) for id in ids])


async def work(rig: Rig) -> list[bytes | None]:
    """Finish all jobs, even those that are delayed, and return their values."""
    await hurry(rig)
    values = []
    while jobs := await rig.take(100):
        await rig.ack(*jobs)
        values += [job.value for job in jobs]
    return values


async def problems(rig: Rig) -> str:
    return "\n".join((await rig.report()).problems)
