"""The result backend: Celery's results and chords on the shared `ResultStore`, and waiting for them."""

import math
import time
from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import chain
from typing import Any

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, TimeoutError
from celery.result import GroupResult, allow_join_result
from kombu.exceptions import EncodeError, OperationalError
from kombu.utils.encoding import ensure_bytes
from kombu.utils.functional import maybe_list

import logmq
import logmq.celery.transport  # with the hooks for workers; a child that is forked later can then send at once
from logmq.api.reading.key_watches import KeyState
from logmq.celery.chords import Chord, Completion
from logmq.celery.errors import (
    RETRY_PAUSE_S,
    ConnectionFailed,
    failing_at_once,
    is_hurried,
    kombu_error,
    setting,
    translating_errors,
)
from logmq.celery.oversized import needs_shortening, store_to_fit
from logmq.celery.publishing import deduplicating
from logmq.celery.read_ahead import read_ahead_for
from logmq.celery.redis_options import warn_of_backend_without_conventions, with_key_prefix
from logmq.celery.revocations import end_revocation
from logmq.diagnostics.log_relay import logger
from logmq.results.namespace import Namespace, Url
from logmq.results.store import ResultStore, wait_deadline

_log = logger(__name__)

_CHORD_PARTITION_COUNT = 4
_CHORD_LIFETIME_S = 7 * 86_400
"""How long a chord may take at least. `result_expires` and `result_chord_expires` can only extend that."""

type Meta = dict[str, Any]


class _TopicMissing(Exception):
    """Nobody has stored a result yet, or the broker has lost the topic."""


class Backend(KeyValueStoreBackend):
    """Celery's result backend for `logmq://` and `logmqs://` URLs."""

    supports_autoexpire = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **kwargs: Any) -> None:
        super().__init__(app=app, url=url, **kwargs)
        self._url = Url.parse(url or "logmq://")
        self._options = app.conf.result_backend_transport_options or {}
        self._url_in_use = with_key_prefix(self._url, self._options)
        if (broker_url := self._broker_url()) is not None:
            with suppress(ValueError):  # the transport reports that
                self._compare_with_broker(Url.parse(broker_url))
        self._read_ahead = read_ahead_for(self._url_in_use)

    def _compare_with_broker(self, broker: Url) -> None:
        """Take over the size limit of the broker's URL, and warn if only that URL follows Redis."""
        warn_of_backend_without_conventions(self._url, broker)
        if self._url.message_size_max is None:
            self._url_in_use = self._url_in_use._replace(message_size_max=broker.message_size_max)

    def _broker_url(self) -> str | None:
        """The application's broker URL, if its broker is LogMQ too."""
        url = str(maybe_list(self.app.conf.broker_write_url or "")[0]).partition(";")[0]
        return url if url.startswith(("logmq://", "logmqs://")) else None

    @property
    def _namespace(self) -> Namespace:
        return Namespace.of(self._url_in_use, self._options)

    @property
    def _results(self) -> ResultStore:
        return self._namespace.shared(ResultStore)

    @property
    def _lifetime_s(self) -> float:
        return float(self.expires or math.inf)

    @property
    def _chord_lifetime_s(self) -> float:
        """The longer of `result_expires` and `result_chord_expires`. For both, 0 means for ever."""
        expires = self.app.conf.get("result_chord_expires")  # older releases of Celery have no attribute for it
        if expires is None:
            return self._lifetime_s
        return max(self._lifetime_s, float(self.prepare_expires(expires, float) or math.inf))

    def as_uri(self, include_password: bool = False) -> str:
        """The URL, as the worker's banner shows it."""
        return str(self._url) if include_password else self._url.masked()

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """Whether `result_backend_always_retry` applies."""
        return isinstance(exc, ConnectionFailed)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    # -- storing -----------------------------------------------------------------------------------------------------

    def store_result(
        self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None, **options: Any
    ) -> Any:
        """Store the state of a task. An exception that is too large for the topic is shortened."""
        store_as_it_is = super().store_result

        def store(context: Any, value: Any, text: str | None) -> Any:
            return store_as_it_is(task_id, value, state, text, context, **options)

        try:
            return store_to_fit(partial(store, request), state, result, traceback)
        except OperationalError as error:
            if not needs_shortening(state, error):
                raise
        # With `result_extended`, the request has added the task's arguments.
        return store_to_fit(partial(store, None), state, result, traceback)

    def encode(self, data: Any) -> Any:
        """Serialize a result. A LogMQ job in it becomes its uuid if the serializer refuses it."""
        try:
            return super().encode(data)
        except EncodeError:
            from logmq.api.task_queue.returned_jobs import encode_returned  # noqa: PLC0415 - it loads LogMQ's tasks
        return encode_returned(super().encode, data, EncodeError)

    def get(self, key: bytes) -> bytes | None:
        """The value of a key, unless it has expired."""
        record = self._look_up(key)
        return None if record is None else record.value

    def mget(self, keys: Iterable[bytes | str]) -> list[bytes | None]:
        """The values of some keys, in their order."""
        encoded = [ensure_bytes(key) for key in keys]
        records = translating_errors(self._results.get_many)(encoded)
        return [None if (record := records[key]) is None else record.value for key in encoded]

    @translating_errors
    def set(self, key: bytes, value: bytes | str | None) -> None:
        """Store a value durably, for `result_expires`."""
        self._results.set(key, value if value is None else ensure_bytes(value), self._lifetime_s)

    def delete(self, key: bytes) -> None:
        """Remove a key."""
        self._read_ahead.discard(key)
        self.set(key, None)

    def _forget(self, task_id: str) -> None:
        """If LogMQ is the broker too, the id of a revoked task can then be used again."""
        super()._forget(task_id)
        if self._broker_url() is not None:
            translating_errors(end_revocation)(self.app.connection_for_write().transport.namespace, task_id)

    @translating_errors
    def _look_up(self, key: bytes) -> logmq.Record[bytes] | None:
        return self._results.get(key)

    # -- waiting -----------------------------------------------------------------------------------------------------

    def hold_result(self, result: Any) -> None:
        """Note the `AsyncResult` of a task that has just been sent, so that a wait for an earlier task can fetch it."""
        if isinstance(result.id, str) and not result.ignored:
            self._read_ahead.hold(result, self.get_key_for_task(result.id))

    def add_pending_result(self, result: Any, weak: bool = False) -> Any:
        """Note a member of a group, which Celery adds weakly. A group does not keep the objects from `send_task`."""
        if weak:
            self.hold_result(result)
        return result

    def wait_for_pending(
        self, result: Any, callback: Callable[..., None] | None = None, propagate: bool = True, **options: Any
    ) -> Any:
        """Wait for one task, on behalf of `AsyncResult.get`."""
        # Celery's own backends call these two private methods. Without them, only a warning and a cache are lost.
        getattr(self, "_ensure_not_eager", lambda: None)()
        remember = getattr(result, "_maybe_set_cache", lambda meta: None)
        if options.get("on_message") is None and (meta := self._fetched_success(result)) is not None:
            self._cache[result.id] = meta
        else:
            ((_, meta),) = self.get_many([result.id], awaited=result, **options)
        if meta["status"] in states.PROPAGATE_STATES and (on_interval := options.get("on_interval")) is not None:
            on_interval()  # raises the error of a parent that caused this one, as a later `get` would
        remember(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def _fetched_success(self, result: Any) -> Meta | None:
        """The success that an earlier wait has fetched for an `AsyncResult`. Any other state may have been replaced."""
        if (record := self._read_ahead.take(result)) is None:
            return None
        meta: Meta = self.decode_result(record.value)
        return meta if meta["status"] == states.SUCCESS else None

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        on_message: Callable[[Meta], None] | None = None,
        on_interval: Callable[[], None] | None = None,
        *,
        awaited: object = None,
        **_: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yield the results of tasks as they finish. `on_message` also gets their states until then.

        `awaited` is the `AsyncResult`, if the wait is for a single one.
        """
        deadline_s = math.inf if timeout is None else time.monotonic() + timeout
        pending = {self.get_key_for_task(id): id for id in task_ids}
        early = self._early_records(pending, timeout, awaited) if on_message is None else []
        with closing(self._records(pending, deadline_s, interval or 0.5, on_interval)) as records:
            for record in chain(early, records):
                key, meta = record.raw_key or b"", self.decode_result(record.value)
                if on_message is not None:
                    on_message(meta)
                if meta["status"] in states.READY_STATES:
                    self._cache[pending[key]] = meta
                    yield pending.pop(key), meta

    @translating_errors
    def _early_records(
        self, pending: Collection[bytes], timeout_s: float | None, awaited: object
    ) -> list[logmq.Record[bytes]]:
        """The record of a single, quick task, which needs no watch. It may have skipped earlier states."""
        if len(pending) != 1:
            return []
        record = self._read_ahead.get_soon(self._results, awaited, next(iter(pending)), timeout_s)
        return [] if record is None else [record]

    def _records(
        self, pending: Collection[bytes], deadline_s: float, interval_s: float, on_interval: Callable[[], None] | None
    ) -> Generator[logmq.Record[bytes]]:
        """The stored records of the `pending` keys and their new ones, until the caller has removed all keys."""
        while pending:
            try:
                yield from self._watch(pending, deadline_s, interval_s, on_interval)
            except _TopicMissing:
                _by_deadline(deadline_s, translating_errors(self._results.describe))

    def _watch(
        self, pending: Collection[bytes], deadline_s: float, interval_s: float, on_interval: Callable[[], None] | None
    ) -> Iterator[logmq.Record[bytes]]:
        """Yield the stored records of the `pending` keys and their new ones, until the caller has removed all keys.

        Raises: TimeoutError at the deadline; _TopicMissing, if the topic of the results does not exist.
        """
        unanswered = set(pending)
        look_up_at_s = min(deadline_s, time.monotonic() + RETRY_PAUSE_S)
        interval_end_s = time.monotonic() + interval_s
        with self._results.watch(pending) as next_states:
            while pending:
                arrived = _arrivals(next_states, min(deadline_s, interval_end_s) - time.monotonic())
                for key, record in arrived:
                    unanswered.discard(key)
                    if record is not None and key in pending:
                        yield record
                if arrived:
                    continue

                # A wait outlasts any outage. A lookup reports one, and it finds a result even with a timeout of 0.
                if unanswered and time.monotonic() >= look_up_at_s:
                    while unanswered:
                        record = _by_deadline(deadline_s, partial(self._look_up, unanswered.pop()))
                        if record is not None:
                            yield record
                    continue

                began_s = time.monotonic()
                if on_interval is not None:
                    _by_deadline(deadline_s, on_interval)
                if began_s >= deadline_s:
                    raise TimeoutError("The operation timed out.")
                # Celery's callback looks up all parents, of which a chord may have thousands.
                interval_end_s = time.monotonic() + max(interval_s, 10 * (time.monotonic() - began_s))

    # -- chords ------------------------------------------------------------------------------------------------------

    def apply_chord(self, header_result_args: tuple[str, Any], body: Any, **_: Any) -> None:
        """Save the header if it has nested groups, since the list of its parts would not show their structure."""
        group_id, results = header_result_args
        is_lazy = type(results) not in (list, tuple)  # a generator, which must not be consumed yet
        if not is_lazy and any(isinstance(one, GroupResult) for one in results):
            self.app.GroupResult(group_id, results).save(backend=self)
            self._keep_for_nested_chord(group_id, self.get_key_for_group(group_id))

    @translating_errors
    def _keep_for_nested_chord(self, group_id: str, key: bytes) -> None:
        """If a chord has a saved header, keep a value for `result_chord_expires`.

        The last part of such a chord reads the header, and the result of each part.
        """
        if self._chord_lifetime_s == self._lifetime_s or self._results.get(self.get_key_for_group(group_id)) is None:
            return
        if (record := self._results.get(key)) is not None:
            self._results.set(key, record.value, self._chord_lifetime_s)

    @translating_errors
    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Store how many parts a chord has."""
        self._chord(group_id).set_size(chord_size)

    @translating_errors
    def add_to_chord(self, chord_id: str, result: Any) -> None:
        """Make a chord wait for one more part."""
        self._chord(chord_id).add_part()

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        """Note that a part has finished, and send the chord's callback if it was the last one."""
        if not (request.id and request.group):
            return
        self._keep_for_nested_chord(request.group, self.get_key_for_task(request.id))
        chord = translating_errors(self._chord)(request.group)

        def finish_part(value: Any, _: str | None) -> Completion | None:
            entry = ensure_bytes(self.encode([request.id, state, self.encode_result(value, state)]))
            finish = partial(chord.finish_part, request.id, request.group_index, entry)
            namespace = self._namespace
            return translating_errors(namespace.size_limits.retrying)(namespace.topic("chord-parts").name, finish)

        completion = store_to_fit(finish_part, state, result)
        if completion is None:
            return
        callback = maybe_signature(request.chord, app=self.app)
        with deduplicating(b"%s %d" % (self.get_key_for_chord(request.group), completion.offset)):
            try:
                callback.delay(self._chord_results(request.group, completion.results))
            except Exception as error:
                _log.exception("Chord %r raised: %r", request.group, error)
                self.chord_error_from_stack(callback, error if isinstance(error, ChordError) else _chord_error(error))
        translating_errors(chord.close)()

    def resume_chord(self, request: Any) -> None:
        """Count a part that has stored its success, in case its process died before it could do that itself.

        Celery takes a stored success to mean that nothing is left to do.
        """
        meta = self.get_task_meta(request.id, cache=False)
        if meta["status"] == states.SUCCESS:
            self.on_chord_part_return(request, states.SUCCESS, meta["result"])

    def _chord(self, group_id: str) -> Chord:
        lifetime_s = max(self._chord_lifetime_s, _CHORD_LIFETIME_S)
        state = self._results.topic("chords", lifetime_s)
        parts = self._results.topic("chord-parts", lifetime_s, log_partition_count=_CHORD_PARTITION_COUNT)
        return Chord(self.get_key_for_chord(group_id), self._namespace.log, state, parts)

    def _chord_results(self, group_id: str, entries: list[bytes]) -> list[Any]:
        if (header := GroupResult.restore(group_id, backend=self, app=self.app)) is not None:
            with allow_join_result():
                return list(header.join_native(timeout=self.app.conf.result_chord_join_timeout, propagate=True))
        values = []
        for task_id, state, value in map(self.decode, entries):
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(value)
                raise ChordError(f"Dependency {task_id} raised {cause!r}") from cause
            values.append(value)
        return values


def _by_deadline[T](deadline_s: float, call: Callable[[], T]) -> T:
    """Make a call, but wait for a broker that is down or silent only until the deadline. Raises: TimeoutError."""
    while deadline_s < math.inf:
        try:
            with failing_at_once(), setting(wait_deadline, deadline_s if is_hurried() else math.inf):
                return call()
        except ConnectionFailed as error:
            if not isinstance(error.__cause__, logmq.TimedOut):
                raise
            if (left_s := deadline_s - time.monotonic()) <= 0:
                raise TimeoutError(f"The operation timed out: {error}") from error
        time.sleep(min(left_s, RETRY_PAUSE_S / 4))
    return call()


def _arrivals(next_states: Callable[[float], list[KeyState]], wait_s: float) -> list[KeyState]:
    try:
        return next_states(max(0.0, wait_s))
    except logmq.UnknownTopic:
        raise _TopicMissing from None
    except logmq.LogMQError as error:
        raise kombu_error(error) from error


def _chord_error(cause: Exception) -> ChordError:
    return ChordError(f"Join error: {cause!r}")
