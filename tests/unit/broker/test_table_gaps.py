"""Every table, while some of its rows cannot be read, when they come back, and when they are given up."""

import asyncio
from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode
from msgspec.structs import replace
from tests.simulation.interleaving.brokers import Server
from tests.support.moved_time import skipping
from tests.unit.broker.queues.rig import GROUP, on_a_cluster, on_one_broker
from tests.unit.protocols.http.registry.stage import opened, record
from tests.unit.protocols.text_session import connect

from logmq.broker.groups.entries import StoredOffset
from logmq.broker.queues.storing import state_log
from logmq.broker.tables import table as tables
from logmq.errors import Damaged, RetriableError
from logmq.model import OFFSETS_TOPIC, QUEUES_TOPIC, SCHEDULES_TOPIC, SCHEMAS_TOPIC, Format, TopicPartition
from logmq.records import frames
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append
from logmq.wire.jobs import Outcome

EMAILS = TopicPartition("emails", 0)
TEXT = {"content-type": "text/plain"}


# -- a single broker ---------------------------------------------------------------------------------------------------


async def pad(table) -> None:
    """Keep the rows before and after this in different intervals of the index, so that a flipped bit hits only one."""
    for _ in range(3):
        data, starts = frames.encode([tables.NO_ROWS] * 3000)
        await table.store.append([Append(table.partition, data, starts, starts, len(data))])


class Flip:
    """A flipped bit in the last row of a table that contains some bytes."""

    def __init__(self, directory: Path, topic: str, text: bytes) -> None:
        self._path = directory / f"{topic}.log"
        self._position = self._path.read_bytes().rindex(text)
        self._toggle()

    def _toggle(self) -> None:
        with self._path.open("r+b") as file:
            file.seek(self._position)
            (byte,) = file.read(1)
            file.seek(self._position)
            file.write(bytes([byte ^ 1]))

    async def mend(self, coordinators) -> None:
        """Flip it back, and wait until the running broker has noticed."""
        self._toggle()
        await skipping(coordinators._mending[0], 0.5)
        await coordinators.wait_for(0)


def advised(caplog: pytest.LogCaptureFixture) -> tuple[str]:
    return (caplog.text.rpartition("--accept-lost-rows=")[2].split()[0],)


async def commit(broker, group: str, offset: int) -> None:
    await broker.group_admin.commit(group, {EMAILS: StoredOffset(offset, 0)})


async def with_damaged_offsets(directory: Path) -> Flip:
    async with opened(directory) as (http, _):
        await http.broker.topics.create(EMAILS.topic, format=Format.BATCH)
        await commit(http.broker, "older", 1)
        await pad(http.broker.groups.offsets_in(0))
        await commit(http.broker, "older", 2)
        await commit(http.broker, "only", 3)
        await pad(http.broker.groups.offsets_in(0))
    return Flip(directory, OFFSETS_TOPIC, b"only")


async def offsets(broker, *groups: str) -> list[int]:
    found = await broker.group_admin.offsets(groups)
    return [found[group][EMAILS].offset for group in groups]


async def test_offsets_come_back_although_a_snapshot_was_due(tmp_path, monkeypatch):
    flip = await with_damaged_offsets(tmp_path)
    monkeypatch.setattr(tables, "OFFSETS_LOG_SIZE_MIN", 100)
    async with opened(tmp_path) as (http, _):
        for offset in range(5):
            await commit(http.broker, "busy", offset)
        for group in ("older", "only"):
            assert (await http.client.get(f"/groups/{group}/offsets")).json().get("code") == "DAMAGED"
        assert "logmq_incomplete_tables 1" in (await http.client.get("/metrics")).text
        assert 'logmq_problems{kind="incomplete_table"} 1' in (await http.client.get("/metrics")).text
        (problem,) = (await http.client.get("/broker")).json()["problems"]
        assert "--accept-lost-rows" in problem

        await flip.mend(http.broker.groups.coordinators)
        assert await offsets(http.broker, "older", "only", "busy") == [2, 3, 4]
        assert http.broker.metrics.storage.problems.messages() == []


async def test_no_protocol_takes_an_unreadable_group_for_none(tmp_path):
    await with_damaged_offsets(tmp_path)
    async with opened(tmp_path) as (http, _):
        assert (await http.client.get("/groups")).json().get("code") == "DAMAGED"
        assert (await (await connect(http.broker)).say(b"GROUPS\n")).startswith(b"ERR DAMAGED")

        kafka = Server(http.broker, http.context.security, http.context.config, http.clock)
        about = {"include_authorized_operations": False}
        answers = [
            await kafka.ask("list_groups", 0, {}),
            *(await kafka.ask("describe_groups", 3, {"groups": ("only",), **about})).groups,
            *(await kafka.ask("consumer_group_describe", 0, {"group_ids": ("only",), **about})).groups,
            *(await kafka.ask("delete_groups", 0, {"groups_names": ("only",)})).results,
            await kafka.ask("offset_delete", 0, {"group_id": "only", "topics": ()}),
        ]
        assert [one.error_code for one in answers] == [ErrorCode.coordinator_load_in_progress] * 5


async def test_only_the_named_loss_is_accepted_and_it_stays_so(tmp_path, caplog):
    await with_damaged_offsets(tmp_path)
    async with opened(tmp_path, accept_lost_rows=(f"{OFFSETS_TOPIC}/0:1-2",)) as (http, _):
        assert (await http.client.get("/groups/only")).status_code == 500
    assert http.broker.metrics.storage.problems.messages() == [], "a stopped broker reads no more"
    for accepted in (advised(caplog), ()):
        async with opened(tmp_path, accept_lost_rows=accepted) as (http, _):
            assert (await http.client.get("/groups/only")).status_code == 404
            assert await offsets(http.broker, "older") == [1]


async def with_damaged_schemas(directory: Path) -> Flip:
    async with opened(directory) as (http, api):
        await api.register("s", record("R"))
        await pad(http.broker.registry.coordinators.of(0).table)
        await api.register("s", record("R", "second"))
        await pad(http.broker.registry.coordinators.of(0).table)
    return Flip(directory, SCHEMAS_TOPIC, b"second")


async def test_the_registry_serves_what_it_has_and_reuses_no_version_number(tmp_path):
    flip = await with_damaged_schemas(tmp_path)
    async with opened(tmp_path) as (http, api):
        assert await api.register("s", record("R")) == 1
        await api("GET /schemas/ids/1")
        await api("GET /subjects/s/versions/1")
        for call in ("GET /schemas/ids/2", "GET /subjects/s/versions/latest", "GET /subjects", "DELETE /subjects/s"):
            assert (await api.send(call)).status_code == 500
        assert (await api.send("POST /subjects/s/versions", {"schema": record("R", "third")})).status_code == 500

        await flip.mend(http.broker.registry.coordinators)
        assert (await api("GET /subjects/s/versions/latest"))["id"] == 2


async def test_schema_ids_are_skipped_after_an_accepted_loss(tmp_path, caplog):
    await with_damaged_schemas(tmp_path)
    async with opened(tmp_path) as (_, api):
        await api.error("GET /subjects")
    async with opened(tmp_path, accept_lost_rows=advised(caplog)) as (_, api):
        assert await api("GET /subjects/s/versions") == [1]
    async with opened(tmp_path) as (http, _):
        assert await http.broker.registry.max_id(0) >= 10_000_000


async def test_a_stream_is_not_recreated_or_reopened(tmp_path):
    async with opened(tmp_path) as (http, _):
        await http.client.put("/streams/closed", headers=TEXT, content="a")
        await pad(http.broker.streams.table)
        await http.client.post("/streams/closed", headers={"stream-closed": "true"})
        await http.client.put("/streams/hidden", headers=TEXT, content="b")
        await pad(http.broker.streams.table)
    flip = Flip(tmp_path, "__durable_streams", b"hidden")
    async with opened(tmp_path) as (http, _):
        assert (await http.client.get("/streams/hidden")).status_code == 500
        assert (await http.client.put("/streams/hidden", headers=TEXT)).status_code == 500
        assert (await http.client.post("/streams/closed", headers=TEXT, content="c")).status_code == 500
        assert (await http.client.put("/streams/new", headers=TEXT)).status_code == 201

        await flip.mend(http.broker.streams.coordinators)
        assert (await http.client.get("/streams/hidden")).text == "b"
        assert (await http.client.post("/streams/closed", headers=TEXT, content="c")).status_code == 409


async def test_a_deleted_schedule_does_not_tick_again(tmp_path):
    every_minute = {"cron": "* * * * *", "value": "x"}
    async with opened(tmp_path) as (http, _):
        await http.client.put("/topics/emails/schedules/deleted", json=every_minute)
        await pad(http.broker.schedules.coordinators.of(0).table)
        await http.client.delete("/topics/emails/schedules/deleted")
        await http.client.put("/topics/emails/schedules/hidden", json=every_minute)
        await pad(http.broker.schedules.coordinators.of(0).table)
    flip = Flip(tmp_path, SCHEDULES_TOPIC, b"hidden")
    async with opened(tmp_path) as (http, _):
        http.clock.ms += 120_000
        await http.broker.schedules.coordinators.of(0).catch_up()
        assert http.broker.records.bounds(EMAILS).high_watermark == 0
        assert (await http.client.get("/schedules")).status_code == 500
        assert (await http.client.delete("/topics/emails/schedules/hidden")).status_code == 500

        await flip.mend(http.broker.schedules.coordinators)
        assert [one["name"] for one in (await http.client.get("/schedules")).json()["schedules"]] == ["hidden"]


def queues_log(files) -> str:
    """The first segment, whose name changes when old rows are erased."""
    return min(name for name in files if name.startswith(QUEUES_TOPIC) and name.endswith(".log"))


async def with_damaged_queue(rig) -> bytes:
    """Damage the row that finishes the first of three jobs, and start again. Returns the undamaged log."""
    await rig.create()
    await rig.send(b"done", b"meanwhile", b"open")
    await rig.ack(*await rig.take())
    files = await rig.files()
    whole = files[queues_log(files)]
    await rig.restart_on(files | {queues_log(files): whole[:-1] + bytes([whole[-1] ^ 1])})
    return whole


@pytest.mark.parametrize("works_meanwhile", [True, False])
@on_one_broker
async def test_a_single_brokers_queue_gets_its_state_back(rig, monkeypatch, works_meanwhile):
    """No job that was finished before or during the damage runs again, although a snapshot was due."""
    monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 1)
    whole = await with_damaged_queue(rig)
    if works_meanwhile:
        await rig.send(b"later")
        again, meanwhile = await rig.take(2)
        await rig.ack(meanwhile)
        await rig.ack(again, outcome=Outcome.RETURN)
    await rig.maintain()
    files = await rig.files()
    assert "--accept-lost-rows" in rig.store.metrics.problems.messages()[0]

    await rig.restart_on(files | {queues_log(files): whole + files[queues_log(files)][len(whole) :]})
    assert rig.store.metrics.problems.messages() == []
    await rig.restart()
    assert await rig.values() == ([b"open", b"later"] if works_meanwhile else [b"meanwhile", b"open"])


@on_one_broker
async def test_a_single_broker_gives_the_state_of_queues_up_when_told_to(rig, caplog):
    await with_damaged_queue(rig)
    for accepted in (advised(caplog), ()):
        rig.config = replace(rig.config, accept_lost_rows=accepted)
        await rig.restart()
        assert rig.store.metrics.problems.messages() == []
    assert await rig.values() == [b"done", b"meanwhile", b"open"]


# -- a cluster ---------------------------------------------------------------------------------------------------------


async def fail_over_without_rows(rig, partition: TopicPartition, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the leader of a table, whose rows so far cannot be read until the patch is undone."""
    (leader,) = [server for server in rig.cluster.servers if server.broker.led.leads(partition)]
    end = leader.broker.records.bounds(partition).high_watermark
    read = ClusterStore.read

    async def read_around(store, asked, offset, *more, **options):
        if asked == partition and offset < end:
            raise Damaged(str(partition), 0, end, "in the object store")
        return await read(store, asked, offset, *more, **options)

    monkeypatch.setattr(ClusterStore, "read", read_around)
    await rig.cluster.replace(leader, is_killed=False)
    await asyncio.sleep(10)


@on_a_cluster
async def test_offsets_come_back_in_a_cluster(rig, monkeypatch):
    await rig.create()
    await commit(rig.broker, "g", 7)
    await fail_over_without_rows(rig, rig.broker.groups.partition_of("g"), monkeypatch)
    with pytest.raises(Damaged):
        await rig.broker.group_admin.report("g")
    for server in rig.cluster.servers:
        with pytest.raises(Damaged):
            await server.broker.group_admin.overviews()
    monkeypatch.undo()
    await asyncio.sleep(3)
    assert await offsets(rig.broker, "g") == [7]


@on_a_cluster
async def test_a_transaction_in_a_gap_is_neither_replaced_nor_taken_for_an_orphan(rig, monkeypatch):
    await rig.create()
    await rig.broker.transactions.coordinators.open()
    producer = await rig.broker.transactions.begin("pay", 600_000)
    await rig.broker.transactions.take_part("pay", producer, [EMAILS], adds=True)
    await fail_over_without_rows(rig, rig.broker.transactions.partition_of("pay"), monkeypatch)
    assert await rig.broker.transactions.find({producer.producer_id}) == ({}, False)
    everything = {"state_filters": (), "producer_id_filters": ()}
    codes = [(await server.ask("list_transactions", 0, everything)).error_code for server in rig.cluster.servers]
    assert ErrorCode.coordinator_load_in_progress in codes
    with pytest.raises(Damaged):
        await rig.broker.transactions.begin("pay", 600_000)
    monkeypatch.undo()
    await asyncio.sleep(3)
    await rig.broker.transactions.end("pay", producer, commit=True)


async def with_unreadable_queue(rig, monkeypatch) -> None:
    await rig.create()
    await rig.send(b"done", b"open")
    await rig.ack(*await rig.take())
    await fail_over_without_rows(rig, rig.broker.queues.coordinators.partition_of(GROUP), monkeypatch)
    with pytest.raises(RetriableError):
        await rig.take()
    with pytest.raises(RetriableError):
        await rig.broker.queues.all_reports()


@on_a_cluster
async def test_a_queue_waits_for_its_state_instead_of_repeating_jobs(rig, monkeypatch):
    await with_unreadable_queue(rig, monkeypatch)
    monkeypatch.undo()
    assert await rig.values(wait_ms=5000) == [b"open"]


@on_a_cluster
async def test_a_queue_starts_again_once_the_loss_is_accepted(rig, monkeypatch, caplog):
    await with_unreadable_queue(rig, monkeypatch)
    for server in rig.cluster.servers:
        topics = server.broker.topics
        topics.config = replace(topics.config, accept_lost_rows=advised(caplog))
    partition = rig.broker.queues.coordinators.partition_of(GROUP)
    (leader,) = [server for server in rig.cluster.servers if server.broker.led.leads(partition)]
    await rig.cluster.replace(leader, is_killed=False)
    assert await rig.values(wait_ms=5000) == [b"done", b"open"]
