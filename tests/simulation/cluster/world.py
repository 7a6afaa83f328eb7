"""The two services of a cluster in memory, with everything that a network may do to a call.

Each broker reaches them through a `Link`, which delays calls, loses answers, carries calls out after they have timed
out, repeats writes of objects, freezes and ends. A call that was begun continues whatever happens to its broker."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any

from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.model import Octets
from logmq.storage.cluster.formats import WAL
from logmq.storage.cluster.services.lease import RENEWALS
from logmq.storage.cluster.services.services import TRANSACTION_SIZE_MAX, ObjectMissing, ServiceTimeout, StoredValue

_TIMEOUT_S = 5.0


@dataclass
class World:
    """The stored keys and objects. Its methods work at once and without faults."""

    identity: str = "0" * 16
    revision: int = 1
    values: dict[str, StoredValue] = field(default_factory=dict)
    objects: dict[str, bytes] = field(default_factory=dict)
    deleted: set[str] = field(default_factory=set)
    written: dict[str, float] = field(default_factory=dict)
    """The time at which each object was written."""
    leases: dict[str, float] = field(default_factory=dict)
    """The time at which each leased key expires."""
    watchers: list[Callable[[str], None]] = field(default_factory=list)
    """Each is called with the name of every key that changes."""
    unwatched: str | None = None
    """The prefix of keys whose changes no watch reports."""
    written_again: set[str] = field(default_factory=set)
    """Deleted objects that a late write has brought back."""
    violations: list[str] = field(default_factory=list)
    _checksums: dict[str, int] = field(default_factory=dict)

    def changed(self, *keys: str) -> None:
        for key in keys:
            if self.unwatched is None or not key.startswith(self.unwatched):
                for watcher in self.watchers:
                    watcher(key)

    def expire(self, now: float) -> None:
        for key in [key for key, end in self.leases.items() if end <= now]:
            del self.leases[key]
            self.values.pop(key, None)
            self.changed(key)

    def commit(self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str]) -> int | None:
        if len(expected) > TRANSACTION_SIZE_MAX:
            raise ServiceTimeout("etcd: too many operations in txn request")
        for key, revision in expected.items():
            stored = self.values.get(key)
            if (0 if stored is None else stored.revision) != revision:
                return None
        self.revision += 1
        for key, value in puts.items():
            self.values[key] = StoredValue(value, self.revision)
        for key in deletes:
            self.values.pop(key, None)
        self.changed(*puts, *deletes)
        return self.revision

    def put(self, name: str, data: bytes) -> None:
        if name != "cluster" and self._checksums.setdefault(name, hash(data)) != hash(data):
            self.violations.append(f"{name} was written with other bytes")  # its caller may be gone by now
        if name in self.deleted:
            self.written_again.add(name)
        self.objects[name] = data
        self.written.setdefault(name, asyncio.get_running_loop().time())

    def names(self, prefix: str, *, late: bool) -> list[str]:
        """The names of objects; with `late` as they were a moment ago."""
        end = asyncio.get_running_loop().time() - (3 if late else 0)
        return sorted(name for name in self.objects if name.startswith(prefix) and self.written[name] <= end)

    def get(self, name: str, start: int, size: int) -> bytes:
        if name not in self.objects:
            raise ObjectMissing(name)
        return self.objects[name][start : start + size]

    def delete(self, names: Iterable[str]) -> None:
        for name in names:
            self.objects.pop(name, None)
            self.deleted.add(name)


@dataclass
class Faults:
    """The probability of each fault for a call."""

    lost_reply: float = 0.0
    lost_request: float = 0.0
    repeated_put: float = 0.0
    delay_max_s: float = 0.05
    long_delay: float = 0.0
    """A delay of up to 20 s."""
    late_list: float = 0.0
    """A list of objects without the newest."""
    late_commit: float = 0.0
    """The write of a commit's object arrives up to 20 s late."""
    store_delay_s: float = 0.0
    """Not a probability: the time that each request to the object store takes in addition."""
    refuses_writes: bool = False
    """Not a probability: the object store refuses every write."""

    def heal(self) -> None:
        """Stop all faults."""
        self.lost_reply = self.lost_request = self.repeated_put = self.long_delay = self.late_list = 0.0
        self.late_commit = 0.0
        self.delay_max_s = 0.001


class Link:
    """One broker's connection to the services: `KVStore` and `Objects`."""

    can_hold_objects = False
    renewals = RENEWALS
    problem_kind = ProblemKind.ETCD

    def __init__(self, world: World, random: Random, faults: Faults) -> None:
        self.world = world
        self.name = "etcd"
        self.problems = Problems()
        self.identity = world.identity
        self.random = random
        self.faults = faults
        self.is_store_cut_off = False
        self.refuses_reads = self.refuses_listings = self.loses_transactions = False
        self.next_commit_delay_s = 0.0
        """How late the next write of a commit's object arrives."""
        self._open = asyncio.Event()
        self._open.set()
        self._tasks: set[asyncio.Future[Any]] = set()

    def freeze(self) -> None:
        self._open.clear()

    def thaw(self) -> None:
        self._open.set()

    async def call_store[T](self, act: Callable[[], T], late_s: float = 0.0, *, may_repeat: bool = False) -> T:
        if self.is_store_cut_off:
            await asyncio.sleep(_TIMEOUT_S)
            raise ServiceTimeout("the store cannot be reached")
        return await self._call(act, self.faults.store_delay_s + late_s, may_repeat=may_repeat)

    async def _call[T](self, act: Callable[[], T], late_s: float = 0.0, *, may_repeat: bool = False) -> T:
        await self._open.wait()
        task = asyncio.ensure_future(self._travel(act, late_s, may_repeat=may_repeat))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the caller may be gone
        try:
            async with asyncio.timeout(_TIMEOUT_S):  # not wait_for, which before Python 3.12 may swallow a cancellation
                answer = await asyncio.shield(task)
        except TimeoutError:
            raise ServiceTimeout("no answer in time") from None
        await self._open.wait()
        if self.random.random() < self.faults.lost_reply:
            raise ServiceTimeout("the answer was lost")
        return answer

    async def _travel[T](self, act: Callable[[], T], late_s: float, *, may_repeat: bool) -> T:
        if self.random.random() < self.faults.lost_request:
            raise ServiceTimeout("the request was lost")
        await asyncio.sleep(self._delay() + late_s)
        self.world.expire(asyncio.get_running_loop().time())
        result = act()
        if may_repeat and self.random.random() < self.faults.repeated_put:
            await asyncio.sleep(self._delay())
            act()
        await asyncio.sleep(self._delay())
        return result

    def _delay(self) -> float:
        if self.random.random() < self.faults.long_delay:
            return self.random.random() * 20
        return self.random.random() * self.faults.delay_max_s

    # -- Keys --------------------------------------------------------------------------------------------------------

    async def get(self, key: str, *object_range: int) -> StoredValue | None:
        return await self._call(lambda: self.world.values.get(key))

    async def is_current(self, key: str, revision: int) -> bool:
        stored = await self.get(key)
        return stored is not None and stored.revision == revision

    async def revision(self) -> int:
        """Leases and tests remove keys without a transaction."""
        return await self._call(lambda: (self.world.revision << 32) - len(self.world.values))

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        return await self._call(
            lambda: {key: stored for key, stored in self.world.values.items() if key.startswith(prefix)}
        )

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        if self.loses_transactions:
            raise ServiceTimeout("the request was lost")
        expected, puts, gone = dict(expected), dict(puts), list(deletes)
        return await self._call(lambda: self.world.commit(expected, puts, gone))

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        changed = asyncio.Event()

        def notice(key: str) -> None:
            if key.startswith(prefix):
                changed.set()

        await self._call(changed.set)
        self.world.watchers.append(notice)
        try:
            while True:
                await changed.wait()
                changed.clear()
                await self._call(lambda: None)  # the event is late or lost like any answer
                on_change()
        finally:
            self.world.watchers.remove(notice)

    async def lease_left_s(self, key: str) -> float:
        """Tests give an endless lease to a broker that keeps renewing an ordinary one."""
        left_s = await self._call(lambda: self.world.leases.get(key, 0.0)) - asyncio.get_running_loop().time()
        return 6.0 if left_s > 1e6 else max(0.0, left_s)

    async def announce(self, key: str, value: bytes, ttl_s: float) -> LinkPresence:
        loop = asyncio.get_running_loop()
        revision = await self._call(lambda: self._announce(key, value, loop.time() + ttl_s))
        return LinkPresence(self, key, revision, ttl_s)

    def _announce(self, key: str, value: bytes, end: float) -> int:
        revision = self.world.commit({}, {key: value}, ())
        assert revision is not None
        self.world.leases[key] = end
        return revision


class LinkPresence:
    """`Presence` over a link."""

    def __init__(self, link: Link, key: str, revision: int, ttl_s: float) -> None:
        self._link = link
        self._key = key
        self.revision = revision
        self._ttl_s = ttl_s

    async def renew(self) -> bool:
        def act() -> bool:
            if self._key not in self._link.world.leases:
                return False
            self._link.world.leases[self._key] = asyncio.get_running_loop().time() + self._ttl_s
            return True

        return await self._link._call(act)

    async def withdraw(self) -> None:
        def act() -> None:
            self._link.world.leases.pop(self._key, None)
            self._link.world.values.pop(self._key, None)
            self._link.world.changed(self._key)

        await self._link._call(act)


class LinkObjects:
    """`Objects` over a link."""

    def __init__(self, link: Link) -> None:
        self._link = link

    async def put(self, name: str, *parts: Octets) -> None:
        data = b"".join(parts)
        link, late_s = self._link, 0.0
        if link.faults.refuses_writes:
            await link.call_store(lambda: None)
            raise ServiceTimeout("writes are refused")
        if name.startswith(WAL):
            late_s, link.next_commit_delay_s = link.next_commit_delay_s, 0.0
            if link.faults.late_commit and link.random.random() < link.faults.late_commit:
                late_s = link.random.uniform(0, 20)
        await link.call_store(lambda: link.world.put(name, data), late_s, may_repeat=True)

    async def get(self, name: str, start: int, size: int) -> bytes:
        if self._link.refuses_reads:
            raise ServiceTimeout("reads are refused")
        return await self._link.call_store(lambda: self._link.world.get(name, start, size))

    async def names(self, prefix: str) -> list[str]:
        if self._link.refuses_listings:
            raise ServiceTimeout("listings are refused")
        late = self._link.random.random() < self._link.faults.late_list
        return await self._link.call_store(lambda: self._link.world.names(prefix, late=late))

    async def scan(self, prefix: str, take: Callable[[list[str]], None]) -> None:
        take(await self.names(prefix))

    async def delete(self, names: Iterable[str]) -> None:
        gone = list(names)
        await self._link.call_store(lambda: self._link.world.delete(gone))
