"""A cluster's life under faults, from a seed.

Brokers crash, freeze, stop, are drained and come back, with different clocks and small limits. Firewalls separate them
from each other and from the object store. Producers repeat what was not answered, readers remember what they read, an
administrator changes topics, and an audit checks the result.
"""

import asyncio
import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from tests.simulation.cluster.administrator import Administrator
from tests.simulation.cluster.machine import Machine, make_member
from tests.simulation.cluster.network import Network
from tests.simulation.cluster.sweeper import sweep
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, World
from tests.support.batches import with_producer
from tests.support.clocks import LoopClock

from logmq.errors import LogMQError, NotLeader, OffsetOutOfRange, Throttled, Unavailable
from logmq.model import Format, TopicPartition
from logmq.records import batches, frames
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.cluster import store
from logmq.storage.cluster.formats import (
    BROKERS,
    CHECKPOINTS,
    COUNTERS,
    DRAINS,
    LANE_COUNT,
    LANES,
    PACKS,
    SEGMENTS,
    TOPICS,
    WAL,
    Page,
    decode_head,
)
from logmq.storage.cluster.log import names, pages, paging, pipeline, plan, takeover
from logmq.storage.cluster.maintenance import maintenance, segments
from logmq.storage.cluster.membership import moves, store_outage
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.membership.moves import place
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, Appended, Node, ProducerBatch

SHORT_SEEDS = (0, 2, 3, 8, 9, 28, 34, 115)
SHORT_S = 30.0
"""The runs that CI makes, and how long they last: together they show every planted bug."""

BATCHED = [TopicPartition("batched", index) for index in range(3)]
PLAIN = [TopicPartition("plain", index) for index in range(2)]


LOG_IDS = {"batched": [1001, 1002, 1003], "plain": [1066, 1067]}
"""1066 shares a lane with 1002: a lane may hold several logs."""


def topics() -> dict[str, bytes]:
    """Keys of a cluster that has these topics."""
    formats = {"batched": Format.BATCH, "plain": Format.PLAIN}
    made: dict[str, dict[str, object]] = {
        f"{TOPICS}{name}": {
            "format": formats[name].value, "log_ids": log_ids, "overrides": {}, "created_ms": 0,
        }
        for name, log_ids in LOG_IDS.items()
    }  # fmt: skip
    counters = {"cluster_id": "simulated", "log_id": 2000, "version": 1}
    return {key: json.dumps(value).encode() for key, value in (made | {COUNTERS: counters}).items()}


class Errors(logging.Handler):
    """Every error that the engine logs is a violation, as nothing is damaged here. Outages are real."""

    def __init__(self, violations: list[str]) -> None:
        super().__init__(logging.ERROR)
        self._violations = violations

    def emit(self, record: logging.LogRecord) -> None:
        if record.name == store_outage._log.name:
            return
        error = record.exc_info[1] if record.exc_info else getattr(record, "reason", "")
        self._violations.append(f"{record.getMessage()}: {error!r}")


@contextmanager
def small_limits(random: Random) -> Iterator[None]:
    """Limits that are reached within a run: some hundred bytes for an object, a checkpoint every 10 commits."""
    extent = random.choice([100, 1_000, 100_000])
    values = [
        (plan, "CLUSTER_EXTENT_SIZE_MAX", extent),
        (segments, "CLUSTER_EXTENT_SIZE_MAX", extent),
        (segments, "_SMALL", extent // 2),
        (segments, "CLUSTER_SEGMENT_SIZE", random.choice([500, 5_000, 1 << 20])),
        (segments, "CLUSTER_PACKED_EXTENTS", random.choice([2, 8, 64])),
        (pipeline, "CLUSTER_OBJECT_SIZE_MAX", random.choice([300, 3_000, 1 << 20])),
        (pipeline, "CLUSTER_OBJECTS_IN_FLIGHT", random.choice([1, 3, 8])),
        (maintenance, "CLUSTER_CHECKPOINT_COMMITS", random.choice([10, 1_000])),
        (store, "CLUSTER_HANDOVER_COMMITS", random.choice([0, 32])),
        (moves, "CLUSTER_HANDOVER_LANES", random.choice([1, 8, 64])),
        (takeover, "_FIRST_READ", random.choice([16, 64 * 1024])),
        (takeover, "_PREFETCH", random.choice([1, 32])),
        (paging, "CLUSTER_TAIL_EXTENTS", random.choice([1, 1, 4])),
        (paging, "CLUSTER_PAGE_ENTRIES", random.choice([3, 16])),
        (pages, "CLUSTER_PAGE_CACHE_ENTRIES", random.choice([20, 1_000])),
        (names, "CLUSTER_BLOCK_OBJECTS", random.choice([16, 256])),
    ]
    before = [(module, name, getattr(module, name)) for module, name, _ in values]
    for module, name, value in values:
        setattr(module, name, value)
    try:
        yield
    finally:
        for module, name, value in before:
            setattr(module, name, value)


@dataclass
class Ledger:
    """The answers that clients got, and what they have read."""

    acknowledged: dict[tuple[TopicPartition, int, int], int] = field(default_factory=dict)
    """Offsets by partition, producer and sequence."""
    written: dict[TopicPartition, dict[bytes, int]] = field(default_factory=dict)
    """The offset of each acknowledged plain message."""
    read: dict[tuple[TopicPartition, int], bytes] = field(default_factory=dict)
    """Each record by its offset, where no other may ever be read."""
    refused: dict[TopicPartition, set[bytes]] = field(default_factory=dict)
    """Plain messages that were reported as not stored."""
    trimmed: dict[TopicPartition, int] = field(default_factory=dict)
    """Log start offsets that trims have returned."""
    violations: list[str] = field(default_factory=list)
    starts: int = 0
    """Of brokers."""
    moves: int = 0
    """How often a lane changed hands."""

    def see(self, partition: TopicPartition, offset: int, record: bytes) -> None:
        known = self.read.setdefault((partition, offset), record)
        if known != record:
            self.violations.append(f"{partition} at {offset}: {record!r} was {known!r} before")


class Campaign:
    """One run."""

    machine_type = Machine

    def __init__(self, seed: int, length_s: float = 120.0) -> None:
        self._seed = seed
        self.random = Random(seed)
        self.world = World()
        self.ledger = Ledger()
        self._length_s = length_s
        hard = self.random.random()
        slow = self.random.choice([0.0, 0.01, 0.05])
        self.faults = Faults(0.03 * hard, 0.03 * hard, 0.1, 0.05, slow * hard, 0.1 * hard, 0.02 * hard)
        self._network = Network()
        self._machines: list[Machine] = []

    async def run(self) -> Ledger:
        """Everything at once for a while, then the audit."""
        errors = Errors(self.ledger.violations)
        logging.getLogger("logmq.storage.cluster").addHandler(errors)
        try:
            with small_limits(self.random):
                return await self._run()
        finally:
            logging.getLogger("logmq.storage.cluster").removeHandler(errors)

    def _link(self) -> Link:
        return Link(self.world, self.random, self.faults)

    async def _run(self) -> Ledger:
        self.world.commit({}, topics(), ())
        count = self.random.choice([2, 3, 3, 4])
        self._machines = [
            self.machine_type(number, self.random, self._link, self._network, self.ledger.violations)
            for number in range(count)
        ]
        administrator = Administrator(
            self.random, self.ledger.violations, self._any, self._send, self._leading, self._empty
        )
        machines = [asyncio.ensure_future(machine.run()) for machine in self._machines]
        operating = asyncio.ensure_future(self._drain())
        clients = [
            *(asyncio.ensure_future(self._produce(number)) for number in range(1, 5)),
            *(asyncio.ensure_future(self._write(number)) for number in range(2)),
            asyncio.ensure_future(self._separate()),
            asyncio.ensure_future(self._read()),
            asyncio.ensure_future(self._trim()),
            asyncio.ensure_future(administrator.run()),
            asyncio.ensure_future(administrator.insist()),
            asyncio.ensure_future(sweep(Link(self.world, Random(self._seed), self.faults))),
        ]
        await self._let_time_pass(administrator)
        for task in [operating, *clients]:
            task.cancel()
        await self._await_leaders()
        for machine in self._machines:
            machine.over = True
        await asyncio.wait(machines, timeout=200)
        for task in machines:
            task.cancel()
        for task in (await asyncio.wait([*machines, *clients, operating]))[0]:
            error = None if task.cancelled() else task.exception()
            if error is not None:
                raise error
        await asyncio.sleep(60)  # what is still on its way arrives
        await self._audit(administrator)
        self.ledger.violations += self.world.violations
        return self.ledger

    async def _let_time_pass(self, administrator: Administrator) -> None:
        await asyncio.sleep(self._length_s)

    async def _drain(self) -> None:
        """An operator, who wants brokers to lead nothing, and changes their mind."""
        while True:
            await asyncio.sleep(self.random.uniform(5, 30))
            brokers = [key.removeprefix(BROKERS) for key in self.world.values if key.startswith(BROKERS)]
            if brokers:
                mark = DRAINS + self.random.choice(sorted(brokers))
                self.world.commit({}, {mark: b""}, ())
                await asyncio.sleep(self.random.uniform(0, 20))
                if self.random.random() < 0.7:
                    self.world.commit({}, {}, [mark])

    async def _separate(self) -> None:
        """Firewalls come and go: between two brokers, in front of one, or in front of the object store."""
        while True:
            await asyncio.sleep(self.random.uniform(5, 30))
            one, other = self.random.sample(self._machines, 2)
            where = self.random.choice(["pair", "pair", "broker", "store for one", "store for all"])
            if where == "pair":
                self._network.block(one.number, other.number)
                error = self.random.choice([ConnectionRefusedError, TimeoutError])
                self._network.block(other.number, one.number, error)
            for machine in self._machines:
                if where == "broker":
                    self._network.block(machine.number, one.number)
                machine.cut_off_from_store(where == "store for all" or (where == "store for one" and machine is one))
            try:
                await asyncio.sleep(self.random.uniform(1, 12))
            finally:
                self._network.heal()
                for machine in self._machines:
                    machine.cut_off_from_store(False)

    async def _await_leaders(self) -> None:
        """Without further faults, each lane must soon be led by the right broker and by no other, and accept
        records."""
        for machine in self._machines:
            machine.calm.set()
        self.faults.heal()
        for key in [key for key in self.world.values if key.startswith(DRAINS)]:
            self.world.commit({}, {}, [key])
        deadline = asyncio.get_running_loop().time() + 60
        while wrong := await self._misplaced():
            if asyncio.get_running_loop().time() > deadline:
                self.ledger.violations.append(f"nothing goes wrong any more, but {wrong}")
                return
            await asyncio.sleep(1)

    async def _misplaced(self) -> str:
        """What is wrong in the end; empty if nothing is."""
        if not all(machine.member is not None for machine in self._machines):
            return "not all brokers run"
        leaders = {
            lane: [one.incarnation for one in self._machines if one.member and one.member.store.pipeline.is_open(lane)]
            for lane in range(LANE_COUNT)
        }
        living = tuple(one.incarnation for one in self._machines)
        for lane, found in leaders.items():
            if found != [place(lane, living)]:
                return f"lane {lane} is led by {found}, not by {place(lane, living)}"
        if any(json.loads(one.value).get("dropping") for key, one in self.world.values.items() if key[:7] == TOPICS):
            return "a drop is not finished"
        result = await self._send(_probe())
        return "" if isinstance(result, Appended) else f"a probe is answered with {result!r}"

    def _any(self) -> ClusterMember | None:
        """A random running broker."""
        running = [one.member for one in self._machines if one.member is not None]
        return self.random.choice(running) if running else None

    def _leading(self, partition: TopicPartition) -> list[ClusterMember]:
        """The brokers that believe they lead the partition."""
        running = [one.member for one in self._machines if one.member is not None]
        return [member for member in running if member.store.leads(partition)]

    def _empty(self, member: ClusterMember) -> None:
        """Let a broker be drained for some seconds."""
        mark = DRAINS + member.store.leadership.incarnation
        self.world.commit({}, {mark: b""}, ())
        asyncio.get_running_loop().call_later(self.random.uniform(1, 5), self.world.commit, {}, {}, [mark])

    def _store(self, partition: TopicPartition) -> ClusterStore | None:
        """The store of a broker that believes it leads the partition; now and then of any broker."""
        stores = [one.member.store for one in self._machines if one.member is not None]
        leading = [member.store for member in self._leading(partition)]
        if leading and self.random.random() < 0.95:
            return self.random.choice(leading)
        return self.random.choice(stores) if stores else None

    # -- clients -----------------------------------------------------------------------------------------------------

    async def _send(self, append: Append) -> Appended | LogMQError:
        store = self._store(append.partition)
        if store is None:
            return NotLeader("nobody leads")
        call = store.append([append])
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        call.add_done_callback(lambda _: None if future.done() else future.set_result(None))
        try:
            await asyncio.wait_for(future, 60)
        except TimeoutError:
            return Unavailable("no answer")
        return call.result()[0]

    async def _produce(self, producer_id: int) -> None:
        """An idempotent producer, which repeats each batch until it is acknowledged."""
        sequences = dict.fromkeys(BATCHED, 0)
        while True:
            partition = self.random.choice(BATCHED)
            count, sequence = self.random.randint(1, 4), sequences[partition]
            more = b":" + b"x" * self.random.choice([0, 0, 0, 10, 400, 5_000])
            values = [f"{producer_id}:{sequence + number}".encode() + more for number in range(count)]
            data = encode([BatchRecord(number, 0, None, value) for number, value in enumerate(values)])
            data = with_producer(data, producer_id, 0, sequence)
            producer = ProducerBatch(producer_id, 0, sequence, count)
            while True:
                result = await self._send(Append(partition, data, (0,), (0,), count, 0, producer))
                if isinstance(result, Appended):
                    break
                if not isinstance(result, NotLeader | Throttled | Unavailable):
                    self.ledger.violations.append(f"producer {producer_id} at {sequence}: {result!r}")
                    return
                await asyncio.sleep(self.random.uniform(0, self.random.choice([0.5, 0.5, 4.0])))
            for number in range(count):
                self.ledger.acknowledged[partition, producer_id, sequence + number] = result.first_offset + number
            sequences[partition] += count
            await asyncio.sleep(self.random.expovariate(12))

    async def _write(self, writer: int) -> None:
        """Send plain messages, which are never repeated."""
        number = 0
        while True:
            partition = self.random.choice(PLAIN)
            number += 1
            payload = f"{writer}/{number}/".encode() + b"x" * self.random.randint(0, 50)
            data, starts = frames.encode([payload])
            result = await self._send(Append(partition, data, starts, starts, len(data)))
            if isinstance(result, Appended):
                self.ledger.written.setdefault(partition, {})[payload] = result.first_offset
            elif isinstance(result, NotLeader):
                self.ledger.refused.setdefault(partition, set()).add(payload)
            await asyncio.sleep(self.random.expovariate(8))

    async def _read(self) -> None:
        """Read at random offsets from old and new leaders."""
        while True:
            await asyncio.sleep(self.random.expovariate(5))
            partition = self.random.choice(BATCHED + PLAIN)
            store = self._store(partition)
            if store is None or not store.partitions.leads(partition):
                continue
            bounds = store.bounds(partition)
            offset = self.random.randint(bounds.log_start_offset, max(bounds.log_start_offset, bounds.high_watermark))
            try:
                chunk = await asyncio.wait_for(store.read(partition, offset, 500), 30)
            except (LogMQError, TimeoutError) as error:
                if isinstance(error, OffsetOutOfRange | Unavailable | NotLeader | TimeoutError):
                    continue
                self.ledger.violations.append(f"reading {partition} at {offset}: {error!r}")
                continue
            for at, record in _records(partition, chunk.first_offset, chunk.data):
                self.ledger.see(partition, at, record)

    async def _trim(self) -> None:
        while True:
            await asyncio.sleep(self.random.uniform(10, 30))
            partition = self.random.choice(BATCHED + PLAIN)
            store = self._store(partition)
            if store is None or not store.partitions.leads(partition):
                continue
            bounds = store.bounds(partition)
            offset = bounds.log_start_offset + (bounds.high_watermark - bounds.log_start_offset) // 4
            try:
                start = await asyncio.wait_for(store.trim(partition, offset), 30)
                self.ledger.trimmed[partition] = max(start, self.ledger.trimmed.get(partition, 0))
            except LogMQError, TimeoutError:
                continue

    # -- the audit ---------------------------------------------------------------------------------------------------

    async def _audit(self, administrator: Administrator) -> None:
        node_ids = [number for machine in self._machines for number in machine.node_ids]
        if len(set(node_ids)) < len(node_ids):
            self.ledger.violations.append(f"two brokers had one id: {sorted(node_ids)}")
        self.ledger.starts = sum(machine.starts for machine in self._machines)
        heads = [decode_head(one.value) for key, one in self.world.values.items() if key.startswith(LANES)]
        self.ledger.moves = sum(head.term for head in heads)
        self.faults.heal()
        link = self._link()
        self.world.expire(float("inf"))
        presence = await link.announce(BROKERS + "auditor", announcement(Node(0, "auditor", 1), "1"), 1e9)
        member = make_member(
            link, "auditor", 0, presence, LoopClock(asyncio.get_running_loop()), lambda _: None
        )  # fmt: skip
        await member.open()
        meta, store = member.meta, member.store
        for partition in BATCHED + PLAIN:
            await self._audit_partition(store, partition)
        await administrator.audit(meta, store)
        for _ in range(2):
            await store.append([_probe()])
            await store.maintenance.checkpoint()
        lanes = list(store.partitions.lanes.values())
        reachable = {name for lane in lanes for name in lane.objects()}
        left = {name for name in self.world.objects if name.startswith((WAL, CHECKPOINTS, SEGMENTS, PACKS))}
        reachable |= {name for lane in lanes for name in lane.recent.values()}
        reachable |= {str(head.checkpoint) for head in store.leadership.heads.values()}

        def opens(page: Page) -> bool:
            reachable.add(page.object)
            return True

        for lane in lanes:
            for log_id, log in lane.logs.items():
                await store.maintenance.paging.measure(log)
                entries = [entry async for entry in store.pages.walk(log, opens=opens)]
                reachable |= {entry.object for entry in entries if entry.object}
                if log.size != sum(entry.size for entry in entries):
                    self.ledger.violations.append(f"log {log_id} has another size than its extents")
        if forgotten := left - reachable:
            self.ledger.violations.append(f"{len(forgotten)} objects were never collected: {min(forgotten)}")
        if lost := reachable - left:
            self.ledger.violations.append(f"{len(lost)} objects that are needed were deleted: {min(lost)}")
        known = {spec.log_id for spec in meta.specs()}
        if strays := {log_id for lane in lanes for log_id in lane.logs} - known:
            self.ledger.violations.append(f"logs that no topic has: {sorted(strays)}")
        await store.close()

    async def _audit_partition(self, store: ClusterStore, partition: TopicPartition) -> None:
        violations = self.ledger.violations
        start = offset = store.bounds(partition).log_start_offset
        if start < self.ledger.trimmed.get(partition, 0):
            violations.append(f"{partition} begins at {start}, was trimmed to {self.ledger.trimmed[partition]}")
        found: dict[int, bytes] = {}
        while (chunk := await store.read(partition, offset, 100_000)).data:
            for at, record in _records(partition, chunk.first_offset, chunk.data):
                self.ledger.see(partition, at, record)
                found[at] = record
            offset = chunk.next_offset
        if partition in BATCHED:
            self._audit_producers(partition, start, found)
        for payload, at in self.ledger.written.get(partition, {}).items():
            if at >= start and found.get(at) != payload:
                violations.append(f"{partition}: {payload!r} was acknowledged at {at}, there is {found.get(at)!r}")

        for record in self.ledger.refused.get(partition, set()).intersection(found.values()):
            violations.append(f"{partition}: {record!r} is there, and was said not to be stored")

    def _audit_producers(self, partition: TopicPartition, start: int, found: dict[int, bytes]) -> None:
        violations = self.ledger.violations
        offsets = [at for at in sorted(found) if at >= start]
        if offsets and offsets != list(range(offsets[0], offsets[-1] + 1)):
            violations.append(f"{partition}: offsets are not consecutive")
        last: dict[int, int] = {}
        for at in sorted(found):
            producer_id, sequence = map(int, found[at].split(b":")[:2])
            if producer_id in last and sequence != last[producer_id] + 1:
                violations.append(f"{partition}: producer {producer_id} has {sequence} after {last[producer_id]}")
            last[producer_id] = sequence
        for (where, producer_id, sequence), at in self.ledger.acknowledged.items():
            there = found.get(at, b"")
            if where == partition and at >= start and not there.startswith(f"{producer_id}:{sequence}:".encode()):
                violations.append(f"{partition}: {producer_id}:{sequence} was acknowledged at {at}: {there!r}")


def _records(partition: TopicPartition, first_offset: int, data: bytes) -> list[tuple[int, bytes]]:
    if partition in PLAIN:
        starts, end = frames.walk(data)
        return list(zip([first_offset + start for start in starts], frames.cut(data, starts, end), strict=True))
    return [
        (record.offset, record.value or b"")
        for position, header in batches.headers(data)
        for record in decode(data[position : position + header.size], 1 << 20)
    ]


def _probe() -> Append:
    data, starts = frames.encode([b"probe"])
    return Append(PLAIN[0], data, starts, starts, len(data))


def live(seed: int, length_s: float = 120.0) -> Ledger:
    ledger = run(Campaign(seed, length_s).run())
    assert not ledger.violations, (seed, ledger.violations[:5])
    return ledger
