"""Waits for keys and jobs in the broker, which sends only what is awaited. All waits of a session share one connection.

The broker may drop a watch (`wire/key_messages.py`). Its key or job is looked up instead, which raises any lasting
error, and then the watch is opened again.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.link import CLIENT_ID, KafkaLink, decoded, open_link
from logmq.api.kafka.retry import Retry, full_attempt_s, is_transient
from logmq.api.reading.direct import message_of
from logmq.api.record import Record
from logmq.api.waiting import Changes, abandonable
from logmq.client.errors import ClientClosed, TimedOut
from logmq.errors import LogMQError
from logmq.limits import MIB, WATCH_CHANGES_MAX
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import POLL_S
from logmq.wire.key_messages import WATCH_KEYS, KeyRun, NewJobWatch, NewWatch, WatchRequest, WatchResponse
from logmq.wire.protocol import PROTOCOL

if TYPE_CHECKING:
    from logmq.wire.http.queues import JobAnswer
    from logmq.wire.jobs import JobId, JobReport

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(WatchResponse)
_LINGER_S = 5.0
"""How long the connection stays open after the last wait."""
_PAUSE_MIN_S = 0.02
_PAUSE_MAX_S = 0.5
"""The time between two lookups of a key doubles for as long as the broker does not watch it."""
_IN_FLIGHT_MAX = 2
"""One request waits for news, and another ends that wait to open more watches."""
_READS_MAX = 8
"""As many HTTP connections as a client keeps open."""
_KEPT_SIZE_MAX = MIB
"""The memory for the records that wait for one follower, besides the page that it is passing on."""


class KeyState(NamedTuple):
    """A key, and its message with bytes as the value; None if it has none."""

    key: bytes
    record: Record[Any] | None


class _Identity(NamedTuple):
    partition: int
    offset: int
    timestamp_ms: int


_NOTHING_YET = _Identity(-1, 0, 0)


@dataclass(slots=True)
class _Watch:
    wait: KeyWait
    key: bytes
    pause_s: float = 0.0
    """How long to wait with the lookup if the broker drops it."""
    reported: _Identity | None = _NOTHING_YET
    """Identifies the last state that was reported, since a watch that is opened again repeats it."""

    def report(self, record: Record[Any] | None) -> None:
        identity = None if record is None else _Identity(record.partition, record.offset, record.timestamp_ms or 0)
        if identity != self.reported or isinstance(self.wait, FollowerWatch):
            self.reported = identity
            self.wait.put(KeyState(self.key, record))


class KeyWait:
    """One caller's wait for some keys of a topic. Create it on any thread, and use it on the event loop."""

    def __init__(self, watches: KeyWatches, topic: str, keys: Iterable[bytes]) -> None:
        self.topic = topic
        self._watches = watches
        self._unopened = list(dict.fromkeys(keys))
        self._ids: list[int] = []
        self._states: list[KeyState] = []
        self._error: LogMQError | None = None
        self._news = Changes()

    async def next(self, timeout_s: float) -> list[KeyState]:
        """Wait for states: first the current one of each key, then each new one. Empty once the time has run out.

        An outage only delays them. Raises: as `Admin.get`, except TimedOut.
        """
        self._ids += [self._watches.open(_Watch(self, key)) for key in self._unopened]
        self._unopened = []
        if not self._states and self._error is None:
            await self._news.wait(None if timeout_s == inf else timeout_s)

        if self._error is not None and not self._states:
            raise self._error
        states, self._states = self._states, []
        return states

    def close(self) -> None:
        """End the wait."""
        while self._ids:
            self._watches.close_watch(self._ids.pop())

    def put(self, state: KeyState) -> None:
        """Let `next` return a state."""
        self._states.append(state)
        self._news.notify()

    def fail(self, error: LogMQError) -> None:
        """End the wait, and let `next` raise an error."""
        self._error = error
        self._news.notify()
        self.close()


class FollowerWatch(KeyWait):
    """Keeps the new records of a key for its follower, or notes that the follower has to read them itself.

    That is so after any report without a run, when the connection fails, and when the follower is too slow.
    """

    def __init__(self, watches: KeyWatches, topic: str, key: bytes) -> None:
        super().__init__(watches, topic, [key])
        self._key = key
        self._runs: list[KeyRun] = []
        self._size = 0

    async def next_runs(self, timeout_s: float) -> list[KeyRun]:
        """Wait for records, which may overlap the last read. Empty if a read is needed, or the time has run out."""
        try:
            if not self._runs:
                await self.next(timeout_s)
        except LogMQError as error:  # the follower's next read shows whether it lasts
            if not isinstance(error, ClientClosed):
                self._error = None
                self._unopened = [self._key]
            await asyncio.sleep(_PAUSE_MAX_S)
            return []
        runs = self._runs
        self.clear()
        return runs

    def clear(self) -> None:
        """Forget all that has been reported, as before a read up to the end."""
        self._states = []
        self._runs = []
        self._size = 0

    def demand_read(self) -> None:
        """Make the follower read before it gets further runs."""
        self.clear()
        super().put(KeyState(self._key, None))

    def put(self, state: KeyState) -> None:
        """Take a report of the key's state as a sign that records were left out."""
        self.demand_read()

    def put_run(self, run: KeyRun) -> None:
        """Keep records for the follower. If it is too far behind, stop watching until it has caught up."""
        self._size += run.size
        if self._size > _KEPT_SIZE_MAX:
            self.close()
            self._unopened = [self._key]
            self.demand_read()
        elif not self._states:
            self._runs.append(run)
            self._news.notify()


class JobWatch:
    """One caller's wait for the end of a job. `look_up` returns the job if it has ended."""

    __slots__ = ("began_s", "group", "job", "look_up", "outcome", "pause_s", "topic")

    def __init__(self, group: str, topic: str, job: JobId, look_up: Callable[[], Awaitable[JobAnswer | None]]) -> None:
        """Begin to wait for one job. `look_up` asks for the job if the broker does not keep the watch."""
        self.group = group
        self.topic = topic
        self.job = job
        self.look_up = look_up
        self.began_s = monotonic()
        self.pause_s = 0.0
        """How long to wait with the lookup if the broker drops it."""
        self.outcome: asyncio.Future[JobReport | JobAnswer | LogMQError] = asyncio.get_running_loop().create_future()

    def end(self, outcome: JobReport | JobAnswer | LogMQError) -> None:
        """Wake the caller, unless that has been done."""
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class KeyWatches:
    """The watches of one session. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, get: Callable[[str, bytes], Awaitable[Record[Any] | None]]) -> None:
        self._cluster = cluster
        self._get = get
        self.reads = asyncio.Semaphore(_READS_MAX)
        """Held by a follower while it reads, since thousands may be woken together."""
        self._ids = count()
        self._watches: dict[int, _Watch | JobWatch] = {}
        self._unsent: OrderedDict[int, None] = OrderedDict()
        """The watches that the broker has yet to open."""
        self._closed: list[int] = []
        """The watches that the broker has yet to close. That can wait for the next request."""
        self._dropped: dict[int, float] = {}
        """The watches whose keys or jobs are looked up instead, and when."""
        self._needed_s = 0.0
        """When the last watch was closed."""
        self._work = Changes()
        self._is_closed = False
        self._connection: asyncio.Task[None] | None = None
        self._lookups: asyncio.Task[None] | None = None

    async def first_value(self, topic: str, key: bytes, timeout_s: float | None) -> Record[Any] | None:
        """The message of a key, as soon as it has one; None once the time has run out. Raises: as `Admin.get`."""
        deadline_s = inf if timeout_s is None else monotonic() + timeout_s
        has_answer = False
        with closing(KeyWait(self, topic, [key])) as wait:
            while states := await wait.next(deadline_s - monotonic()):
                has_answer = True
                if records := [state.record for state in states if state.record is not None]:
                    return records[-1]
        return None if has_answer else await self._get(topic, key)  # the time was too short, or the broker is down

    @contextmanager
    def watching(self, watch: JobWatch) -> Iterator[None]:
        """Watch a job during the block. An outage that is longer than the client's timeout ends the watch."""
        if self._is_closed:
            raise ClientClosed
        id = self.open(watch)
        try:
            yield
        finally:
            if id in self._watches:
                self.close_watch(id)

    def open(self, watch: _Watch | JobWatch) -> int:
        """Begin a watch, and return its id."""
        id = next(self._ids)
        self._watches[id] = watch
        self._send_soon(id)
        return id

    def close_watch(self, id: int) -> None:
        """End a watch."""
        del self._watches[id]
        if id not in self._unsent and id not in self._dropped:
            self._closed.append(id)
        self._unsent.pop(id, None)
        self._dropped.pop(id, None)
        self._needed_s = monotonic()
        if len(self._closed) >= WATCH_CHANGES_MAX:
            self._work.notify()

    async def close(self) -> None:
        """End all waits with ClientClosed, and disconnect."""
        self._is_closed = True
        for id in list(self._watches):
            self._fail(id, ClientClosed())
        tasks = [task for task in (self._connection, self._lookups) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _fail(self, id: int, error: LogMQError) -> None:
        watch = self._watches.get(id)
        if isinstance(watch, JobWatch):
            watch.end(error)
            self.close_watch(id)
        elif watch is not None:
            watch.wait.fail(error)

    # -- watching in the broker --------------------------------------------------------------------------------------

    def _send_soon(self, id: int) -> None:
        """Queue a new watch for the next request, and start the task with the connection if there is none."""
        self._unsent[id] = None
        self._work.notify()
        if self._connection is None:
            self._connection = abandonable(asyncio.create_task(self._stay_connected()))

    async def _stay_connected(self) -> None:
        """Stay connected to any broker while there are watches, and send them all again after a reconnect."""
        retry = Retry("wait for a key or a job", self._cluster.timeout_s)  # the connect timeout must not end a wait
        while self._watches:
            # A new connection has no watches.
            self._unsent = OrderedDict.fromkeys(id for id in self._watches if id not in self._dropped)
            self._closed.clear()
            try:
                with self._cluster.any_broker() as address:
                    link = await open_link(address, CLIENT_ID, retry.attempt_s, self._cluster.watchdog)
                    await self._converse(link, retry)
            except LogMQError as error:
                if not is_transient(error):
                    self._drop(list(self._watches))
                    break
                self._wake_followers()
                await retry.pause(error)
                if retry.left_s <= 0:
                    self._give_up_jobs(retry)
        self._connection = None

    def _wake_followers(self) -> None:
        """Let them notice an outage, which their readers wait for only as long as the client's timeout."""
        for watch in self._watches.values():
            if isinstance(watch, _Watch) and isinstance(watch.wait, FollowerWatch):
                watch.report(None)

    def _give_up_jobs(self, retry: Retry) -> None:
        """End the waits for jobs that have not reached the broker for the whole of the client's timeout."""
        latest_s = monotonic() - retry.timeout_s
        for id, watch in list(self._watches.items()):
            if isinstance(watch, JobWatch) and watch.began_s <= latest_s:
                self._fail(id, retry.timed_out())

    async def _converse(self, link: KafkaLink, retry: Retry) -> None:
        """Send requests until no watch has been open for a while."""
        in_flight: deque[asyncio.Future[bytes]] = deque()
        try:
            while self._watches or monotonic() < self._needed_s + _LINGER_S:
                is_urgent = bool(self._unsent) or len(self._closed) >= WATCH_CHANGES_MAX
                if in_flight and in_flight[0].done():
                    self._receive(decoded(_DECODER, in_flight.popleft().result(), link.address))
                    retry.restart()
                elif (is_urgent and len(in_flight) < _IN_FLIGHT_MAX) or (self._watches_in_broker() and not in_flight):
                    is_doubted = retry.error is not None or link.is_stale  # only an answer shows that it works
                    wait_s = 0 if is_doubted else POLL_S
                    in_flight.append(self._send(link, wait_s))
                else:
                    await self._work.wait(_LINGER_S)
        except LogMQError, asyncio.CancelledError:  # not GeneratorExit, for which the loop is closed
            link.close()
            raise
        link.close()

    def _watches_in_broker(self) -> bool:
        """Whether the broker may have any of this client's watches, or has yet to hear that one is closed."""
        return len(self._watches) > len(self._dropped) or bool(self._closed)

    def _send(self, link: KafkaLink, wait_s: float) -> asyncio.Future[bytes]:
        """Send the watches that were opened and closed since the last request. Returns the future response."""
        opened: list[NewWatch] = []
        jobs: list[NewJobWatch] = []
        while self._unsent and len(opened) + len(jobs) < WATCH_CHANGES_MAX:
            id, _ = self._unsent.popitem(last=False)
            watch = self._watches[id]
            if isinstance(watch, JobWatch):
                jobs.append(NewJobWatch(id, watch.group, watch.topic, *watch.job))
            else:
                is_follower = isinstance(watch.wait, FollowerWatch)
                opened.append(NewWatch(id, watch.wait.topic, watch.key, is_follower, wants_runs=is_follower))
        closed = self._closed[-WATCH_CHANGES_MAX:]
        del self._closed[-WATCH_CHANGES_MAX:]

        request = WatchRequest(opened, closed, round(wait_s * 1000), jobs)
        timeout_s = POLL_S + full_attempt_s(self._cluster.timeout_s)
        response = link.exchange(WATCH_KEYS, PROTOCOL, _ENCODER.encode(request), timeout_s, wait_s)
        response.add_done_callback(self._note_answer)
        return response

    def _note_answer(self, response: asyncio.Future[bytes]) -> None:
        """Wake the task that talks to the broker, since a response has arrived or failed."""
        response.exception()  # marks it as retrieved, since nobody reads it once the connection has ended
        self._work.notify()

    def _receive(self, response: WatchResponse) -> None:
        """Pass the news in a response on to the watches of keys, and end the watches of the jobs that have ended."""
        for news in response.news:
            if isinstance(watch := self._watches.get(news.id), _Watch):
                watch.pause_s = 0.0
                watch.report(message_of(watch.wait.topic, news.partition, news.record))
        for run in response.runs:
            if isinstance(watch := self._watches.get(run.id), _Watch) and isinstance(watch.wait, FollowerWatch):
                watch.wait.put_run(run)
        for ended in response.ended_jobs:
            if isinstance(watch := self._watches.get(ended.id), JobWatch):
                watch.end(ended.job)
                del self._watches[ended.id]  # the broker has closed it
                self._needed_s = monotonic()
        self._drop(response.dropped)

    # -- looking up instead ------------------------------------------------------------------------------------------

    def _drop(self, ids: Iterable[int]) -> None:
        """Note that the broker does not keep these watches, so that their keys and jobs are looked up at intervals."""
        for id in ids:
            if (watch := self._watches.get(id)) is not None:
                self._dropped[id] = monotonic() + watch.pause_s
                watch.pause_s = min(2 * watch.pause_s + _PAUSE_MIN_S, _PAUSE_MAX_S)
        if self._dropped and self._lookups is None:
            self._lookups = abandonable(asyncio.create_task(self._look_up_dropped()))

    async def _look_up_dropped(self) -> None:
        while self._dropped:
            began_s = monotonic()
            for id in [id for id, due_s in self._dropped.items() if due_s <= began_s]:
                await self._look_up(id)
                if self._dropped.pop(id, None) is not None:
                    self._send_soon(id)
            spent_s = monotonic() - began_s
            await asyncio.sleep(min(max(_PAUSE_MIN_S, spent_s), _PAUSE_MAX_S))  # many keys are looked up less often
        self._lookups = None

    async def _look_up(self, id: int) -> None:
        if (watch := self._watches.get(id)) is None:
            return
        try:
            if isinstance(watch, _Watch):
                watch.report(await self._get(watch.wait.topic, watch.key))
            elif (job := await watch.look_up()) is not None:
                watch.end(job)
        except TimedOut:  # the outage has been logged
            pass
        except LogMQError as error:
            self._fail(id, error)
