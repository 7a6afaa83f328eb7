"""No log id is given out twice, whatever else in the directory knows newer ones than `meta.sqlite`."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.support.clocks import MovedClock

from logmq.config import Config
from logmq.model import Format
from logmq.storage.local.meta import SqliteMeta


@pytest.fixture
async def meta(tmp_path: Path) -> AsyncIterator[SqliteMeta]:
    meta = SqliteMeta(tmp_path, Config(), MovedClock(0))
    yield meta
    await meta.close()


async def ids_of_new_topic(meta: SqliteMeta, name: str) -> tuple[int, ...]:
    return (await meta.create_topic(name, Format.PLAIN, 2, {})).log_ids


async def test_ids_are_raised_before_the_first_topic(meta: SqliteMeta) -> None:
    """A new database continues after the ids of its predecessor."""
    await meta.raise_log_ids(41)
    assert await ids_of_new_topic(meta, "a") == (42, 43)


async def test_ids_are_raised_after_other_topics(meta: SqliteMeta) -> None:
    """Topics that exist keep theirs."""
    old = await ids_of_new_topic(meta, "a")
    await meta.raise_log_ids(1000)
    assert await ids_of_new_topic(meta, "b") == (1001, 1002)
    assert [topic.log_ids for topic in await meta.topics()] == [old, (1001, 1002)]


async def test_ids_are_never_lowered(tmp_path: Path) -> None:
    """Not by a lower bound, and not by a restart without any topic."""
    before = SqliteMeta(tmp_path, Config(), MovedClock(0))
    await before.raise_log_ids(1000)
    await before.raise_log_ids(7)
    await before.close()
    after = SqliteMeta(tmp_path, Config(), MovedClock(0))
    assert await ids_of_new_topic(after, "a") == (1001, 1002)
    await after.close()


async def test_a_lost_database_gives_out_no_id_of_its_predecessor(tmp_path: Path) -> None:
    """Ids keep up with the clock."""
    given = []
    for now_ms in (1_800_000_000_000, 1_800_000_000_001):
        (directory := tmp_path / str(now_ms)).mkdir()
        meta = SqliteMeta(directory, Config(), MovedClock(now_ms))
        given += await ids_of_new_topic(meta, "a")
        await meta.close()
    assert given == sorted(set(given))
    assert given[-1] < 2**53
