"""The coordinators of an internal topic: one for each of its partitions that this broker leads.

As in Kafka, the hash of a key determines its partition. A broker that becomes the leader of a partition loads its table
and starts a coordinator; the previous leader closes its own. A single broker leads them all.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from math import inf
from typing import TYPE_CHECKING, Any, Protocol

from logmq.broker.tables.gaps import is_accepted, wait_for_rows
from logmq.broker.tables.table import Table
from logmq.broker.topics import Topics
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import CoordinatorLoading, Damaged, LogMQError, NotCoordinator, NotLeader, TopicExists, UnknownTopic
from logmq.limits import (
    GROUP_LOAD_RETRY_S,
    LARGE_TABLE_ERASURE_INTERVALS,
    LARGE_TABLE_SIZE,
    TABLE_ERASURE_INTERVAL_S,
    TRANSACTIONAL_ID_SIZE_MAX,
)
from logmq.model import Format, TopicPartition
from logmq.runtime.background import shielded
from logmq.storage.engine import LogStore
from logmq.storage.waiters import set_outcome

if TYPE_CHECKING:
    from logmq.broker.tables.routing import Router

_log = logger(__name__)

_FAILED_LOADS_TOLERATED = 3
KEEP_EVERYTHING = {"retention.ms": "none", "retention.bytes": "none"}


_FIRST_ERASURE_S = 30.0


class Coordinator(Protocol):
    """A table, or an object that owns one together with its timers."""

    def close(self) -> None:
        """Stop, because another broker leads the partition now."""
        ...


class RowLog(Protocol):
    """A `Table`, or the log of queues."""

    def delete_old_rows(self, size_max: float) -> None:
        """Start a snapshot, if the log has old rows and the table is no larger than `size_max`."""
        ...


class Coordinators[C: Coordinator]:
    """The coordinators of one topic on this broker. Not thread-safe."""

    def __init__(
        self,
        store: LogStore,
        topics: Topics,
        topic: str,
        load: Callable[[TopicPartition], Awaitable[C]],
        *,
        table_of: Callable[[C], Table[Any]] | None = None,
        log_of: Callable[[C], RowLog] | None = None,
        partition_count: int = 1,
        router: Router | None = None,
        loads_in_background: bool = False,
    ) -> None:
        """`load` reads the table of a partition and returns its coordinator; it is called again after an error.

        `table_of` returns a coordinator's table, so that it is loaded again when unreadable rows come back, and its
        old rows are deleted in time. `log_of` does the latter for a coordinator that has no `Table`.
        `partition_count` is for a new topic. `router` reaches the other brokers; a single broker has none.
        With `loads_in_background`, `open` does not wait for the tables. That is for a `load` which calls other brokers:
        these may be starting too, and accept no connections until their own `open` has returned.
        """
        self.topic = topic
        self.partition_count = partition_count
        self.router = router
        self._store = store
        self._topics = topics
        self._load = load
        self._table_of = table_of
        self._log_of = log_of or table_of
        self._erasure_timer: asyncio.TimerHandle | None = None
        self._mending: dict[int, asyncio.Task[None]] = {}
        """A task for each loaded table that has gaps."""
        self._loads_in_background = loads_in_background
        self._loaded: dict[int, C] = {}
        self._loading: dict[int, asyncio.Task[None]] = {}
        self._attempts: dict[int, asyncio.Future[Exception | None]] = {}
        """How the current attempt to load each of these partitions ends."""
        self._follows_leaders = False
        self._is_closed = False
        self.is_open = False
        """Whether `open` has nothing left to do."""

    async def start(self) -> None:
        """Load the partitions that this broker leads, now and later on, if the topic exists.

        Unlike `open`, this does not create the topic, which may never be needed. Raises: DiskFull, Unavailable.
        """
        self._follow_leaders()
        with suppress(UnknownTopic):
            self._topics.get(self.topic)
            await self.open()

    async def open(self) -> None:
        """Create the topic if necessary, and load the partitions that this broker leads, now and later on.

        It may be called again, also concurrently: a coordinator in use is never replaced.
        Raises: DiskFull, Unavailable.
        """
        if self.is_open:
            return
        await self.create_topic()
        self._follow_leaders()
        for index in range(self.partition_count):
            self._load_if_led(index)
            if not self._loads_in_background:
                with suppress(NotLeader):  # another broker leads it
                    await self.wait_for(index)
        self.is_open = True

    async def create_topic(self) -> None:
        """Create the topic if it is missing, and make sure that retention never deletes its rows.

        Raises: DiskFull, Unavailable.
        """
        try:
            topic = await self._topics.find(self.topic)
        except UnknownTopic:
            with suppress(TopicExists):  # another broker is about to use it as well
                await self._topics.create(
                    self.topic,
                    format=Format.PLAIN,
                    partition_count=self.partition_count,
                    overrides=KEEP_EVERYTHING,
                    internal=True,
                )
            topic = await self._topics.find(self.topic)
        self.partition_count = topic.partition_count
        if topic.settings.retention_ms is not None or topic.settings.retention_bytes is not None:
            await self._topics.alter(self.topic, overrides=KEEP_EVERYTHING)

    async def close(self) -> None:
        """Close all coordinators, and load no more, even if this broker is still given partitions to lead."""
        self._is_closed = True
        self.stop_rechecking()
        for index in {*self._loaded, *self._loading}:
            self._drop(index)

    # -- finding a coordinator ---------------------------------------------------------------------------------------

    def partition_of(self, key: str | int) -> TopicPartition:
        """The partition that stores a key. A number stands for the partition with that index."""
        return TopicPartition(self.topic, key if isinstance(key, int) else index_of(key, self.partition_count))

    def of(self, key: str | int) -> C:
        """The coordinator of a key, or of the partition with an index. Raises: NotCoordinator, CoordinatorLoading."""
        index = key if isinstance(key, int) else index_of(key, self.partition_count)
        coordinator = self._loaded.get(index)
        if coordinator is None:
            raise (CoordinatorLoading if index in self._loading else NotCoordinator)(
                key if isinstance(key, str) else "*"
            )
        return coordinator

    async def wait_for(self, index: int) -> C:
        """The coordinator of a partition, once it is loaded. Raises: NotLeader, and what `load` raises."""
        self._load_if_led(index)
        error = await shielded(self._attempts[index]) if index in self._loading else None
        if index not in self._loaded:
            raise error or NotLeader(str(self.partition_of(index)))
        return self._loaded[index]

    def all(self) -> dict[int, C]:
        """All coordinators here, by the index of their partition."""
        return dict(self._loaded)

    def damages(self) -> list[Damaged]:
        """An unreadable range of each table here that has one. Lists from such a table would be incomplete."""
        tables = [] if self._table_of is None else map(self._table_of, self._loaded.values())
        return [table.damage for table in tables if table.damage is not None]

    @property
    def is_loading(self) -> bool:
        """Whether `all` is incomplete, because a partition is still being read."""
        return bool(self._loading)

    # -- following the leadership ------------------------------------------------------------------------------------

    def _follow_leaders(self) -> None:
        if not self._follows_leaders:
            self._follows_leaders = True
            self._store.on_led(self._leadership_changed)
            is_new = self.topic not in self._topics.names()
            self._plan_erasure(0, TABLE_ERASURE_INTERVAL_S if is_new else _FIRST_ERASURE_S)

    def _leadership_changed(self, led: set[TopicPartition], lost: set[TopicPartition]) -> None:
        for index in sorted(one.index for one in lost if one.topic == self.topic):
            self._drop(index)
        for index in sorted(one.index for one in led if one.topic == self.topic):
            self._drop(index)
            self._start_loading(index)

    def _drop(self, index: int) -> None:
        if index in self._mending:
            self._mending.pop(index).cancel()
        if index in self._loading:
            self._loading[index].cancel()
            self._end_loading(index)
        if index in self._loaded:
            self._loaded.pop(index).close()

    def _load_if_led(self, index: int) -> None:
        if index not in self._loaded and index not in self._loading and self._store.leads(self.partition_of(index)):
            self._start_loading(index)

    def _start_loading(self, index: int, replaced: Table[Any] | None = None) -> None:
        if self._is_closed:
            return
        self._attempts[index] = asyncio.get_running_loop().create_future()
        self._loading[index] = asyncio.ensure_future(self._load_until_done(index, replaced))

    def _end_loading(self, index: int) -> None:
        del self._loading[index]
        set_outcome(self._attempts.pop(index), None, None)

    async def _load_until_done(self, index: int, replaced: Table[Any] | None) -> None:
        if replaced is not None:
            await replaced.wait_for_writes()  # or the new table would miss rows that are acknowledged
        while index not in self._loaded:
            try:
                self._loaded[index] = await self._load(self.partition_of(index))
            except Exception as error:
                set_outcome(self._attempts[index], error, None)
                self._attempts[index] = asyncio.get_running_loop().create_future()
                where = {"table": self.topic, "partition": index, "reason": str(error)}
                _log.warning(
                    "cannot load an internal table; retrying", extra=where, exc_info=not isinstance(error, LogMQError)
                )
                self._report_not_loaded(index, error)
                await asyncio.sleep(GROUP_LOAD_RETRY_S)
        if self._table_of is not None:
            await self._look_after_gaps(self._table_of(self._loaded[index]))
        self._end_loading(index)

    def _report_not_loaded(self, index: int, error: Exception) -> None:
        loading, partition = self._loading[index], self.partition_of(index)
        self._store.metrics.problems.report(
            ProblemKind.INCOMPLETE_TABLE,
            f"cannot load the internal table {partition}: {error}",
            f"loading {partition}",
            tolerated=_FAILED_LOADS_TOLERATED,
            lasts=lambda: not loading.done(),
        )

    # -- old and unreadable rows -------------------------------------------------------------------------------------

    def stop_rechecking(self) -> None:
        """Neither delete old rows nor look for unreadable ones any more, because the store is about to be closed."""
        if self._erasure_timer is not None:
            self._erasure_timer.cancel()
        for task in self._mending.values():
            task.cancel()

    def _plan_erasure(self, round_number: int, delay_s: float = TABLE_ERASURE_INTERVAL_S) -> None:
        self._erasure_timer = asyncio.get_running_loop().call_later(delay_s, self._delete_old_rows, round_number)

    def _delete_old_rows(self, round_number: int) -> None:
        """The first round is early and includes large tables, or frequent restarts would prevent all snapshots."""
        if self._log_of is None or self._is_closed:
            return
        self._plan_erasure(round_number + 1)

        is_space_low = self._store.metrics.problems.count(ProblemKind.DISK_SPACE) > 0
        includes_large = round_number % LARGE_TABLE_ERASURE_INTERVALS == 0 and not is_space_low
        for coordinator in self._loaded.values():
            self._log_of(coordinator).delete_old_rows(inf if includes_large else LARGE_TABLE_SIZE)

    async def _look_after_gaps(self, table: Table[Any]) -> None:
        if table.gaps and is_accepted(table.gaps, self._topics.config):
            where = {"partition": str(table.partition)}
            try:
                await table.accept_loss()
                _log.warning("gave up the unreadable rows of an internal table", extra=where)
            except LogMQError as error:
                _log.error("cannot give up the unreadable rows of a table", extra=where | {"reason": str(error)})
        if table.gaps:
            self._mending[table.partition.index] = asyncio.ensure_future(self._reload_when_readable(table))

    async def _reload_when_readable(self, table: Table[Any]) -> None:
        await wait_for_rows(self._store, table.partition, table.gaps)
        index = table.partition.index
        del self._mending[index]
        self._drop(index)
        self._start_loading(index, table)


@lru_cache(maxsize=4096)
def _java_hash(name: str) -> int:
    """Java's `String.hashCode` without the sign bit."""
    value = 0
    units = name.encode("utf-16-be", "surrogatepass")
    for high, low in zip(units[::2], units[1::2], strict=True):
        value = (31 * value + (high << 8 | low)) & 0xFFFFFFFF
    return value & 0x7FFFFFFF


def index_of(name: str, partition_count: int) -> int:
    """The partition that a name belongs to, as Kafka derives it for groups and transactional ids.

    A name that is too long is refused later, and must not be hashed and cached whole before that.
    """
    return 0 if partition_count == 1 else _java_hash(name[:TRANSACTIONAL_ID_SIZE_MAX]) % partition_count
