"""A restored directory knows how the clock was set forward, so its young records do not expire by their dates."""

from logmq.config.quantities import DAY, HOUR
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append
from logmq.storage.local.names import DATE_JUMPS

PARTITION = TopicPartition("t", 0)


async def test_records_from_before_a_jump_of_the_clock_outlast_a_restore(site):
    host, clock = site.host, site.clock
    await host.topics.create("t", format=Format.BATCH, overrides={"retention.ms": "7d"})
    for clock.wrong_by_ms in (0, 15 * DAY):
        await host.store.maintain()
        data = encode([BatchRecord(0, clock.now_ms(), None, b"young")])
        await host.store.append([Append(PARTITION, data, (0,), (0,), 1, clock.now_ms())])
        await site.writer.ship()

    restored, _ = await site.restore()
    clock.ms += HOUR
    await restored.store.maintain()
    await restored.settle()
    assert restored.store.bounds(PARTITION).log_start_offset == 0


async def test_without_a_jump_a_restore_writes_no_note(site):
    restored, _ = await site.restore()
    assert DATE_JUMPS not in restored.disk.sizes()
