"""The source in Kafka's protocol: keeps a stream of jobs open."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import JobHandle, WorkerHandle
from logmq.api.jobs.worker import POLL_MIN_S, retry_pause_s
from logmq.api.kafka.link import KafkaLink
from logmq.api.kafka.retry import Retry
from logmq.api.worker.sources.contract import SourceListener
from logmq.api.worker.sources.stream import JobStream
from logmq.api.worker.sources.unknown_tasks import UnknownTaskWarnings
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.wire.job_messages import JobsResponse

_log = logger("logmq.jobs")

_DELETED_CHECK_S = 2.0
"""How often a worker asks whether a deleted topic is back."""
_OUTAGE_CHECK_S = 0.5
"""How often a supply that may time out makes sure that the outcomes are answered, while it asks for no jobs."""


class KafkaSource:
    """The `Source` that gets one group's jobs over Kafka's protocol. Not thread-safe.

    It leaves the renewal of locks, and the outcomes that no stream sends, to a `JobWorker`.
    """

    def __init__(
        self,
        handle: WorkerHandle,
        on_reconnect: Callable[[], Awaitable[None]] | None = None,
        on_recreated: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        """Make a source for the worker behind `handle`. `on_reconnect` is the hook of `WorkerTopics.on_reconnect`.

        With `on_recreated`, the source outlives the deletion of a topic. Once the topic is back, the source awaits that
        hook, and then takes the topic's jobs again. Without the hook, a deleted topic is a final error.
        """
        self.group = handle.group
        self.handle: JobHandle = handle
        self.call_soon = handle.call_soon
        self.credit = 0
        self.worker = handle.worker
        self.submit = self.worker.submit
        self.flush = self.worker.flush
        self.unknown_tasks = UnknownTaskWarnings(handle.group)
        self._on_reconnect = on_reconnect
        self._on_recreated = on_recreated
        self._looking_for_deleted: asyncio.Task[None] | None = None
        self._was_told_to_stop = False
        self._stream: JobStream | None = None
        self._streams_when_busy = False
        """Whether a lost stream is started again while no slot is free, so that the broker knows the worker."""

    def attach(self, listener: SourceListener) -> None:
        """Set the listener that is told of deliveries, cancellations and the end of the worker."""
        self.listener = listener
        self.worker.on_change = self._on_change
        self.worker.on_cancelled = listener.on_cancelled
        self.worker.on_unknown_tasks = self.unknown_tasks.warn
        self.worker.topics.on_reconnect = self._on_reconnect
        self.worker.topics.outlives_deletion = self._on_recreated is not None
        if self.worker.state.is_stopped:
            listener.on_closed()

    def _on_change(self) -> None:
        """Tell the driver that the worker was closed or that jobs have arrived, or else let the driver take a step."""
        state = self.worker.state
        if state.is_stopped and not self._was_told_to_stop:
            self.listener.on_closed()
        elif state.buffer:
            attempts = list(state.buffer)
            state.buffer.clear()
            self.listener.on_delivered(attempts)
        else:
            self.listener.step()

    @property
    def topics(self) -> Sequence[str]:
        """The topics from which it takes jobs now."""
        return self.worker.topics.without_deleted(self.worker.plan.topics)

    # -- status ------------------------------------------------------------------------------------------------------

    @property
    def has_pending_outcomes(self) -> bool:
        """Whether the broker has yet to answer an outcome."""
        return bool(self.worker.state.pending)

    @property
    def expects_jobs(self) -> bool:
        """Whether jobs may be on their way."""
        return self._stream is not None and self._stream.expects_jobs

    @property
    def is_asking(self) -> bool:
        """Whether a broker that is within reach has yet to answer the outcomes so far, or to accept a stream."""
        if self._stream is None:
            return not (self.worker.topics.may_be_lost or self.worker.topics.deleted)
        return bool(self.worker.state.pending) or not self._stream.has_started

    @property
    def delivery_lag_s(self) -> float:
        """How long after the answer to an outcome the stream may still deliver the next job; 0 without a stream."""
        return 0 if self._stream is None else self._stream.delivery_lag_s

    # -- taking ------------------------------------------------------------------------------------------------------

    def set_credit(self, count: int) -> None:
        """Set how many jobs the broker may send, and update the stream."""
        self.credit = count
        if self._stream is not None:
            self._stream.update_soon()
        else:
            self.worker.changes.notify()

    async def supply(self, *, outlasts_outages: bool) -> None:
        """Get jobs from the broker for the worker, until the worker is interrupted.

        Raises: TimedOut, unless it `outlasts_outages` and has reached the broker before; final errors.
        """
        await self.worker.until_interrupted(partial(self._supply, outlasts_outages))

    def end_supply(self) -> None:
        """Make `supply` return."""
        self.worker.interrupt()

    async def take_once(self) -> bool:
        """Deliver jobs that are ready now. Returns whether there were any."""
        if not self.topics:
            return False
        attempts = await self.worker.take(self.topics, max(1, self.credit), 0)
        self.listener.on_delivered(attempts)
        return bool(attempts)

    def _wants_jobs(self) -> bool:
        """Whether to ask for jobs: the worker is running, and has credit, topics and no outcomes to send.

        A worker without topics is only there to relay an outbox.
        """
        return self.worker.state.is_idle and self.credit > 0 and bool(self.topics)

    def _wants_stream(self) -> bool:
        """Whether to start a stream: to get jobs, or so that the broker knows a worker whose slots are all busy."""
        return self._wants_jobs() or (self._streams_when_busy and self.worker.state.is_idle and bool(self.topics))

    async def _supply(self, outlasts_outages: bool, stop: asyncio.Future[None]) -> list[Attempt]:
        """Run one stream after another until `stop` is done, and pause after a failure."""
        worker = self.worker
        topics = worker.topics
        now_s = asyncio.get_running_loop().time
        retry = worker.retry_for_takes(worker.plan.topics)
        stop.add_done_callback(lambda _: worker.changes.notify())
        has_asked = False
        while not stop.done():
            if topics.deleted and (self._looking_for_deleted is None or self._looking_for_deleted.done()):
                self._looking_for_deleted = asyncio.create_task(self._look_for_deleted())
            if not (self._wants_stream() if outlasts_outages else self._wants_jobs()):
                await worker.changes.wait(None if outlasts_outages else _OUTAGE_CHECK_S)
                if not (outlasts_outages or stop.done()):
                    await worker.flush()
                continue

            began_s = now_s()
            timeout_s = retry.attempt_s if outlasts_outages and topics.has_connected else retry.attempt_in_time_s
            ask = partial(self._stream_once, retry, timeout_s, stop)
            try:
                await topics.create_and_ask(worker.plan.topics, timeout_s, ask)
            except LogMQError as error:
                pause_s = retry_pause_s(retry, error, is_endless=outlasts_outages and topics.has_connected)
                await asyncio.wait([stop], timeout=pause_s)
                continue
            if has_asked and now_s() < began_s + POLL_MIN_S:
                await asyncio.wait([stop], timeout=POLL_MIN_S)
            has_asked = True
        return []

    async def _look_for_deleted(self) -> None:
        """Serve each deleted topic again once it is back."""
        topics = self.worker.topics
        while topics.deleted:
            await asyncio.sleep(_DELETED_CHECK_S)
            for topic in sorted(topics.deleted):
                with suppress(LogMQError):  # the client logs an outage, and the next round tries again
                    if await topics.exists(topic, self.worker.links.attempt_s):
                        await self._serve_again(topic)

    async def _serve_again(self, topic: str) -> None:
        """Set up the queue of a topic that is back, and end the request for jobs that leaves the topic out."""
        assert self._on_recreated is not None
        try:
            await self._on_recreated(topic)
        except LogMQError as error:
            _log.warning("topic %s is back, but its queue cannot be set up; will retry: %s", topic, error)
            return
        _log.warning("topic %s is back, and the worker takes its jobs again", topic)
        self.worker.topics.deleted.remove(topic)

        if self._stream is not None:
            self._stream.stop()
        self.worker.changes.notify()

    async def _stream_once(self, retry: Retry, timeout_s: float, stop: asyncio.Future[None]) -> None:
        """Run a stream until it ends. Raises: LogMQError."""
        worker = self.worker

        def on_start() -> None:
            """Note that the broker has accepted the stream, so that earlier failures no longer count."""
            retry.restart()
            worker.topics.note_found()
            self._streams_when_busy = worker.plan.profile.slots is not None  # or the broker refuses a credit of 0

        async def run(link: KafkaLink) -> JobsResponse:
            """Run a stream on this connection, and let it carry the worker's outcomes and renewals meanwhile."""
            if stop.done() or not self._wants_stream():  # that has changed while the connection was opened
                return JobsResponse()
            stream = self._stream = JobStream(self, link, on_start, max(timeout_s, retry.attempt_s))
            worker.leave_outcomes_to(stream.update_soon)
            worker.renew_on_stream = stream.renew
            try:
                return await stream.run(stop)
            finally:
                self._stream = None
                worker.renew_on_stream = None
                worker.resume_sending()

        await worker.links.stream(self.group, timeout_s, run)

    # -- outcomes, and the end ---------------------------------------------------------------------------------------

    def send_time_limits(self, attempts: list[Attempt]) -> None:
        """Tell the broker the time limits of jobs that start now, on the connection that has brought the jobs.

        If that connection is lost, the next renewal carries the limits.
        """
        if self._stream is not None and self._stream.has_started:
            self._stream.send_time_limits(attempts)
        else:
            self.worker.links.send_time_limits(self.group, self.worker.state.time_limits(attempts))

    def stop(self) -> None:
        """Take no more jobs, and give back those that are on their way."""
        self._was_told_to_stop = True
        self.worker.stop_soon()

    async def close(self, *, is_hurried: bool) -> None:
        """Close the worker, and wait a limited time for the broker's answers to the last outcomes."""
        if self._looking_for_deleted is not None:
            self._looking_for_deleted.cancel()
        await self.worker.close(is_hurried=is_hurried)
