"""Keeps the contents of a table current, on the client's event loop, and knows how current they are.

    load ---> follow: one fetch at a time for each leader, and a lookup of the topic every two seconds
     ^           |
     +-----------+  a gap in the offsets, or a topic that was created again or restored

A gap means that compaction has overtaken the table, and may have removed a tombstone. No error ends the work.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from weakref import WeakSet

from logmq.api.arguments.positions import extent_of
from logmq.api.kafka.cluster import Layout, LayoutWatch
from logmq.api.kafka.link import Links
from logmq.api.kafka.retry import jittered
from logmq.api.record import Receipt
from logmq.api.session.session import ClientSession
from logmq.api.tables.contents import Contents
from logmq.api.tables.loading import Load
from logmq.api.tables.source import Diverged, Fetched, Source
from logmq.api.waiting import Changes
from logmq.client.errors import ClientClosed, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, RequestError
from logmq.limits import MOVED_KEYS_GRACE_MS
from logmq.model import Format
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.wire.http.topics import DESCRIBE_TOPIC

_log = logger("logmq.client")

_FETCH_WAIT_S = 0.5
"""A broker that stops waits for the fetches under way."""
_LOOKUP_INTERVAL_S = 2.0
_REFUSED_PAUSE_S = 1.0
"""The pause after an error that usually lasts, such as a deleted topic or a missing right."""


@dataclass(slots=True)
class _Cursor:
    """How far a partition has been applied."""

    start_offset: int
    position: int
    current_s: float
    """Everything that was stored before this time has been applied."""
    goal: tuple[int, float] | None = None
    """An end that it has yet to reach, and what `current_s` will be then."""

    def advance(self, fetched: Fetched, sent_s: float) -> None:
        self.position = fetched.next_offset
        if self.position >= fetched.stable_end:
            self.current_s = sent_s
            self.goal = None
        elif self.goal is None:
            self.goal = fetched.stable_end, sent_s
        elif self.position >= self.goal[0]:
            self.current_s = self.goal[1]
            self.goal = fetched.stable_end, sent_s


class ChangedKeys:
    """The keys that one loop over `changes()` has yet to get, in the order of their first changes."""

    def __init__(self) -> None:
        self.keys: dict[bytes, None] = {}


class Replica:
    """The state behind one open table. Any thread may read `contents`, `current_s` and `is_closed`."""

    _work: asyncio.Task[None]

    def __init__(self, session: ClientSession, topic: str) -> None:
        self._session = session
        self._cluster = session.cluster
        self._topic = topic
        self._source: Source | None = None
        """None while the topic has to be loaded."""
        self._cursors: dict[int, _Cursor] = {}
        self._looked_up_s = -inf
        self._tombstones_aged_s = monotonic()
        self._listeners: WeakSet[ChangedKeys] = WeakSet()
        self._progress = Changes()
        self._doubts = Changes()
        """Notified when the layout may have changed, so that it is looked up at once."""
        self._refusal: LogMQError | None = None
        self.contents = Contents()
        self.current_s = -inf
        """The contents have everything that was stored before this time."""
        self.is_closed = False

    @classmethod
    async def open(cls, session: ClientSession, topic: str) -> Replica:
        """Load a topic, and follow it from then on. Raises: UnknownTopic, RequestError, Damaged, TimedOut."""
        replica = cls(session, topic)
        await replica._load()
        replica._work = session.background.start(replica._keep_current())
        replica._work.add_done_callback(replica._ended)
        return replica

    async def close(self) -> None:
        """Stop following."""
        self._work.cancel()
        await asyncio.wait([self._work])

    def _ended(self, _: object) -> None:
        self.is_closed = True
        self._progress.notify()

    # -- waiting -------------------------------------------------------------------------------------------------------

    def listen(self) -> ChangedKeys:
        """Collect the keys that change from now on, for as long as the result is referenced."""
        listener = ChangedKeys()
        self._listeners.add(listener)
        return listener

    async def take_changes(self, listener: ChangedKeys, timeout_s: float | None) -> list[bytes]:
        """Wait for changed keys, and return them; none after `timeout_s`, or once the table is closed."""
        if not listener.keys:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._progress.until(lambda: listener.keys or self.is_closed)
        keys = list(listener.keys)
        listener.keys.clear()
        return keys

    async def wait_for(self, receipt: Receipt | None, timeout_s: float | None) -> None:
        """Wait for one message, or else for all that are stored now. Raises: TimedOut, ClientClosed."""
        timeout_s = self._cluster.timeout_s if timeout_s is None else timeout_s
        self._check_open()
        try:
            async with asyncio.timeout(timeout_s):
                layout, ends = await self._ends_for(receipt)
                if self._source is None or self._source.layout != layout:
                    self._doubts.notify()
                await self._progress.until(lambda: self._has_reached(layout, ends) or self.is_closed)
        except TimeoutError:
            cause = "" if self._refusal is None else f": {self._refusal}"
            raise TimedOut(f"the table of {self._topic} did not catch up within {timeout_s:g} s{cause}") from None
        self._check_open()

    def _check_open(self) -> None:
        if self.is_closed:
            raise ClientClosed("the table is closed")

    async def _ends_for(self, receipt: Receipt | None) -> tuple[Layout, Mapping[int, int]]:
        """The broker is asked even for a receipt, whose topic may be a newer one than the table has noticed."""
        while True:
            with suppress(TimedOut):  # the caller's own timeout counts
                if receipt is None:
                    extent = await extent_of(self._cluster, self._topic, None)
                    return extent.layout, extent.ends
                retry = self._cluster.retry(f"look up topic {self._topic}")
                layout = await retry.run(partial(self._cluster.layout, self._topic))
                return layout, {receipt.partition: receipt.offset + 1}

    def _has_reached(self, layout: Layout, ends: Mapping[int, int]) -> bool:
        if self._source is None or self._source.layout.id != layout.id or self._source.layout.epoch < layout.epoch:
            return False
        cursors = self._cursors
        return all(partition in cursors and cursors[partition].position >= end for partition, end in ends.items())

    def _announce(self, keys: Sequence[bytes]) -> None:
        for listener in self._listeners:
            listener.keys.update(dict.fromkeys(keys))
        self._progress.notify()

    # -- in the background ---------------------------------------------------------------------------------------------

    async def _keep_current(self) -> None:
        while True:
            try:
                await self._follow(self._source or await self._load())
            except Diverged as reason:
                _log.info("loading the table of %s again: %s", self._topic, reason)
                self._source = None
            except LogMQError as error:
                if str(error) != str(self._refusal):
                    _log.warning("the table of %s cannot follow its topic, retrying: %s", self._topic, error)
                self._refusal = error
                await self._doubts.wait(jittered(_REFUSED_PAUSE_S))

    async def _load(self) -> Source:
        """Replace the contents by those that the topic has now."""
        with closing(Links(self._cluster.watchdog)) as links:
            while True:
                await self._check_compacted()
                load = Load(self._cluster, links, await extent_of(self._cluster, self._topic, None))
                with suppress(Diverged):
                    contents = await load.run()
                    break

        before = self.contents
        self.contents = contents
        self._cursors = {
            partition: _Cursor(read.start_offset, read.position, load.current_s)
            for partition, read in load.reads.items()
        }
        self._source = load.source
        self._looked_up_s = load.current_s
        self._tombstones_aged_s = monotonic()
        self._note_progress()

        if self._listeners:
            async for keys in before.differences(contents):
                self._announce(keys)
        return load.source

    async def _check_compacted(self) -> None:
        """Retention would take keys out of the table of any other topic, although nobody has deleted them."""
        name = self._topic
        topic = await self._session.admin.call(f"describe topic {name}", DESCRIBE_TOPIC(topic=name))
        if topic.compacted is False or topic.format == Format.PLAIN:  # None if this user may not see the settings
            raise RequestError(f"a table needs a compacted topic; set cleanup.policy=compact for topic {name!r}")

    async def _follow(self, source: Source) -> None:
        """Apply new records until the layout changes, and then adopt the new one. Raises: Diverged, LogMQError."""
        tasks = Tasks()
        try:
            watching = tasks.start(self._next_layout(source))
            for partitions in source.by_leader(self._cursors):
                tasks.start(self._follow_leader(source, partitions))
            ended, _ = await asyncio.wait(list(tasks), return_when=asyncio.FIRST_COMPLETED)
        finally:
            await tasks.cancel()
        for error in [task.exception() for task in ended]:
            if error is not None:
                raise error

        positions = {partition: cursor.position for partition, cursor in self._cursors.items()}
        await self._cluster.retry(f"follow {self._topic}").run(partial(source.adopt, watching.result(), positions))
        for partition in range(len(self._cursors), len(source.layout.leaders)):
            self._cursors[partition] = _Cursor(0, 0, self._looked_up_s)
        self._progress.notify()

    async def _next_layout(self, source: Source) -> Layout:
        retry = self._cluster.retry(f"follow {self._topic}")
        layouts = LayoutWatch(self._cluster, self._topic)
        checked = None
        while True:
            sent_s = monotonic()
            try:
                layout = await layouts.layout(retry.attempt_s)
            except LogMQError as error:
                await retry.pause(error)
                continue
            retry.restart()

            if layout is not checked and layout != source.layout and not source.is_ahead_of(layout):
                return layout
            checked = layout
            self._looked_up_s = sent_s
            await self._doubts.wait(sent_s + jittered(_LOOKUP_INTERVAL_S) - monotonic())

    async def _follow_leader(self, source: Source, partitions: Sequence[int]) -> None:
        retry = self._cluster.retry(f"follow {self._topic}")
        # A fetch that waits for new messages holds up its connection, also after it was cancelled.
        with closing(Links(self._cluster.watchdog)) as links:
            cursors = [self._cursors[partition] for partition in partitions]
            fetch = source.series(links, partitions, lambda index: self._cursors[index].position, wants_session=True)
            while True:
                sent_s = monotonic()
                try:
                    response = await fetch(_FETCH_WAIT_S, retry.attempt_s)
                except LogMQError as error:
                    await retry.pause(error)
                    self._doubts.notify()
                    continue
                retry.restart()

                for fetched in response:
                    await self._apply(fetched, sent_s)
                for cursor in cursors:
                    if cursor.goal is None:  # it was at its end, and any newer end would have been reported
                        cursor.current_s = sent_s
                self._note_progress()

    async def _apply(self, fetched: Fetched, sent_s: float) -> None:
        """If this is cancelled, the next fetch continues after what was applied. Raises: Diverged."""
        if fetched.has_gaps:
            raise Diverged("compaction has removed messages before it had read them")
        cursor = self._cursors[fetched.partition]

        if fetched.start_offset > cursor.start_offset:
            async for keys in self.contents.expire(fetched.partition, fetched.start_offset):
                self._announce(keys)
            cursor.start_offset = fetched.start_offset

        async for records in fetched.records():
            self._announce(self.contents.apply(records, len(self._cursors)))
            cursor.position = records[-1].next_offset
        cursor.advance(fetched, sent_s)

    def _note_progress(self) -> None:
        self._refusal = None
        self.current_s = min(self._looked_up_s, *[cursor.current_s for cursor in self._cursors.values()])
        if self.current_s > self._tombstones_aged_s + MOVED_KEYS_GRACE_MS / 1000:
            self._tombstones_aged_s = monotonic()
            self.contents.age_tombstones()
        self._progress.notify()
