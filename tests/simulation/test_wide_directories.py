"""Checking a directory, and finding its topics without `meta.sqlite`, cost in proportion to its files."""

import asyncio
import cProfile
from random import Random

from tests.simulation.disk import SimulatedDisk

from logmq.config import Config, SyncMode
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.engine import specs_of
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import parse_segment
from logmq.storage.local.recovery.found_topics import find_topics
from logmq.storage.local.verify import VerifyProgress, verify

TOPIC_COUNT = 50


def disk_with_logs():
    disk = SimulatedDisk(Random(1))
    for number in range(TOPIC_COUNT):
        disk.create(f"topic{number}.log").write_at(0, [b"\0\0\0\1x"])
    return disk


async def found_topics(disk, directory):
    config = Config(sync=SyncMode("never"))
    meta = SqliteMeta(directory, config, SYSTEM_CLOCK)
    try:
        return await find_topics(meta, disk, config, 0)
    finally:
        await meta.close()


def call_count(profile, function):
    return sum(entry.callcount for entry in profile.getstats() if entry.code is function.__code__)


def test_finding_topics_does_not_list_the_directory_for_each(tmp_path):
    disk = disk_with_logs()
    with cProfile.Profile() as profile:
        assert len(asyncio.run(found_topics(disk, tmp_path))) == TOPIC_COUNT
    assert 0 < call_count(profile, SimulatedDisk.sizes) < 5


def test_verify_does_not_parse_all_names_for_each_partition(tmp_path):
    disk = disk_with_logs()
    specs = [spec for topic in asyncio.run(found_topics(disk, tmp_path)) for spec in specs_of(topic)]
    with cProfile.Profile() as profile:
        steps = list(verify(disk, specs, SYSTEM_CLOCK))
    assert steps[-1] == VerifyProgress(5 * TOPIC_COUNT, 5 * TOPIC_COUNT)
    assert TOPIC_COUNT <= call_count(profile, parse_segment) < 10 * TOPIC_COUNT
