"""An old broker remembers, reads and requests no more than a young one."""

from collections import Counter

import pytest
from tests.simulation.old_broker import RESULTS, Day, OldBroker, small_packs

from logmq.broker.consuming.index import memtable
from logmq.storage.local.backup import format
from logmq.storage.local.files import Directory
from logmq.storage.local.index import Index

DAY = Day(segments=3, clients=5, jobs=10, aborts=2)


@pytest.fixture
async def broker(tmp_path):
    with small_packs():
        broker = OldBroker(tmp_path)
        await broker.start()
        await broker.create_topics()
        yield broker
        await broker.stop()


@pytest.fixture
def work(monkeypatch):
    """Counts the steps of which there could be one for everything that was ever stored."""
    counts = Counter()

    def count(what, owner, name, size_of):
        function = getattr(owner, name)

        def counting(*arguments):
            counts[what] += size_of(*arguments)
            return function(*arguments)

        monkeypatch.setattr(owner, name, counting)

    count("compared entries", format, "difference", lambda before, after: len(after))
    count("indexes read whole", Index, "encoded", lambda index, start, stop: start == 0 < stop)
    count("scans of all files", Directory, "sizes", lambda directory: 1)
    return counts


@pytest.mark.slow
async def test_a_broker_that_restarts_daily_does_not_age(broker):
    remembered = []
    daily_gets = []
    for days in (12, 30):
        while broker.age_days < days:
            await broker.restart()
            broker.bucket.requests.clear()
            await broker.live(DAY)
            daily_gets.append(broker.bucket.requests["get"])
        remembered.append(await broker.remembered())
    assert remembered[1] == remembered[0]
    # Every few days the backup reads more of its packs, so single days cannot be compared.
    assert sum(daily_gets[22:30]) < 1.1 * sum(daily_gets[6:14])


async def test_the_backup_of_a_message_ignores_old_segments_and_aborts(broker, work):
    compared = []
    for days in (1, 4):
        while broker.age_days < days:
            await broker.live(DAY)
        work.clear()
        await broker.send_one()
        compared.append(work["compared entries"])
    assert compared[1] == compared[0]


async def test_a_start_reads_only_the_ends_of_old_indexes(broker, work):
    await broker.create("long", segment_bytes="64KiB")
    starts = []
    for _ in range(2):
        for _ in range(9):
            await broker.send(bytes(20_000), topic="long")
        await broker.writer.ship()
        work.clear()
        await broker.restart()
        starts.append((work["indexes read whole"], work["scans of all files"]))
    assert starts == [(1, 2), (1, 2)]


@pytest.mark.slow
async def test_the_key_index_forgets_expired_results(broker, monkeypatch):
    monkeypatch.setattr(memtable, "KEY_MEMTABLE_COUNT_MAX", 10)
    for _ in range(10):
        await broker.live(DAY)
        await broker.broker.key_indexes.keep_up()
        index = broker.broker.key_indexes.led(broker.broker.topics.get(RESULTS).partitions()[0])
        assert 0 < index.memtable.count + sum(run.header.count for run in index.runs) <= 5 * DAY.jobs
