"""Renews the locks of a worker that is connected but silent, as while its job holds the GIL.

    0          1/3        1/2                     1     of the lock time
    taken      the worker renews
                          if it has not, the broker does, for 2/3 of the lock time, again and again

A lock belongs to the connection that last took or renewed it. The broker renews it only while that connection is open
and the worker's kernel has answered within the last third of the lock time. So the lock of a dead worker ends within
the lock time. If the worker has named a job's time limit, renewals end there, since it may be frozen or deadlocked.
docs/adr/0020-long-jobs.md has the reasons.
"""

import asyncio
import socket
import struct
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from math import inf
from typing import Any, cast

from msgspec import Struct

from logmq.errors import InvalidJobRequest, JobFinished, LockLost, LogMQError, RequestError
from logmq.limits import JOB_LOCK_MIN_MS, JOB_TIME_LIMITS_KEPT_MAX, JOBS_KEPT_MAX
from logmq.protocols.jobs import require_work
from logmq.protocols.kafka.client_context import ClientContext
from logmq.runtime.background import Tasks
from logmq.wire.job_messages import TimeLimit
from logmq.wire.jobs import LOCK_AND_OUTCOME, Ack, Outcome, Taken

_YOUNG_S = JOB_LOCK_MIN_MS / 2000
"""The time after which the shortest lock is due."""
_PROBE_INTERVAL_MAX_S = 30
_TCP_INFO = struct.Struct("=BxBB52xI")
"""Of Linux's `tcp_info`: the state, unanswered retransmissions and probes, and the milliseconds since the last ACK."""
_ESTABLISHED = 1


class _LockId(Struct, frozen=True):
    group: str
    topic: str
    partition: int
    token: int


class _Kept(Struct):
    """The unfinished jobs of one lock."""

    context: ClientContext
    lock_ms: int
    deadlines_s: dict[int, float]
    """By offset, the loop's time at which each job reaches its time limit."""
    on_lapse: Callable[[], None] | None
    """Called repeatedly while the worker is silent, and the broker leaves the lock of a job to expire."""
    timer: asyncio.TimerHandle | None = None


class KeptLocks:
    """The locks that the connections of one broker keep. Not thread-safe."""

    def __init__(self) -> None:
        self._locks: dict[_LockId, _Kept] = {}
        self._job_count = 0
        self._young: dict[_LockId, float] = {}
        """The locks that have no timer yet, with the loop's time at which it is due. Most end before they get one."""
        self._own_limits_ms: OrderedDict[tuple[_LockId, int], int] = OrderedDict()
        """The time limits of the jobs that have started last, by lock and offset. They outlast `_locks`."""
        self._is_arming = False
        self._probed: dict[ClientContext, int] = {}
        """The connections that may keep locks, each with the shortest lock time that it has had."""
        self._renewing = Tasks()

    def taken(
        self,
        group: str,
        taken: Sequence[Taken],
        keep_ms: int | None,
        context: ClientContext,
        on_lapse: Callable[[], None] | None = None,
    ) -> None:
        """Keep the locks of jobs that are about to be sent on this connection. See `_Kept` for `on_lapse`."""
        for one in taken:
            id = _LockId(group, one.topic, one.partition, one.token)
            self._keep(id, one.offsets, one.lock_ms, keep_ms, context, on_lapse)

    def acknowledged(
        self, group: str, acks: Sequence[Ack], errors: Sequence[LogMQError | None], context: ClientContext
    ) -> None:
        """Note acknowledgements and their errors. An accepted renewal moves its lock to this connection.

        Any outcome ends the renewals, even a refused one. A worker that will send it again renews the lock itself.
        """
        if any(errors):
            acks = [
                ack for ack, error in zip(acks, errors, strict=True) if not error or ack.outcome is not Outcome.EXTEND
            ]
        for (topic, partition, token, outcome), alike in groupby(acks, key=LOCK_AND_OUTCOME):
            id = _LockId(group, topic, partition, token)
            if outcome is not Outcome.EXTEND:
                self._forget(id, [offset for ack in alike for offset in ack.offsets])
                continue
            for ack in alike:
                if ack.duration_ms is not None and ack.offsets:
                    self._keep(id, ack.offsets, ack.duration_ms, ack.keep_ms, context)
                    self._restore_limits(id, ack.offsets)

    def _restore_limits(self, id: _LockId, offsets: list[int]) -> None:
        """After a renewal, limit how long these jobs are kept to their own time limits, counted from now.

        A renewal from before a job's start names a longer limit, or none. It can still be the last that is noted here,
        since it has its own connection and waits for the disk.
        """
        if not self._own_limits_ms or (kept := self._locks.get(id)) is None:
            return
        now_s = asyncio.get_running_loop().time()
        for offset in kept.deadlines_s.keys() & offsets:
            limit_s = self._own_limits_ms.get((id, offset), inf) / 1000
            kept.deadlines_s[offset] = min(kept.deadlines_s[offset], now_s + limit_s)

    def limit(
        self,
        group: str,
        limits: Iterable[TimeLimit],
        context: ClientContext,
        on_lapse: Callable[[], None] | None = None,
    ) -> None:
        """Note the time limits of single jobs that start now, after which the broker stops renewing their locks.

        The locks may belong to any connection of the same user, since a renewal may have moved them.
        """
        now_s = asyncio.get_running_loop().time()
        # A request that named one batch many times would multiply the work.
        for limit in {(one.token, None if one.is_batch else one.offset): one for one in limits}.values():
            id = _LockId(group, limit.topic, limit.partition, limit.token)
            kept = self._locks.get(id)
            if kept is None or kept.context.session.principal != context.session.principal:
                continue
            kept.on_lapse = on_lapse or kept.on_lapse  # the job may have waited since an earlier stream
            for offset in list(kept.deadlines_s) if limit.is_batch else kept.deadlines_s.keys() & [limit.offset]:
                kept.deadlines_s[offset] = now_s + limit.keep_ms / 1000
                self._own_limits_ms[id, offset] = limit.keep_ms
                if len(self._own_limits_ms) > JOB_TIME_LIMITS_KEPT_MAX:
                    self._own_limits_ms.popitem(last=False)

    def _keep(
        self,
        id: _LockId,
        offsets: list[int],
        lock_ms: int,
        keep_ms: int | None,
        context: ClientContext,
        on_lapse: Callable[[], None] | None = None,
    ) -> None:
        """Renew the lock on these jobs for their worker while its connection lives, for `keep_ms` at most.

        Nothing is kept if the connection cannot be watched, or too many jobs are kept already.
        """
        if not self._watch(context, lock_ms):
            return
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        deadlines_s = dict.fromkeys(offsets, inf if keep_ms is None else now_s + keep_ms / 1000)
        if (kept := self._locks.get(id)) is not None:
            self._detach(id, kept)
            self._job_count += len(deadlines_s.keys() - kept.deadlines_s.keys())
            kept.deadlines_s |= deadlines_s
            kept.context = context
            kept.lock_ms = lock_ms
        elif self._job_count < JOBS_KEPT_MAX:
            self._job_count += len(deadlines_s)
            self._locks[id] = _Kept(context, lock_ms, deadlines_s, on_lapse)
        else:
            return

        context.kept_locks.add(id)
        self._young[id] = now_s + lock_ms / 2000
        if not self._is_arming:
            self._is_arming = True
            loop.call_later(_YOUNG_S, self._arm)

    def _arm(self) -> None:
        """Start the timers of the locks that have none yet. An overdue lock is renewed now, before it expires."""
        loop = asyncio.get_running_loop()
        young = self._young
        self._young = {}
        self._is_arming = False
        for id, due in young.items():
            if due <= loop.time():
                self._on_timer(id)
            else:
                self._locks[id].timer = loop.call_later(due - loop.time(), self._on_timer, id)

    def _detach(self, id: _LockId, kept: _Kept) -> None:
        """Take a lock from its connection, and stop its timer."""
        kept.context.kept_locks.discard(id)
        if self._young.pop(id, None) is None and kept.timer is not None:
            kept.timer.cancel()

    def _watch(self, context: ClientContext, lock_ms: int) -> bool:
        """Make sure that the broker notices in time if this connection's peer goes away. False if it cannot."""
        if lock_ms < self._probed.get(context, lock_ms + 1):
            if not _start_probes(context.socket, lock_ms):
                return False
            self._probed[context] = lock_ms
            context.on_close[self] = partial(self._closed, context)
        return True

    def _closed(self, context: ClientContext, is_by_broker: bool) -> None:
        """Stop renewing the locks of a connection that has closed.

        If a router may have closed the connection, the locks are extended once more, so that the worker can reconnect.
        """
        del self._probed[context], context.on_close[self]
        for id in cast(list[_LockId], list(context.kept_locks)):
            kept = self._locks[id]
            if context.may_be_cut and not is_by_broker:
                # The worker gets the whole lock time to come back, however long ago it has renewed.
                self._extend(id, kept, sorted(kept.deadlines_s), kept.lock_ms)
            self._forget(id, list(kept.deadlines_s))

    def _forget(self, id: _LockId, offsets: Sequence[int]) -> None:
        """Stop renewing the lock for these jobs, and forget the lock once it has no job left."""
        if (kept := self._locks.get(id)) is not None:
            self._job_count -= len(kept.deadlines_s)
            for offset in offsets:
                kept.deadlines_s.pop(offset, None)
            self._job_count += len(kept.deadlines_s)
            if not kept.deadlines_s:
                self._detach(id, kept)
                del self._locks[id]

    def _on_timer(self, id: _LockId) -> None:
        """Renew a lock whose worker has not done so, if the worker's machine still answers, and set the next timer.

        Jobs that are past their time limits are left to expire.
        """
        kept = self._locks[id]
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        overdue = [offset for offset, deadline_s in kept.deadlines_s.items() if now_s >= deadline_s]
        is_answering = _is_answering(kept.context.socket, kept.lock_ms)
        if kept.on_lapse is not None and (overdue or not is_answering):
            kept.on_lapse()

        # An overdue job stays until its lock has expired, since its worker may speak once more before it freezes.
        self._forget(id, [offset for offset in overdue if now_s >= kept.deadlines_s[offset] + kept.lock_ms / 1000])
        if not kept.deadlines_s:
            return

        kept.timer = loop.call_later(kept.lock_ms / 6000, self._on_timer, id)
        if is_answering and (offsets := sorted(kept.deadlines_s.keys() - overdue)):
            self._extend(id, kept, offsets, max(JOB_LOCK_MIN_MS, kept.lock_ms * 2 // 3))

    def _extend(self, id: _LockId, kept: _Kept, offsets: list[int], duration_ms: int) -> None:
        """Extend a lock on these jobs: at once if this broker can do so, and otherwise in a background task."""
        try:  # at once, before the queue's own timer: a broker in the worker's process has waited for the GIL too
            require_work(kept.context.access, id.group, [id.topic])
            self._extend_here(id, kept, offsets, duration_ms)
        except LogMQError:
            self._renewing.start(self._renew(id, kept, [offsets], duration_ms))

    def _extend_here(self, id: _LockId, kept: _Kept, offsets: list[int], duration_ms: int) -> None:
        """Extend a lock without waiting for the disk. Raises: LogMQError, as when another broker has the queue.

        Some of its jobs may have outcomes that are still being stored. The others must not expire meanwhile.
        """
        try:
            kept.context.broker.queues.workers.extend_overdue(id.group, _extension(id, offsets, duration_ms))
        except JobFinished, LockLost:
            if len(offsets) == 1:
                self._forget(id, offsets)
                return
            for offset in offsets:
                self._extend_here(id, kept, [offset], duration_ms)

    async def _renew(self, id: _LockId, kept: _Kept, parts: list[list[int]], duration_ms: int) -> None:
        """Extend a lock by way of its queue's coordinator, with one acknowledgement for each list of jobs in `parts`.

        A part is refused as a whole, so its jobs are then tried singly. A single job that is refused is forgotten.
        """
        acks = [_extension(id, part, duration_ms) for part in parts]
        with suppress(LogMQError):  # the next timer tries again
            require_work(kept.context.access, id.group, [id.topic])
            errors = await kept.context.broker.queues.workers.acknowledge(id.group, "", acks)
            for part, error in zip(parts, errors, strict=True):
                if not isinstance(error, RequestError):
                    continue
                if len(part) == 1 or isinstance(error, InvalidJobRequest):
                    self._forget(id, part)
                else:
                    await self._renew(id, kept, [[offset] for offset in part], duration_ms)


def _extension(id: _LockId, offsets: list[int], duration_ms: int) -> Ack:
    """The acknowledgement that extends a lock on these jobs to `duration_ms` from now."""
    return Ack(id.topic, id.partition, offsets, Outcome.EXTEND, id.token, duration_ms)


def _start_probes(connected: Any, lock_ms: int) -> bool:
    """Have the kernel probe the peer twice in each third of the lock time. False if its answers cannot be seen."""
    try:
        if not hasattr(socket, "TCP_INFO"):  # not Linux; but a peer on this machine cannot vanish silently
            return bool(connected.getpeername()[0] == connected.getsockname()[0])
        interval_s = min(max(1, lock_ms // 6000), _PROBE_INTERVAL_MAX_S)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, interval_s)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    except OSError, ValueError:  # the connection has been closed
        return False
    return True


def _is_answering(connected: Any, lock_ms: int) -> bool:
    """Whether the peer's kernel has answered within the last third of the lock time, or owes no answer."""
    if not hasattr(socket, "TCP_INFO"):
        return True
    try:
        info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except OSError, ValueError:
        return False
    state, retransmit_count, probe_count, silence_ms = _TCP_INFO.unpack(info)
    return bool(state == _ESTABLISHED and (silence_ms <= lock_ms / 3 or not (retransmit_count or probe_count)))
