"""The contract with the cluster's services, for each that there is; and the storage contract on the real ones."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random
from uuid import uuid4

import pytest
from tests.contract import test_store_batches, test_store_contract
from tests.contract.stores import Bench, lead_all
from tests.integration.cluster.key_services import Service, service_named
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.simulation.cluster.world import LinkObjects
from tests.support.pgbouncer import pgbouncer_before
from tests.support.waiting import turns

from logmq.config import Config
from logmq.errors import StartupError
from logmq.limits import USER_TOKENS_MAX
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.security.rule_filter import EVERY_RULE
from logmq.security.security import Security
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.services.connecting import connect_objects
from logmq.storage.cluster.services.etcd import EtcdKV
from logmq.storage.cluster.services.services import (
    KVStore,
    ObjectMissing,
    Objects,
    ServiceTimeout,
    follow,
    until_answered,
)
from logmq.storage.engine import LogStore
from logmq.storage.objects.connecting import connect
from logmq.wire.acl import parse_rule

pytestmark = pytest.mark.usefixtures("patient_etcd_calls", "patient_postgresql_calls")


_POSTGRESQL = [
    pytest.param("postgresql", marks=pytest.mark.needs("postgresql")),
    pytest.param("pgbouncer", marks=pytest.mark.needs("postgresql", "pgbouncer")),
]


@pytest.fixture(scope="module")
def pgbouncer_directory(postgresql_directory: str) -> Iterator[str]:
    with pgbouncer_before(postgresql_directory) as directory:
        yield directory


@pytest.fixture(params=["simulated", pytest.param("etcd", marks=pytest.mark.needs("etcd")), *_POSTGRESQL])
def service(request: pytest.FixtureRequest) -> Service:
    return service_named(request)


@pytest.fixture
async def kv(service: Service) -> AsyncIterator[KVStore]:
    async with service.connected() as kv:
        yield kv


@pytest.fixture(params=["simulated", "directory", pytest.param("s3", marks=pytest.mark.needs("seaweed")), *_POSTGRESQL])
async def objects(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Objects]:
    if request.param == "directory":
        yield await connect(f"file://{tmp_path}")
    elif request.param == "s3":
        yield await bucket(request.getfixturevalue("seaweed"), request.getfixturevalue("monkeypatch"))
    else:
        async with service_named(request).connected() as kv:
            yield LinkObjects(kv) if request.param == "simulated" else await connect_objects(kv, None)


async def bucket(seaweed: Seaweed, monkeypatch: pytest.MonkeyPatch) -> Objects:
    """A part of a bucket that no other test uses; the server takes a moment to be ready."""
    for name, value in seaweed.variables.items():
        monkeypatch.setenv(name, value)
    for _ in range(60):
        try:
            return await connect(f"s3://test/{uuid4().hex}")
        except StartupError:
            await asyncio.sleep(0.25)
    pytest.fail("the S3 server is not ready")


# -- keys ------------------------------------------------------------------------------------------------------------


async def test_a_watch_reports_the_keys_of_its_prefix(kv: KVStore) -> None:
    """Once when it has begun, then after each write and each deletion."""
    reports: asyncio.Queue[None] = asyncio.Queue()
    watching = asyncio.create_task(kv.watch("a/", lambda: reports.put_nowait(None)))
    await reports.get()
    for puts, deletes in [({"a/1": b""}, []), ({}, ["a/1"])]:
        await kv.commit({}, {"b/1": b""})
        await kv.commit({}, puts, deletes)
        await reports.get()
        assert reports.empty()
    watching.cancel()
    await asyncio.wait([watching])


async def test_a_transaction_is_carried_out_wholly_or_not_at_all(kv: KVStore) -> None:
    """By the revisions of the keys it expects; 0 is a key that is not there."""
    first = await kv.commit({"a": 0}, {"a": b"1", "b": b"2"})
    assert first is not None
    assert await kv.commit({"a": 0}, {"a": b"lost"}) is None
    assert await kv.commit({"a": first, "b": first - 1}, {"a": b"lost"}) is None
    second = await kv.commit({"a": first}, {"a": b"3"}, ["b"])
    assert second is not None
    assert second > first
    stored = await kv.get("a")
    assert stored is not None
    assert tuple(stored) == (b"3", second)
    assert await kv.get("b") is None


async def test_a_watch_reports_the_changes_of_others(service: Service, kv: KVStore) -> None:
    """Also one that begins while another is running."""
    reports = {prefix: asyncio.Queue() for prefix in ("a/", "b/")}
    async with service.connected() as other, asyncio.TaskGroup() as tasks:
        watches = []
        for prefix, queue in reports.items():
            watches.append(tasks.create_task(follow(kv, prefix, partial(queue.put, None))))
            await queue.get()
        for (prefix, queue), watch in zip(reports.items(), watches, strict=True):
            for puts, deletes in [({prefix: b""}, []), ({}, [prefix])]:
                await other.commit({}, puts, deletes)
                await queue.get()
            watch.cancel()


async def test_one_of_two_competing_transactions_wins(service: Service, kv: KVStore) -> None:
    """Even if each writes only the key that the other expects."""
    async with service.connected() as other:
        for number in range(20):
            a, b = f"a{number}", f"b{number}"
            commits = partial(kv.commit, {a: 0}, {b: b""}), partial(other.commit, {b: 0}, {a: b""})
            revisions = await asyncio.gather(*map(until_answered, commits))
            assert revisions.count(None) == 1


async def test_a_commit_whose_answer_is_lost_takes_effect_once(service: Service, kv: KVStore) -> None:
    """Its repetition is refused, and a read shows the outcome."""
    async with service.disturbed() as (unlucky, network):
        commit = partial(unlucky.commit, {"a": 0}, {"a": b"1"})
        with network.losing_answers():
            committing = asyncio.create_task(commit())
            while (stored := await kv.get("a")) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        with pytest.raises(ServiceTimeout):
            await committing
        assert await until_answered(commit) is None
        assert await until_answered(partial(unlucky.get, "a")) == stored


async def test_a_late_commit_of_an_evicted_broker_changes_nothing(service: Service, kv: KVStore) -> None:
    """Nor does it hold up the others while it is under way."""
    async with service.disturbed() as (slow, network):
        presence = await slow.announce("brokers/slow", b"", 600)
        with network.holding():
            committing = asyncio.create_task(slow.commit({"brokers/slow": presence.revision}, {"head": b"late"}))
            await turns()
            revision = await kv.commit({}, {"head": b"new"}, ["brokers/slow"])
        assert await committing is None
        assert await kv.get("head") == (b"new", revision)


async def test_keys_can_have_any_text(kv: KVStore) -> None:
    """Users choose parts of them."""
    long = Random(1).randbytes(8000).hex()
    values = {f"x/{name}": name.encode() for name in ["", "\0", "'\"\\,{}%_", "null", "\U0010ffff", long, long + "a"]}
    await kv.commit({}, values | {"x0": b"", "x": b""})
    found, nothing = await asyncio.gather(kv.under("x/"), kv.under("x/%"))
    assert {key: stored.value for key, stored in found.items()} == values
    assert {key: await kv.get(key) for key in values} == found
    assert nothing == {}


async def test_all_keys_under_a_prefix(kv: KVStore) -> None:
    """However many there are."""
    for start in range(0, 2500, 100):
        await kv.commit({}, {f"x/{number:05d}": b"%d" % number for number in range(start, start + 100)})
    await kv.commit({}, {"y": b""})
    found = await kv.under("x/")
    assert [one.value for one in found.values()] == [b"%d" % number for number in range(2500)]


async def test_keys_whose_values_do_not_fit_into_one_answer(kv: KVStore) -> None:
    """gRPC refuses answers above a limit, so they are read in several."""
    values = {f"x/{number:02d}": bytes([number]) * 1_000_000 for number in range(40)}
    for name, value in values.items():
        await kv.commit({}, {name: value})
    found = await kv.under("x/")
    assert {name: stored.value for name, stored in found.items()} == values


async def test_more_rules_and_tokens_than_a_transaction_takes(kv: KVStore) -> None:
    """Rules go in steps that etcd takes, and all tokens that a user may have go at once."""
    meta, clock = ClusterMeta(kv, "broker", {}, Config(), SYSTEM_CLOCK), SYSTEM_CLOCK
    security = await Security.open(meta, Config(authentication="off"), clock)
    added = await security.rules.add(parse_rule(f"allow alice read topic:t{number}") for number in range(250))
    await security.users.add("alice", "correct horse")
    for number in range(USER_TOKENS_MAX):
        await security.tokens.create("alice", f"t{number}")
    read = await Security.open(meta, Config(authentication="off"), clock)
    assert len(added) == len(read.rules.matching()) == 250
    assert len(read.tokens.all()) == USER_TOKENS_MAX
    await security.delete_user("alice")
    assert len((await security.rules.remove([EVERY_RULE]))[0]) == 250
    await read.reload()
    assert (read.rules.matching(), read.tokens.all()) == ([], [])
    for each in (security, read):
        each.close()


@pytest.mark.slow
async def test_presence_lasts_as_long_as_it_is_renewed(kv: KVStore) -> None:
    """And is over for good when it was not."""
    forgotten = await until_answered(lambda: kv.announce("brokers/y", b"", 1))  # it may expire before it has its key
    presence = await kv.announce("brokers/x", b"here", 600)
    assert await kv.get("brokers/x") == (b"here", presence.revision)

    async with asyncio.timeout(60):
        while await kv.get("brokers/y") is not None or await kv.lease_left_s("brokers/x") > 598:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    assert not await until_answered(forgotten.renew)  # each attempt has a sixth of the lease

    began = time.monotonic()
    assert await presence.renew()
    left_s = await kv.lease_left_s("brokers/x")
    assert left_s >= 599 - (time.monotonic() - began)  # etcd rounds down to whole seconds

    await presence.withdraw()
    assert await kv.get("brokers/x") is None


@pytest.mark.needs("etcd")
async def test_an_etcd_that_is_away_is_an_unknown_outcome(tmp_path: Path) -> None:
    """And a start that says so."""
    with Etcd(tmp_path) as etcd:
        kv = await EtcdKV.connect(f"etcd://{etcd.address}")
    with pytest.raises(ServiceTimeout):
        await kv.commit({}, {"a": b"1"})
    await kv.close()
    with pytest.raises(StartupError, match="does not answer"):
        await EtcdKV.connect(f"etcd://{etcd.address}")
    with pytest.raises(StartupError, match="etcd://host:2379/name"):
        await EtcdKV.connect("redis://localhost")


# -- objects ---------------------------------------------------------------------------------------------------------


async def test_objects_are_read_in_ranges(objects: Objects) -> None:
    """Less at the end; missing ones are missing; writing twice is writing once."""
    data = bytes(range(256)) * 1000
    await objects.put("wal/a/1", data)
    await objects.put("wal/a/1", data)
    assert await objects.get("wal/a/1", 0, 10**6) == data
    assert await objects.get("wal/a/1", 1000, 5) == data[1000:1005]
    assert await objects.get("wal/a/1", len(data) - 3, 100) == data[-3:]
    with pytest.raises(ObjectMissing):
        await objects.get("wal/a/2", 0, 1)


async def test_an_object_is_written_from_parts(objects: Objects) -> None:
    """One after another, whatever buffers they are in."""
    parts = [b"header", memoryview(bytearray(b"a" * 3_000_000)), memoryview(bytearray(b"b" * 70_000)), b"c"]
    await objects.put("wal/a/parts", *parts)
    assert await objects.get("wal/a/parts", 0, 4_000_000) == b"".join(parts)


async def test_a_range_after_the_end_of_an_object_is_empty(objects: Objects) -> None:
    """Readers of an object that was cut off report it; repeating the request would not help."""
    for data in (b"", b"abc"):
        await objects.put("wal/a/1", data)
        assert await objects.get("wal/a/1", len(data), 10) == b""


async def test_concurrent_reads_get_their_own_answers(objects: Objects) -> None:
    """A missing object fails only its own read."""
    await objects.put("a", bytes(range(100)))
    reads = [objects.get("missing", 0, 1), *(objects.get("a", start, 1) for start in range(100))]
    missing, *found = await asyncio.gather(*reads, return_exceptions=True)
    assert isinstance(missing, ObjectMissing)
    assert b"".join(found) == bytes(range(100))


async def test_objects_are_listed_and_deleted(objects: Objects, monkeypatch: pytest.MonkeyPatch) -> None:
    """By what their names begin with; those that are gone already are fine."""
    monkeypatch.setattr("logmq.storage.cluster.services.postgresql.objects._PAGE", 7)
    monkeypatch.setattr("logmq.storage.cluster.services.postgresql.objects._DELETED_SIZE_MAX", 3)
    for number in range(30):
        await objects.put(f"wal/a/{number:03d}", b"x")
    await objects.put("segments/b/1", b"y")
    assert sorted(await objects.names("wal/")) == [f"wal/a/{number:03d}" for number in range(30)]
    await objects.delete([f"wal/a/{number:03d}" for number in range(29)] + ["wal/a/nothing"])
    assert await objects.names("wal/") == ["wal/a/029"]
    assert await objects.names("nothing/") == []


@pytest.mark.parametrize("url", ["ftp://nowhere", "s3://", "file:///proc/nowhere"])
async def test_an_object_store_that_cannot_be_used_is_explained(url: str) -> None:
    """With its address."""
    with pytest.raises(StartupError, match=url.split("?", maxsplit=1)[0]):
        await connect(url)


# -- the storage contract --------------------------------------------------------------------------------------------


class ServicesBackend:
    """The cluster engine over etcd and S3."""

    def __init__(self, etcd: Etcd, seaweed: Seaweed, monkeypatch: pytest.MonkeyPatch) -> None:
        self._url = f"etcd://{etcd.address}/{uuid4().hex}"
        self._seaweed = seaweed
        self._monkeypatch = monkeypatch
        self._objects: Objects | None = None

    @asynccontextmanager
    async def open(self, bench: Bench) -> AsyncIterator[LogStore]:
        kv = await EtcdKV.connect(self._url)
        self._objects = self._objects or await bucket(self._seaweed, self._monkeypatch)
        incarnation = uuid4().hex
        presence = await kv.announce(BROKERS + incarnation, b"", 60)
        store = await lead_all(kv, self._objects, incarnation, presence, bench)
        try:
            yield store
        finally:
            await store.close()
            await presence.withdraw()
            await kv.close()


@pytest.fixture
def backend(etcd: Etcd, seaweed: Seaweed, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServicesBackend]:
    yield ServicesBackend(etcd, seaweed, monkeypatch)


@pytest.fixture
def bench() -> Bench:
    return Bench()


class TestTheStorageContract:
    """The claims of tests/contract that matter most where services can differ from their fakes."""

    test_restart = staticmethod(test_store_contract.test_appended_records_are_read_back_after_a_restart)
    test_order = staticmethod(test_store_contract.test_concurrent_appends_keep_their_order)
    test_trim = staticmethod(test_store_contract.test_trim_moves_the_log_start_durably)
    test_drop = staticmethod(test_store_contract.test_dropping_a_log_fails_its_waiters_and_deletes_its_records)
    test_retention = staticmethod(test_store_contract.test_retention_by_size)
    test_timestamps = staticmethod(test_store_contract.test_timestamps_find_offsets)
    test_room = staticmethod(test_store_contract.test_backpressure_ends_when_the_queue_has_shrunk)


async def test_producers_are_known_after_a_restart(backend: ServicesBackend, bench: Bench) -> None:
    """On the real services too."""
    from logmq.model import Format  # noqa: PLC0415

    bench.spec("t", format=Format.BATCH)
    await test_store_batches.test_a_duplicate_batch_returns_its_original_offsets(backend, bench)  # type: ignore[arg-type]


async def test_polls_notice_every_change(kv: KVStore) -> None:
    """Also after a quiet time, when PostgreSQL answers them in another way."""
    written = await kv.commit({}, {"a": b"1"})
    for puts, deletes in [({"a": b"1"}, []), ({}, ["a"])]:
        before = [await kv.revision() for _ in range(3)]
        assert await kv.is_current("a", written)
        changed = await kv.commit({}, puts, deletes)
        assert await kv.revision() not in before
        assert not await kv.is_current("a", written)
        written = changed
