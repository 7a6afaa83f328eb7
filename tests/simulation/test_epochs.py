"""Which starts count as a loss of data, and what clients from before the loss are told (decision 18)."""

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode
from tests.simulation.restores import files_of, keep_only, put_back, started
from tests.support.clocks import MovedClock
from tests.unit.protocols.kafka.admin_session import AdminSession

from logmq.config import SYNC_NEVER
from logmq.model import Format, TopicPartition
from logmq.records import batches

ORDERS = TopicPartition("orders", 0)


class TickingClock(MovedClock):
    """Each reading is two seconds later, so that every start has a new epoch."""

    def now_ms(self) -> int:
        self.ms = max(self.ms, 1_800_000_000_000) + 2_000
        return self.ms


@pytest.fixture
def clock() -> TickingClock:
    return TickingClock()


@pytest.fixture
def data(tmp_path: Path) -> Path:
    return tmp_path / "data"


async def end_of(client: AdminSession, epoch: int, topic: str = "orders", current: int = -1) -> int | ErrorCode:
    partitions = ({"partition": 0, "current_leader_epoch": current, "leader_epoch": epoch},)
    topics = ({"topic": topic, "partitions": partitions},)
    (one,) = (await client.ask("offset_for_leader_epoch", 4, replica_id=-1, topics=topics)).topics[0].partitions
    return one.error_code or one.end_offset


# -- noticing a loss ---------------------------------------------------------------------------------------------------


def copy_moved_back(data: Path, copy: Path) -> None:
    shutil.rmtree(data)
    copy.rename(data)


def copied_over(data: Path, copy: Path) -> None:
    shutil.copytree(copy, data, dirs_exist_ok=True)


def only_changed_files_replaced(data: Path, copy: Path) -> None:
    """As rsync does it."""
    for file in copy.iterdir():
        if file.read_bytes() != (data / file.name).read_bytes():
            file.rename(data / file.name)


def snapshot_rolled_back(data: Path, copy: Path) -> None:
    """The files keep their inodes, and the seal its times, so nothing shows."""
    for file in copy.iterdir():
        if file.name != "seal":
            (data / file.name).write_bytes(file.read_bytes())


def snapshot_rolled_back_and_seal_deleted(data: Path, copy: Path) -> None:
    snapshot_rolled_back(data, copy)
    (data / "seal").unlink()


@pytest.mark.parametrize(
    "go_back",
    [
        copy_moved_back,
        copied_over,
        only_changed_files_replaced,
        snapshot_rolled_back,
        snapshot_rolled_back_and_seal_deleted,
    ],
)
async def test_returning_to_a_copy_ends_the_lost_epochs_where_the_copy_ends(
    data: Path, clock: TickingClock, go_back: Callable[[Path, Path], None]
) -> None:
    """Every method except a snapshot is also recognised as a loss. A topic created afterwards gets a new id."""
    async with started(data, clock) as client:
        await client.put("orders", 5)
        copied = client.broker.epochs.current
    shutil.copytree(data, data.with_name("copy"))
    async with started(data, clock) as client:
        await client.put("orders", 10)
        invoices = await client.broker.topics.create("invoices", format=Format.BATCH)
        lost = client.broker.epochs.current
    put_back(data, {}, "invoices.")
    go_back(data, data.with_name("copy"))
    for is_first in (True, False):
        async with started(data, clock) as client:
            await client.put("orders", 30)
            assert client.broker.epochs.follows_loss == (is_first and go_back is not snapshot_rolled_back)
            assert client.broker.epochs.current > lost
            assert [await end_of(client, epoch) for epoch in (copied, lost)] == [5, 5]
            assert (await client.broker.topics.create(f"salaries-{is_first}", format=Format.BATCH)).id > invoices.id


async def test_a_restart_begins_a_new_epoch_without_a_loss(data: Path, clock: TickingClock) -> None:
    """Batches are marked with their epoch, and a request with an earlier epoch gets FENCED_LEADER_EPOCH."""
    epochs = []
    for count in (5, 0, 10):
        async with started(data, clock) as client:
            epochs.append(client.broker.epochs.current)
            assert client.broker.epochs.loss.epoch == epochs[0]
            if count:
                await client.put("orders", count)
    async with started(data, clock) as client:
        assert [await end_of(client, epoch) for epoch in epochs] == [5, 5, 15]
        chunk = await client.store.read(ORDERS, 0, 1 << 20)
        assert {header.leader_epoch for _, header in batches.headers(chunk.data)} == {epochs[0], epochs[2]}
        assert await end_of(client, epochs[0], current=epochs[-1]) is ErrorCode.fenced_leader_epoch


async def test_with_sync_never_any_unclean_stop_counts_as_a_loss(data: Path, clock: TickingClock) -> None:
    """A power cut may leave files that look like those of an earlier, clean stop."""
    async with started(data, clock, sync=SYNC_NEVER) as client:
        await client.put("orders", 5)
    async with started(data, clock, sync=SYNC_NEVER) as client:
        assert not client.broker.epochs.follows_loss
        on_disk, epoch = files_of(data), client.broker.epochs.current
        await client.put("orders", 10)
    for name, content in on_disk.items():
        if name != "seal":
            (data / name).write_bytes(content)
    async with started(data, clock, sync=SYNC_NEVER) as client:
        assert client.broker.epochs.follows_loss
        assert await end_of(client, epoch) == 5


async def test_an_upgrade_does_not_count_as_a_loss(data: Path, clock: TickingClock) -> None:
    """Earlier versions marked everything with epoch 0."""
    async with started(data, clock) as client:
        await client.put("orders", 5)
    with closing(sqlite3.connect(data / "meta.sqlite", isolation_level=None)) as database:
        database.execute("DELETE FROM entries WHERE kind = 'epoch'")
    (data / "seal").unlink()
    async with started(data, clock) as client:
        assert client.broker.epochs.loss.epoch == 0
        await client.put("orders", 1)
        assert await end_of(client, 0) == 5


async def test_a_start_from_the_logs_alone_does_not_rewind_readers(data: Path, clock: TickingClock) -> None:
    async with started(data, clock) as client:
        await client.put("orders", 5)
        epoch = client.broker.epochs.current
    keep_only(data, "orders.log")
    async with started(data, clock) as client:
        assert client.broker.epochs.follows_loss
        assert [await end_of(client, one) for one in (0, epoch)] == [5, 5]


# -- what is left of the lost time -------------------------------------------------------------------------------------


async def test_a_committed_offset_beyond_the_log_is_moved_back_permanently(data: Path, clock: TickingClock) -> None:
    """The topic has lost its newest records, but `__consumer_offsets` has not."""
    async with started(data, clock) as client:
        await client.put("orders", 5)
    older = files_of(data)
    async with started(data, clock) as client:
        await client.put("orders", 10)
        await client.broker.commit_offsets("behind", {ORDERS: 3})
        await client.broker.commit_offsets("ahead", {ORDERS: 15})
    put_back(data, older, "orders.")
    put_back(data, {}, "checkpoint", "journal.", "seal")
    for _ in range(2):
        async with started(data, clock) as client:
            assert [await client.broker.committed_offset(group, ORDERS) for group in ("behind", "ahead")] == [3, 5]
            await client.put("orders", 30)


async def test_a_forgotten_member_cannot_commit_as_a_non_member_right_away(data: Path) -> None:
    """aiokafka tries this with its position from before the restore. Administrators can still commit."""
    offset = {"partition_index": 0, "committed_offset": 15, "committed_metadata": ""}

    async def commit(member_id: str, generation: int) -> ErrorCode:
        fields = {"member_id": member_id, "generation_id_or_member_epoch": generation}
        topics = ({"name": "orders", "partitions": (offset,)},)
        response = await client.ask("offset_commit", 8, group_id="g", topics=topics, **fields)
        return response.topics[0].partitions[0].error_code

    async with started(data) as client:
        assert await commit("member-1", 3) is ErrorCode.illegal_generation
        assert await commit("", -1) is ErrorCode.unknown_member_id
        await client.broker.commit_offsets("g", {ORDERS: 0})
        client.clock.ms += 60_000
        assert await commit("", -1) is ErrorCode.none


async def test_a_lost_topic_is_distinguished_from_a_deleted_one(data: Path, clock: TickingClock) -> None:
    """A client from before the loss is told that the log ends at 0. Any other is told that the topic is unknown."""
    async with started(data, clock) as client:
        before = client.broker.epochs.current
    (data / "seal").unlink()
    async with started(data, clock) as client:
        assert await end_of(client, before, "invoices") == 0
        assert await end_of(client, client.broker.epochs.current, "invoices") is ErrorCode.unknown_topic_or_partition


@pytest.mark.parametrize(("change", "is_kept"), [(0, True), (1, False), (None, False)])
async def test_an_implausible_leader_epoch_of_a_committed_offset_is_dropped(
    data: Path, clock: TickingClock, change: int | None, is_kept: bool
) -> None:
    """Epoch 0 would send the group's next consumer back to the start, and a future one would make it wait."""
    async with started(data, clock) as client:
        epoch = 0 if change is None else client.broker.epochs.current + change
        offset = {
            "partition_index": 0,
            "committed_offset": 0,
            "committed_leader_epoch": epoch,
            "committed_metadata": "",
        }
        topics = ({"name": "orders", "partitions": (offset,)},)
        await client.ask("offset_commit", 8, group_id="g", member_id="", topics=topics)
        response = await client.ask("offset_fetch", 7, group_id="g", topics=None)
        assert response.topics[0].partitions[0].committed_leader_epoch == (epoch if is_kept else -1)
