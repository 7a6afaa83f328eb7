"""Readers at the end of a log get the newest commits from memory, and the same records as from the file."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest
from tests.contract.stores import Bench, LocalBackend, append

from logmq.config import Config, SyncMode
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import KIB, READ_SIZE, RECENT_COMMITS_SIZE
from logmq.model import TopicPartition
from logmq.storage.engine import LogStore
from logmq.storage.local import recent

ORDERS = TopicPartition("orders", 0)


@asynccontextmanager
async def followed(path: Path, config: Config | None = None, **settings: int) -> AsyncIterator[LogStore]:
    bench = Bench(config or Config())
    bench.spec("orders", **settings)
    bench.spec("other")
    async with LocalBackend(path).open(bench) as store:
        await store.wait_any({ORDERS: 0}, 0)
        yield store


def damage(path: Path) -> None:
    """From now on, only memory has the first record."""
    with (path / "orders.log").open("r+b") as file:
        file.write(b"damage")


async def test_followers_do_not_read_the_file(tmp_path: Path) -> None:
    async with followed(tmp_path) as store:
        await store.append([append(ORDERS, b"one")])
        await store.append([append(ORDERS, b"two")])
        damage(tmp_path)
        assert store.read_nowait(ORDERS, 0, READ_SIZE).data == append(ORDERS, b"one", b"two").data


async def test_all_logs_share_one_budget(tmp_path: Path) -> None:
    other = TopicPartition("other", 0)
    async with followed(tmp_path) as store:
        await store.append([append(ORDERS, b"one")])
        await store.wait_any({other: 0}, 0)
        for _ in range(RECENT_COMMITS_SIZE // (32 * KIB)):
            await store.append([append(other, bytes(32 * KIB))])
        damage(tmp_path)
        with pytest.raises(Damaged):
            store.read_nowait(ORDERS, 0, READ_SIZE) or await store.read(ORDERS, 0, READ_SIZE)


async def test_the_budget_is_the_same_after_many_commits_have_been_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It holds exactly the last four of these commits, whatever the sizes of the earlier ones."""
    monkeypatch.setattr(recent, "RECENT_COMMITS_SIZE", 20 * KIB)
    random = Random(1)
    async with followed(tmp_path) as store:
        for _ in range(100):
            await store.append([append(ORDERS, bytes(random.randrange(8 * KIB)))])
        places = [(await store.append([append(ORDERS, bytes(4 * KIB))]))[0] for _ in range(5)]
        (tmp_path / "orders.log").write_bytes(b"damage" * places[-1].next_offset)

        assert store.read_nowait(ORDERS, places[1].first_offset, READ_SIZE).next_offset == places[-1].next_offset
        with pytest.raises(Damaged):
            store.read_nowait(ORDERS, places[0].first_offset, READ_SIZE) or await store.read(
                ORDERS, places[0].first_offset, READ_SIZE
            )


async def test_memory_and_files_give_the_same_records(tmp_path: Path) -> None:
    random = Random(1)
    starts = []
    async with followed(tmp_path, segment_bytes=100 * KIB) as store:
        for _ in range(100):
            payloads = [random.randbytes(random.choice([0, 10, 5000])) for _ in range(2)]
            (stored,) = await store.append([append(ORDERS, *payloads)])
            starts += [stored.first_offset, stored.first_offset + 1]
            offset = random.choice(starts[-10:])
            from_file = await store.read(ORDERS, offset, READ_SIZE)
            chunk = store.read_nowait(ORDERS, offset, READ_SIZE) or from_file
            assert (chunk.first_offset, chunk.next_offset) == (from_file.first_offset, from_file.next_offset)
            assert chunk.data == from_file.data


async def test_deleted_records_are_not_served(tmp_path: Path) -> None:
    async with followed(tmp_path) as store:
        await store.append([append(ORDERS, b"one", b"two")])
        await store.trim(ORDERS, 7)
        with pytest.raises(OffsetOutOfRange):
            store.read_nowait(ORDERS, 0, READ_SIZE)


async def test_records_are_not_served_before_they_are_durable(tmp_path: Path) -> None:
    async with followed(tmp_path, Config(sync=SyncMode.every(60_000))) as store:
        await store.append([append(ORDERS, b"one")])
        assert store.read_nowait(ORDERS, 0, READ_SIZE).data == b""
