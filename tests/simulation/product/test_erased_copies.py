"""The copies of users' data in internal tables leave all files and objects in the documented time, unprompted."""

import asyncio
import re
from base64 import b64encode

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_one_broker

from logmq.broker.registry.contents import Content
from logmq.broker.registry.table import Deleted, Schema, Version
from logmq.broker.tables.table import NO_ROWS
from logmq.model import INTERNAL_TOPICS, QUEUES_TOPIC
from logmq.records import frames
from logmq.storage.engine import Append

SETTINGS = {"cluster_lease_ms": 600_000, "journal_file_size_bytes": 8 << 20}
"""Leases outlast the skipped time, and there are fewer zeros to search."""
MINUTE_S = 60
QUEUE = "/groups/g/queues/t"
SCHEDULED = b"secret-schedule"
_KINDS = b"argument result error dedup schema group cause".split()
_SECRETS = [b64encode(SCHEDULED), *[b"secret-" + kind for kind in _KINDS]]


def stored(simulation: Simulation) -> list[bytes]:
    if len(simulation.hosts) > 1:
        world = simulation.services.world
        return [*world.objects.values(), *[one.value for one in world.values.values()]]
    disk = simulation.hosts[0].disk
    return [*map(disk.content, disk.names()), *[path.read_bytes() for path in disk.path.iterdir()]]


def secrets(simulation: Simulation) -> set[bytes]:
    return {secret for data in stored(simulation) for secret in _SECRETS if secret in data}


async def pass_minutes(simulation: Simulation, count: int, step_s: int = 30) -> None:
    """Most of each step is skipped, since even idle brokers cost processor time."""
    for _ in range(count * MINUTE_S // step_s):
        simulation.skip(step_s - 1.1)
        await asyncio.sleep(1.1)


async def succeed(simulation: Simulation, method: str, target: str, body: object = None):
    response = await simulation.http(method, target, body)
    assert response.status < 300, response
    return response.json


async def end_attempt(simulation: Simulation, outcome: str, **fields: object) -> None:
    (job,) = (await succeed(simulation, "POST", f"{QUEUE}/take"))["jobs"]
    await succeed(simulation, "POST", f"{QUEUE}/{outcome}", {"receipt": job["receipt"], **fields})


async def run_a_job(simulation: Simulation, error: str = "ValueError: secret-error") -> None:
    async with simulation.client() as mq:
        await mq.create_topic("t", settings={"retention.ms": "1m"}, exist_ok=True)
        await mq.queue("g", "t").configure(result_retention=MINUTE_S, dedup_window=7 * MINUTE_S, keep_records=True)
        await mq.topic("t").send(b"secret-argument", dedup_id="secret-dedup")
    await end_attempt(simulation, "retry", delay_ms=0, reason=error)
    await end_attempt(simulation, "done", result="secret-result")


async def delete_rows_of_tables(simulation: Simulation) -> None:
    async with simulation.client() as mq:
        await mq.topic("t").schedule("daily", SCHEDULED, every=86_400)
        await mq.topic("t").delete_schedule("daily")

    offset = {"topic": "t", "partition": 0, "offset": 0}
    await succeed(simulation, "PUT", "/groups/secret-group/offsets", {"offsets": [offset]})
    await succeed(simulation, "DELETE", "/groups/secret-group")


def table_files(simulation: Simulation) -> dict[str, int]:
    sizes = simulation.hosts[0].disk.sizes()
    return {name: size for name, size in sizes.items() if name.startswith(tuple(INTERNAL_TOPICS))}


@on_both_engines(**SETTINGS)
async def test_a_quiet_broker_erases_what_jobs_schedules_and_groups_have_left(simulation):
    """The deduplication id expires last, after a snapshot and without a row of its own."""
    await run_a_job(simulation)
    await delete_rows_of_tables(simulation)
    assert len(secrets(simulation)) == 6

    await pass_minutes(simulation, 7 + 6 + 1)
    if len(simulation.hosts) == 1:
        assert secrets(simulation) == {b"secret-group"}
    await pass_minutes(simulation, 56, step_s=120)
    await pass_minutes(simulation, 6)
    assert secrets(simulation) == set()


@on_one_broker(**SETTINGS)
async def test_erasure_resumes_after_a_crash_and_then_comes_to_rest(simulation):
    await run_a_job(simulation)
    await delete_rows_of_tables(simulation)
    await simulation.hosts[0].kill()
    await pass_minutes(simulation, 7 + 6 + 1)
    await simulation.hosts[0].kill()
    await pass_minutes(simulation, 6 + 1)
    assert secrets(simulation) == set()

    files = table_files(simulation)
    await pass_minutes(simulation, 11)
    assert table_files(simulation) == files
    assert (await succeed(simulation, "POST", f"{QUEUE}/take"))["jobs"] == []


@on_one_broker(**SETTINGS)
async def test_a_deleted_schema_is_erased_although_nobody_uses_the_registry_after_a_restart(simulation):
    host = simulation.hosts[0]

    async def register_and_delete() -> None:
        """Rows are written directly, since a schema would be parsed in a real process."""
        await host.broker.registry.coordinators.open()
        table = host.broker.registry.coordinators.of(0).table
        await table.write([Schema(1, "guid", Content("JSON", '"secret-schema"'), ""), Version("s", 1, 1, 0, "")])
        await table.write([Deleted("s", [1], is_permanent=True)])

    await host.party.start(register_and_delete())
    await host.restart()
    assert secrets(simulation) == {b"secret-schema"}
    await pass_minutes(simulation, 6 + 1)
    assert secrets(simulation) == set()


@on_one_broker(**SETTINGS)
async def test_a_quiet_queue_forgets_the_cause_of_a_failure(simulation):
    await run_a_job(simulation, error="no address for secret-cause")
    await pass_minutes(simulation, 7 + 6 + 1)
    assert secrets(simulation) == {b"secret-cause"}

    simulation.skip(30 * 86_400)
    await pass_minutes(simulation, 6 + 1)
    assert secrets(simulation) == set()


@on_one_broker(**SETTINGS)
async def test_the_state_of_a_busy_queue_does_not_grow_with_its_results(simulation):
    await run_a_job(simulation)
    for _ in range(20):
        await succeed(simulation, "POST", "/topics/t/records", {"value": "job"})
        await end_attempt(simulation, "done", result="x" * 10_000)
        await pass_minutes(simulation, 1)
        sizes = {name: size for name, size in table_files(simulation).items() if name.startswith(QUEUES_TOPIC)}
        assert sizes.pop(f"{QUEUES_TOPIC}.mirror") < 80_000
        assert sum(sizes.values()) < 80_000


@on_one_broker(**SETTINGS)
async def test_a_table_that_was_copied_before_its_last_snapshot_keeps_its_earlier_rows(simulation, caplog):
    """A tool that copies a running broker's files can get to the checkpoint minutes after a table."""
    host = simulation.hosts[0]
    await run_a_job(simulation)
    await pass_minutes(simulation, 7)
    async with simulation.client() as mq:
        await mq.create_topic("kept")
        await mq.topic("kept").send(b"finished")
        async for job in mq.topic("kept").jobs("g", timeout=0):
            await job.done()
    await pass_minutes(simulation, 5)
    copied = {name: host.disk.content(name) for name in table_files(simulation)}
    await succeed(simulation, "POST", "/topics/t/records", {"value": "job"})
    await end_attempt(simulation, "done")
    await pass_minutes(simulation, 7)

    restarting = asyncio.create_task(host.kill(down_s=2))
    await asyncio.sleep(1)
    for name in table_files(simulation):
        host.disk.unlink(name)
    for name, content in copied.items():
        host.disk.create(name).write_at(0, [content])
    await restarting

    for _ in range(2):
        assert (await succeed(simulation, "POST", "/groups/g/queues/kept/take"))["jobs"] == []
        await host.restart()
    assert f"--accept-lost-rows={QUEUES_TOPIC}" in caplog.text


@on_one_broker(**SETTINGS)
async def test_erasure_keeps_its_time_although_the_broker_restarts_every_two_minutes(simulation):
    await run_a_job(simulation)
    await delete_rows_of_tables(simulation)
    for _ in range(3):
        await simulation.hosts[0].restart()
        await pass_minutes(simulation, 2)
    await pass_minutes(simulation, 1)
    assert secrets(simulation) <= {b"secret-dedup"}


async def restart_on(host, copied):
    restarting = asyncio.create_task(host.kill(down_s=2))
    await asyncio.sleep(1)
    for name in host.disk.names():
        host.disk.unlink(name)
    for name, content in copied.items():
        host.disk.create(name).write_at(0, [content])
    await restarting


@pytest.mark.parametrize("has_been_erased", [False, True], ids=["first erasure", "later erasure"])
@pytest.mark.parametrize("early", ["none", "checkpoint", "journal", "checkpoint|journal", r"\.index", r"__.*\.log"])
@on_one_broker(**SETTINGS)
async def test_a_copy_that_gets_to_the_tables_minutes_after_listing_them(simulation, caplog, early, has_been_erased):
    """As `tar` does it. The files that match `early` are read at once, and the others seven minutes later."""
    host = simulation.hosts[0]
    await run_a_job(simulation)
    await pass_minutes(simulation, 7 if has_been_erased else 0)
    async with simulation.client() as mq:
        topic = mq.topic("kept")
        await topic.schedule("daily", b"", cron="0 0 29 2 *")
        await topic.send_many([b"finished"] * 20)
        async for job in topic.jobs("g", timeout=0):
            await job.done()
    await asyncio.sleep(2)

    listed = host.disk.names()
    copied = {name: host.disk.content(name) for name in listed if re.search(early, name)}
    await pass_minutes(simulation, 7)
    assert any(name.startswith(QUEUES_TOPIC) for name in listed - host.disk.names())
    copied = {name: host.disk.content(name) for name in listed & host.disk.names()} | copied
    await restart_on(host, copied)

    for _ in range(2):
        assert (await succeed(simulation, "POST", "/groups/g/queues/kept/take"))["jobs"] == []
        async with simulation.client() as mq:
            assert [schedule.name for schedule in await mq.topic("kept").schedules()] == ["daily"]
        await host.restart()
    assert "--accept-lost-rows" not in caplog.text
    assert not [name for name in table_files(simulation) if ".torn" in name]


@on_one_broker(**SETTINGS, segment_size_bytes=1 << 16)
async def test_a_later_mirror_does_not_discard_rows_whose_snapshot_the_copy_lacks(simulation):
    """The snapshot is appended to a segment that has been copied already."""
    host = simulation.hosts[0]
    async with simulation.client() as mq:
        await mq.topic("kept").send(b"read")
        assert len([one async for one in mq.topic("kept").subscribe(group="early", timeout=5)]) == 1

    table = host.broker.groups.offsets_in(0)
    data, starts = frames.encode([NO_ROWS] * 6_250)
    for _ in range(3):  # fill the first segment
        await table.store.append([Append(table.partition, data, starts, starts, len(data))])

    copied = {name: host.disk.content(name) for name in host.disk.names()}
    await table.accept_loss()  # writes a snapshot
    await asyncio.sleep(3)
    await restart_on(host, copied | {name: host.disk.content(name) for name in copied if name.endswith(".mirror")})

    async with simulation.client() as mq:
        assert [one async for one in mq.topic("kept").subscribe(group="early", timeout=5)] == []
