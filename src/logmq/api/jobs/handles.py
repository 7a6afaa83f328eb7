"""What the blocking and the asynchronous classes for jobs have in common: all that happens in the caller's thread."""

import asyncio
import itertools
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache, partial
from typing import Any, NoReturn, overload

import msgspec

from logmq.api import hooks
from logmq.api.arguments.values import Duration, duration_ms, group_name, wait_seconds
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.jobs import observing
from logmq.api.jobs.attempt import CONCLUDED, Attempt
from logmq.api.jobs.bookmarks import (
    PARALLEL_STEPS_ADVICE,
    CancelledAtBookmark,
    SaveHost,
    StoppedAtBookmark,
    is_stop_at_bookmark,
    warn_once,
)
from logmq.api.jobs.reasons import printable, reason_text
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import UNSTORABLE, WorkPlan, keep_ms
from logmq.api.kafka.link import process_name
from logmq.api.record import Record, T_co, UndecodableMessage
from logmq.api.refusals import OversizedBookmark, RefusedRuntimeError, RefusedTypeError
from logmq.api.session.handles import JobOptions, TopicHandle
from logmq.client.errors import ClientClosed, DecodeError, ServerError, TimedOut
from logmq.diagnostics.log_relay import logger
from logmq.errors import JobFinished, LockLost, LogMQError, MessageTooLarge, UnknownJob, WrongJobState
from logmq.limits import (
    JOB_BOOKMARK_SIZE_MAX,
    JOB_DELAY_MAX_MS,
    JOB_LOCK_MAX_MS,
    JOB_LOCK_MIN_MS,
    JOB_PROGRESS_SIZE_MAX,
    JOBS_TAKEN_MAX,
    JSON_DEPTH_MAX,
)
from logmq.records import frames
from logmq.values.arguments import check_count, checked
from logmq.values.json_depth import is_deeper_than
from logmq.wire.failure_causes import summary_of
from logmq.wire.job_records import identity_in
from logmq.wire.jobs import Ack, Outcome, WorkerProfile, check_release, check_worker
from logmq.wire.masking import masked_repr
from logmq.wire.retries import RESUMABLE_HINT
from logmq.wire.trees import member_in

_log = logger("logmq.jobs")
_save_numbers = itertools.count(1)

_PAST = {Outcome.DONE: "done", Outcome.RETRY: "retried", Outcome.REJECT: "rejected", Outcome.RETURN: "released"}
_IN_TRANSACTION = (
    "inside a database transaction that may have written: if that rolls back, as it does when the worker stops, the"
    " next run skips the work. Commit, and then save at once, as in"
    " `position = row.id; session.commit(); job.save_bookmark(position)`."
    " If the transaction only reads, or has none of the job's work, pass unrelated_transaction=True"
)
_DROPPED = "the program dropped the job without acknowledging it; use `with job:`, or call done(), retry() or reject()"


def work_plan(group: str, name: str | None, lock_time: Duration | None, release: str | None = None) -> WorkPlan:
    """Check the arguments that all workers have. Raises: TypeError, ValueError, RequestError."""
    if name is None:
        name = process_name()
    check_worker(checked(name, str, "name"))
    lock_ms = None
    if lock_time is not None:
        lock_ms = duration_ms(lock_time, "lock_time", JOB_LOCK_MIN_MS, JOB_LOCK_MAX_MS)
    if release is None:
        release = os.environ.get("LOGMQ_RELEASE", "")
    check_release(checked(release, str, "release"))
    return WorkPlan(group_name(group), name, lock_ms, profile=WorkerProfile(release))


def loop_plan(options: JobOptions, topic: str) -> tuple[WorkPlan, float | None]:
    """Check the arguments of `Topic.jobs`. Returns the worker's plan, and its timeout. Raises: as `work_plan`."""
    plan = work_plan(options.group, options.name, options.lock_time)
    prefetch = job_count(options.prefetch, "prefetch", 0)
    return plan._replace(prefetch=prefetch, topics=[topic]), wait_seconds(options.timeout)


def job_count(count: int, name: str, least: int) -> int:
    """Return `count` if one request can take so many jobs. Raises: TypeError, ValueError."""
    count = check_count(count, name, least)
    if count > JOBS_TAKEN_MAX:
        raise ValueError(f"{name} must be at most {JOBS_TAKEN_MAX}, not {count}")
    return count


def codec_of(topic: str | TopicHandle[Any]) -> ValueCodec:
    """The codec of a topic's handle, or one for bytes if only its name is given. Raises: TypeError, RequestError."""
    return topic._codec if isinstance(topic, TopicHandle) else ValueCodec(topic, bytes, int)


def codecs_of(topics: Iterable[str | TopicHandle[Any]]) -> dict[str, ValueCodec]:
    """The codecs of some topics, by name. Raises: as `codec_of`."""
    if isinstance(topics, str | TopicHandle):
        raise TypeError(f"topics must be a list, such as [{topics!r}]")
    return {codec.topic: codec for codec in map(codec_of, topics)}


@lru_cache(maxsize=256)
def _encoder_of(kind: Any) -> Callable[[Any], bytes]:
    from logmq.api.codec.events import event_conversions  # noqa: PLC0415 - most workers do not need it

    return event_conversions(kind, _name_of(kind), allows_text=True).encode


def _json_of(value: object, what: str, size_max: int) -> bytes:
    """Encode a value as JSON of at most `size_max` bytes. `what` names the value in errors.

    Raises: TypeError, MessageTooLarge.
    """
    encoded = bytes(value) if isinstance(value, msgspec.Raw) else _encoder_of(Any)(value)
    if len(encoded) > size_max:
        raise ServerError(
            "MESSAGE_TOO_LARGE", str(MessageTooLarge(len(encoded), size_max, what + " can have at most {}"))
        )
    if is_deeper_than(encoded, JSON_DEPTH_MAX):
        raise TypeError(f"{what} is nested too deeply: its JSON can have at most {JSON_DEPTH_MAX} levels")
    if isinstance(value, msgspec.Raw):
        msgspec.json.decode(encoded)
    return encoded


def bookmark_json(value: object) -> bytes:
    """A bookmark as it is stored. Raises: TypeError, MessageTooLarge."""
    from logmq.api.codec.json_losses import is_secret, values_in  # noqa: PLC0415 - most workers do not need it

    parts = list(values_in(value))
    if any(map(is_secret, parts)):  # a model's own serializer may reveal it
        raise TypeError("a bookmark cannot contain a secret, since the tools show it; save the secret's name instead")

    json = _json_of(value, "a bookmark", JOB_BOOKMARK_SIZE_MAX)
    for part in parts:
        if hasattr(part, "model_validate_json"):  # a field that it cannot read back would silently get its default
            model: type = type(part)
            _encoder_of(model)(part)
    return json


@lru_cache(maxsize=256)
def _decoder_of(kind: Any) -> Callable[[bytes], Any]:
    from logmq.api.codec.json_values import json_decoder  # noqa: PLC0415 - most workers do not need it

    return json_decoder(kind, _name_of(kind))


def _name_of(kind: Any) -> str:
    return kind.__name__ if isinstance(kind, type) else str(kind)


class JobHandle(ABC):
    """Makes the jobs that the program sees, and passes their outcomes on."""

    raise_errors: bool
    host: SaveHost | None = None
    """What runs its jobs, if that is `work`. See `worker/runner.py`."""

    @abstractmethod
    def submit(self, attempt: Attempt) -> None:
        """Let the worker send a job's outcome in the background. Raises: ClientClosed."""

    @abstractmethod
    def acknowledge(self, attempt: Attempt) -> None:
        """Begin to send an outcome whose confirmation the caller waits for next. Raises: ClientClosed."""

    @abstractmethod
    def is_stopping(self, attempt: Attempt) -> bool:
        """Whether a job's worker takes no more jobs."""

    def is_cancelled(self, attempt: Attempt) -> bool:
        """Whether the worker has heard that a job was cancelled."""
        return attempt.is_cancelled

    def set_progress(self, attempt: Attempt, progress: bytes) -> None:
        """Let the worker report a job's progress in the background."""
        attempt.progress = progress

    def save(self, attempt: Attempt, ack: Ack) -> None:
        """Store a bookmark, and block until it is durable. Raises: as `BookmarkSender.save`."""
        raise NotImplementedError  # not every kind of worker has bookmarks

    async def save_async(self, attempt: Attempt, ack: Ack) -> None:
        """Store a bookmark for an asynchronous job. This may block if the job has its event loop to itself."""
        self.save(attempt, ack)

    def job[J: HeldJob[Any]](self, kind: type[J], attempt: Attempt, codec: ValueCodec) -> J | None:
        """Build the job object that the program gets for an attempt, with its value decoded by the topic's codec.

        If the value does not have the topic's type, the job is rejected, and this returns None.
        """
        for record in (attempt.record, *attempt.others):
            if attempt.is_plain:
                record.next_offset = record.offset + frames.HEADER_SIZE + len(record.value or b"")
            if not codec.is_raw and isinstance(typed := codec.typed(record), UndecodableMessage):
                try:
                    _ = typed.value
                except DecodeError as error:
                    log_rejection(attempt, str(error))
                    self.submit(attempt.decide(Outcome.REJECT, None, reason_text(f"DecodeError: {error}")))
                return None
        fields: tuple[Any, ...] = (
            *msgspec.structs.astuple(attempt.record),
            attempt.number,
            attempt.attempts_max + attempt.forgiven,
            attempt,
            self,
        )
        return kind(*fields)

    def is_ctrl_c(self) -> bool:
        """Whether Ctrl-C is the reason why tasks are cancelled."""
        return False


class WorkerHandle(JobHandle):
    """The program's side of a worker. Its jobs refer to it, and so keep the client open."""

    def __init__(
        self, worker: JobWorker, call_soon: Callable[[Callable[[], object]], object], *, raise_errors: bool
    ) -> None:
        """Wrap a worker for use by the program.

        `call_soon` reaches the worker's event loop from any thread, and raises ClientClosed if it cannot.
        """
        self.worker = worker
        self.group = worker.plan.group
        self.call_soon = call_soon
        self.raise_errors = checked(raise_errors, bool, "raise_errors")

    def __del__(self) -> None:
        """Close the worker once neither the program nor any job refers to it."""
        with suppress(ClientClosed, AttributeError):  # the constructor may have failed
            self.call_soon(self.worker.close_soon)

    def is_ctrl_c(self) -> bool:
        """Whether Ctrl-C has interrupted the worker's event loop."""
        return self.worker.is_ctrl_c()

    def is_stopping(self, attempt: Attempt) -> bool:
        """Whether the worker has been stopped, and so takes no more jobs."""
        return self.worker.state.is_stopped

    def save(self, attempt: Attempt, ack: Ack) -> None:
        """Store a bookmark by way of the worker's event loop, and block until it is durable.

        This is for a thread to which an asynchronous job has passed a call. Raises: ClientClosed.
        """
        if self.worker.loop.is_closed():
            raise ClientClosed
        asyncio.run_coroutine_threadsafe(self.worker.bookmarks.save(ack), self.worker.loop).result()

    async def save_async(self, attempt: Attempt, ack: Ack) -> None:
        """Store a bookmark, and wait until it is durable. The job may be on another event loop than its worker."""
        loop = self.worker.loop
        if loop.is_closed():
            raise ClientClosed
        saving = self.worker.bookmarks.save(ack)
        if asyncio.get_running_loop() is loop:
            await saving
        else:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(saving, loop))

    def next_in_buffer[J: HeldJob[Any]](self, kind: type[J], codec: ValueCodec) -> J | None:
        """The next job that the worker has already taken, if there is one."""
        while (attempt := self.worker.state.next_in_buffer()) is not None:
            try:
                job = self.job(kind, attempt, codec)
            except BaseException:  # such as Ctrl-C, before the program has seen the job
                self.submit(attempt.decide(Outcome.RETURN))
                raise
            if job is not None:
                return job
        return None

    def jobs[J: HeldJob[Any]](self, kind: type[J], attempts: list[Attempt], codecs: dict[str, ValueCodec]) -> list[J]:
        """Build the job objects for these attempts. Those whose values do not decode are rejected and left out."""
        return [job for attempt in attempts if (job := self.job(kind, attempt, codecs[attempt.topic])) is not None]


class HeldJob(Record[T_co], eq=False, gc=True):
    """The attributes of a job, and the decision about its outcome."""

    attempt: int = 1
    """The number of this attempt; the first is 1."""
    max_attempts: int = 1
    """If the attempt with this number fails, the job fails for good. It grows as a resumable job advances."""
    _attempt: Any = None
    _handle: Any = None

    @property
    def id(self) -> str:
        """The job's id within its topic, such as `0-17` for offset 17 of partition 0."""
        return f"{self.partition}-{self.offset}"

    @property
    def uuid(self) -> str | None:
        """The uuid of a task's job. It is `None` for other jobs, such as plain messages."""
        record = self._attempt.record
        return identity_in(record.value, record.raw_headers).uuid

    @property
    def tree(self) -> str | None:
        """The uuid of the root of the job's tree; `None` for a job in no tree.

        A thread that a task starts has no current job. Its jobs join the tree with `task.using(tree=root_uuid)`.
        """
        member = member_in(self._attempt.record.raw_headers)
        return None if member is None else member.root

    @property
    def is_cancelled(self) -> bool:
        """Whether the job was cancelled while it runs, which shows here within a second. It should then return."""
        attempt = self._attempt
        is_cancelled = isinstance(attempt.stop_at_bookmark, CancelledAtBookmark) or self._handle.is_cancelled(attempt)
        attempt.is_cut_short |= is_cancelled
        return is_cancelled

    @property
    def is_stopping(self) -> bool:
        """Whether the job's worker is stopping. Under `work`, `save_bookmark` then ends the run."""
        return bool(self._handle.is_stopping(self._attempt))

    def set_result(self, value: object) -> None:
        """Give the job a result, which `Queue.job` and `Queue.wait` return once the job is done.

        The value is encoded as JSON now, and is stored in the same commit as the job's outcome if that is "done".
        Raises `TypeError` if JSON cannot hold it, `MessageTooLarge` above 1 MiB, and `JobFinished` if the job already
        has an outcome.
        """
        result = _json_of(value, "a result", self._attempt.result_size_max)
        if self._attempt.ack is not None:
            raise _already_decided(self._attempt)
        self._attempt.result = result

    def set_progress(self, value: object) -> None:
        """Say how far this attempt has come, as a number, a dict or any other JSON of up to 4 KiB.

        This does not wait, so it can be called often. `Queue.job` shows the latest value within half a second.
        Raises `TypeError` and `MessageTooLarge`.
        """
        self._handle.set_progress(self._attempt, _json_of(value, "progress", JOB_PROGRESS_SIZE_MAX))

    @overload
    def bookmark[B](self, type: type[B]) -> B | None: ...

    @overload
    def bookmark[B](self, type: type[B], default: B) -> B: ...

    @overload
    def bookmark(self, type: Any, default: Any = None) -> Any: ...

    def bookmark(self, type: Any, default: Any = None) -> Any:
        """Return what `save_bookmark` has stored last, in this run or an earlier one, or else `default`.

        `type` is that of the value, such as `int`, `list[str]`, a dataclass or a pydantic model. This makes no request.
        Raises `TypeError` if the stored value does not fit the type, as when a deployment has changed it.
        """
        decode = _decoder_of(type)
        if (saved := self._attempt.bookmark) is None:
            return default
        try:
            return decode(saved)
        except ValueError as error:
            raise TypeError(
                f"the bookmark of {self._attempt} is not a valid {_name_of(type)}: {error};"
                " deploy code that can read it, or retry the job with a fresh start (--fresh)"
            ) from None

    def _has_uncommitted_work(self, unrelated_transaction: bool) -> bool:
        """Whether a rollback could undo work that a bookmark would skip. This may wait for the job's database."""
        host = self._guarding_host(unrelated_transaction)
        return host is not None and host.has_uncommitted_work()

    def _guarding_host(self, unrelated_transaction: bool) -> SaveHost | None:
        """The host that a save has to ask for uncommitted work, if any. Raises: TypeError."""
        return None if checked(unrelated_transaction, bool, "unrelated_transaction") else self._handle.host

    @contextmanager
    def _saving(self, value: object, may_stop: bool, has_uncommitted_work: bool) -> Iterator[Ack]:
        """Check and encode a bookmark, and yield its acknowledgement, which the block has to send to the broker.

        Afterwards this notes the result, and with `may_stop` ends the run if the job was cancelled or its worker is
        stopping.
        """
        checked(may_stop, bool, "may_stop")
        attempt: Attempt = self._attempt
        host: SaveHost | None = self._handle.host
        ack = self._checked_save(value)
        if has_uncommitted_work:
            raise RefusedRuntimeError(f"cannot save the bookmark of {attempt} {_IN_TRANSACTION}")

        is_cancelled = False
        try:
            yield ack
        except WrongJobState:
            attempt.bookmark = ack.json  # with `may_stop=False`, this run may still read it
            is_cancelled = True
        except LockLost:
            if host is not None:  # the job goes on in another run, so the end of this one is not its failure
                attempt.give_up(Outcome.RETURN, None, "", "it had lost its lock")
            raise
        else:
            if attempt.note_saved(ack) and attempt.is_resumable and host is not None:
                self.max_attempts = attempt.attempts_max + attempt.forgiven
                host.restart_time_limit(attempt)

        if may_stop and host is not None:  # if the program takes the jobs itself, nothing would catch a stop
            self._stop_if_due(is_cancelled)

    def _checked_save(self, value: object) -> Ack:
        """Check that the job may save this bookmark now, and return the acknowledgement that saves it."""
        attempt: Attempt = self._attempt
        try:
            json = bookmark_json(value)
        except TypeError as error:
            raise RefusedTypeError(str(error)) from error.__cause__
        except ServerError as error:
            raise OversizedBookmark(error.code, error.reason) from None

        if attempt.given_up_because:
            raise ServerError("LOCK_LOST", f"cannot save the bookmark of {attempt}, since {attempt.given_up_because}")
        if attempt.ack is not None:
            warn_once(attempt, f"has a step that goes on after the end of its run; {PARALLEL_STEPS_ADVICE}")
            raise _already_decided(attempt)

        ack = attempt.ack_for_save(json, next(_save_numbers))
        if ack.is_resumable and json != attempt.bookmark and isinstance(self._handle, WorkerHandle):
            return msgspec.structs.replace(ack, keep_ms=keep_ms(self._handle.worker.plan.time_limit_of(attempt)))
        return ack

    def _stop_if_due(self, is_cancelled: bool) -> None:
        """End the run at a bookmark if the job was cancelled or its worker is stopping. Raises: StoppedAtBookmark."""
        attempt: Attempt = self._attempt
        stop: StoppedAtBookmark
        if is_cancelled:
            stop = CancelledAtBookmark(f"{attempt} was cancelled")
        elif self.is_stopping:
            stop = StoppedAtBookmark(f"the worker is stopping, so {attempt} goes on in its next run")
        else:
            return
        attempt.note_stop(stop)
        raise stop

    def _snooze(self, delay: Duration, wait: bool, *, key_pause_ms: int = 0) -> bool:
        """Give the job back to run again after `delay`, and return `wait`. The outcome is sent in the background.

        For `key_pause_ms`, no job starts that has the same key in its limit.
        """
        duration_ms(delay, "delay", 0, JOB_DELAY_MAX_MS)
        if self.is_stopping:
            self._attempt.interrupted()
        return self._decide(Outcome.RETURN, wait, delay, key_pause_ms=key_pause_ms)

    def __repr__(self) -> str:
        facts = f"topic={self.topic!r}, id={self.id!r}, attempt={self.attempt}, key={self.key!r}"
        return f"{type(self).__name__}({facts}, value={masked_repr(self.value)})"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a job cannot be pickled, since it belongs to its worker; pass job.value instead")

    def __del__(self) -> None:
        """Give back a job that the program has dropped without an outcome, so that it is retried, and log a warning."""
        attempt = self._attempt
        handle = self._handle
        if attempt is not None and attempt.ack is None and handle.worker.plan.topics:
            with suppress(ClientClosed):
                handle.submit(attempt.decide(Outcome.RETRY, None, _DROPPED))
                _log.warning("%s: %s", attempt, _DROPPED)

    def _decide(
        self, outcome: Outcome, wait: bool, delay: Duration | None = None, reason: object = "", *, key_pause_ms: int = 0
    ) -> bool:
        """Give the job its outcome, and begin to send that to the broker.

        Returns `wait`, which says whether the caller waits for the confirmation next. Raises: TypeError, ValueError;
        JobFinished, if the job already has another outcome, or the broker has accepted this one.
        """
        delay_ms = None if delay is None else duration_ms(delay, "delay", 0, JOB_DELAY_MAX_MS)
        attempt = self._attempt
        text = "" if reason == "" else reason_text(reason)
        checked(wait, bool, "wait")

        ack = attempt.ack_for(outcome, delay_ms, text)
        if key_pause_ms:
            ack = msgspec.structs.replace(ack, key_pause_ms=key_pause_ms)
        if not attempt.claim_outcome(ack):
            # The same outcome may be repeated, as after a timeout, until the broker has accepted it.
            is_accepted = attempt.state is CONCLUDED and attempt.error is None
            if attempt.ack.outcome is not ack.outcome or is_accepted:
                raise _already_decided(attempt)

        attempt.set_awaited(wait)
        if wait:
            self._handle.acknowledge(attempt)
        else:
            self._handle.submit(attempt)
        return wait

    def _begin_block(self) -> None:
        """Tell the observer of messages, if there is one, that a `with` block for this job begins."""
        if (observer := hooks.for_messages) is not None:
            observer.block_begins(self)

    def _end_block(self, error: BaseException | None) -> bool:
        """Decide the outcome of a `with` block that has none yet. Returns whether to wait for the confirmation."""
        if (observer := hooks.for_messages) is None:
            return self._decide_block(error)
        with observer.block_ending(self, error):
            return self._decide_block(error)

    def _decide_block(self, error: BaseException | None) -> bool:
        """Log the error of a `with` block if it is suppressed, and give the job an outcome unless it has one.

        Returns whether the caller has to wait for the confirmation.
        """
        attempt = self._attempt
        if error is None:
            error = attempt.stop_at_bookmark
        if isinstance(error, Exception) and not self._handle.raise_errors:
            log_failure(attempt, printable(error))
        if attempt.ack is not None or (error is not None and is_stop_at_bookmark(error)):
            return False
        try:
            return self._decide_by_error(error)
        except JobFinished:  # another thread has just decided
            return False

    def _decide_by_error(self, error: BaseException | None) -> bool:
        """Give the job the outcome for how its `with` block has ended: done, retried, or released after Ctrl-C.

        Returns whether the caller has to wait for the confirmation.
        """
        if error is None:
            return self._decide(Outcome.DONE, wait=True)
        with suppress(ClientClosed):
            if isinstance(error, Exception):
                return self._decide(Outcome.RETRY, wait=True, reason=error)
            is_ctrl_c = isinstance(error, KeyboardInterrupt) or self._handle.is_ctrl_c()
            self._attempt.interrupted()
            outcome = Outcome.RETURN if is_ctrl_c else Outcome.RETRY
            self._decide(outcome, wait=False, delay=0, reason=error)
        return False

    def _not_confirmed(self, error: LogMQError) -> None:
        """Deal with the failure to confirm the outcome of a `with` block. Raises: `error`, if the loop has to end."""
        concerns_only_this_job = isinstance(error, (LockLost, JobFinished, UnknownJob, TimedOut, *UNSTORABLE))
        if self._handle.raise_errors or not concerns_only_this_job:
            raise error
        _log.warning("%s", error)

    def _suppresses(self, error: BaseException | None) -> bool:
        """Whether the program continues after a `with` block that has raised `error`."""
        return isinstance(error, Exception) and not self._handle.raise_errors


def _already_decided(attempt: Attempt) -> ServerError:
    """The JobFinished error for an attempt that already has an outcome, with that outcome in its message."""
    assert attempt.ack is not None
    why = attempt.given_up_because and f", since {attempt.given_up_because}"
    return ServerError("JOB_FINISHED", f"this attempt at {attempt} has already been {_PAST[attempt.ack.outcome]}{why}")


def log_rejection(attempt: Attempt, reason: str) -> None:
    """Log that the worker fails a job without a retry, or for a batch that the batch has failed."""
    if attempt.others:
        _log_failed_batch(attempt, reason, None)
    else:
        _log.error("rejected %s: %s", attempt, reason)


def _log_failed_batch(attempt: Attempt, reason: str, error: BaseException | None) -> bool:
    """Log that a batch has failed. Returns False instead if a similar failure has lately been reported.

    The entry is only a warning, since the job that has caused the failure is reported once it runs alone.
    """
    if not (count := attempt.batch_reports.admit((attempt.group, attempt.topic, type(error).__qualname__))):
        return False
    if error is not None:
        observing.failed(error, **{"logmq.batch_size": str(len(attempt.records))})
    others = f" ({count - 1} more have failed like this since the last report)" if count > 1 else ""
    message = "%s failed, so it is split to find the cause%s: %s"
    _log.warning(message, attempt, others, reason, exc_info=error, extra=attempt.log_fields())
    return True


def log_failure(attempt: Attempt, error: BaseException) -> bool:
    """Log the exception with which an attempt has failed, and report it to Sentry.

    Returns False instead for a batch, if another has lately been reported with the same class of exception.
    """
    if attempt.others:
        return _log_failed_batch(attempt, summary_of(reason_text(error)), error)
    observing.failed(error)
    log = partial(_log.error, exc_info=error, extra=attempt.log_fields())
    if attempt.never_fails and not attempt.is_hopeless:
        log("%s failed in attempt %d", attempt, attempt.number)
    else:
        last_number = attempt.number if attempt.is_hopeless else attempt.attempts_max + attempt.forgiven
        log("%s failed in attempt %d of %d", attempt, attempt.number, last_number)
    if attempt.should_be_resumable:
        _log.warning("%s has no attempts left. %s", attempt, RESUMABLE_HINT)
    return True
