"""Results by key in a compacted topic, whose index makes a lookup independent of their number.

A value is whatever its backend has encoded. Its header `expires` has the time after which it no longer counts, in
milliseconds since 1970; retention removes it later.
"""

import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial

import logmq
from logmq.api.kafka.retry import in_time
from logmq.api.reading.key_watches import KeyState, KeyWait
from logmq.config.quantities import parse_duration
from logmq.results.namespace import Namespace

RESULTS = "results"
DEFERRED = "deferred"
"""The kind of topic whose records have very different lifetimes."""
_EXPIRES = "expires"
_SILENCE_S = 1.0
"""After this long without news of any key, a lookup finds out whether the broker is down."""
wait_deadline = ContextVar("logmq.results.wait_deadline", default=math.inf)
"""When the wait ends on whose behalf keys are looked up, by `time.monotonic`."""


def expiry_headers(time_s: float) -> list[tuple[str, bytes | None]]:
    """The headers of a value that expires at this time, which may be infinite."""
    return [] if time_s == math.inf else [(_EXPIRES, b"%d" % round(time_s * 1000))]


class ResultStore:
    """The tables of a namespace. Get it from `Namespace.shared`. Thread-safe. All methods raise LogMQError."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._retentions_s: dict[str, float] = {}
        """For each kind of topic, the seconds for which it is known to keep its records."""
        self._extending = threading.RLock()

    def set(self, key: bytes, value: bytes | None, lifetime_s: float, kind: str = RESULTS) -> None:
        """Store a value durably, or remove the key with None. The lifetime may be infinite."""
        topic = self.topic(kind, lifetime_s)
        send = partial(topic.send, value, key=key, headers=expiry_headers(time.time() + lifetime_s))
        self._namespace.size_limits.retrying(topic.name, send)

    def get(self, key: bytes, kind: str = RESULTS) -> logmq.Record[bytes] | None:
        """The newest record of a key, unless it has expired."""
        topic = self._namespace.topic(kind)
        left_s = wait_deadline.get() - time.monotonic()
        try:
            if left_s == math.inf:
                return _unless_expired(topic.get(key))
            runner = topic._runner()
            lookup = runner.session.admin.get(topic.name, key)
            return _unless_expired(runner.call(in_time("look up a result", left_s, lookup)))
        except logmq.UnknownTopic:
            return None

    def get_many(self, keys: Iterable[bytes]) -> dict[bytes, logmq.Record[bytes] | None]:
        """The newest record of each key, or None where there is no result.

        One request opens a thousand watches, and each watch first reports its key's record.
        """
        unanswered = set(keys)
        records: dict[bytes, logmq.Record[bytes] | None] = dict.fromkeys(unanswered)
        with suppress(logmq.UnknownTopic), self.watch(records) as next_states:
            while unanswered:
                states = next_states(_SILENCE_S)
                if not states:  # a watch would outlast any outage
                    key = next(iter(unanswered))
                    states = [KeyState(key, self.get(key))]
                records.update(states)
                unanswered.difference_update(key for key, _ in states)
        return records

    def get_soon(self, key: bytes, timeout_s: float | None, next_keys: list[bytes]) -> dict[bytes, logmq.Record[bytes]]:
        """The record of a key that has a result or gets one within a moment, and those of some of the `next_keys`.

        If `key` is missing from the answer, `watch` is needed.
        """
        topic = self._namespace.topic(RESULTS)
        records = topic._runner().session.direct_watch.wait_for_value(topic.name, key, timeout_s, next_keys)
        return {record.raw_key or b"": record for record in records if not has_expired(record)}

    @contextmanager
    def watch(self, keys: Iterable[bytes]) -> Iterator[Callable[[float], list[KeyState]]]:
        """Wait for results in the broker. The block gets a function that works like `KeyWait.next`."""
        topic = self._namespace.topic(RESULTS)
        runner = topic._runner()
        wait = KeyWait(runner.session.key_watches, topic.name, keys)

        def next_states(timeout_s: float) -> list[KeyState]:
            return [KeyState(key, _unless_expired(record)) for key, record in runner.call(wait.next(timeout_s))]

        try:
            yield next_states
        finally:
            with suppress(logmq.ClientClosed):
                runner.call_soon(wait.close)  # without waiting, as the garbage collector may end an abandoned wait

    def topic(self, kind: str, lifetime_s: float, *, log_partition_count: int = 0) -> logmq.Topic[bytes]:
        """A topic that exists and keeps its records for that long. Its retention is never shortened."""
        topic = self._namespace.topic(kind)
        if self._retentions_s.get(kind, 0) < lifetime_s or self._namespace.is_check_due(kind):
            wanted = "none" if lifetime_s == math.inf else f"{math.ceil(lifetime_s)}s"
            describe = partial(self.describe, kind, wanted, log_partition_count)
            if _retention_s(describe()) < lifetime_s:
                with self._extending:
                    if _retention_s(describe()) < lifetime_s:  # another thread may have extended it further
                        self._namespace.log.alter_topic(topic.name, settings={"retention.ms": wanted})
                        describe()  # the namespace keeps the settings that it last saw
            self._retentions_s[kind] = max(lifetime_s, self._retentions_s.get(kind, 0))
        return topic

    def describe(self, kind: str = RESULTS, retention: str = "", log_partition_count: int = 0) -> logmq.TopicInfo:
        """Describe a topic. A missing one is created: compacted, or with `log_partition_count` as an ordinary log."""
        settings = {"retention.ms": retention or "1h"}
        if not log_partition_count:
            settings["cleanup.policy"] = "compact,delete"
        suits_older_records = retention and kind != DEFERRED
        only_if_new = () if suits_older_records else ("retention.ms",)
        topic = self._namespace.topic(kind)
        return self._namespace.ensure_topic(topic, settings, log_partition_count or 1, only_if_new)


def _retention_s(topic: logmq.TopicInfo) -> float:
    retention = str(topic.settings["retention.ms"])
    return math.inf if retention == "none" else parse_duration(retention) / 1000


def has_expired(record: logmq.Record[bytes]) -> bool:
    """Whether a stored value no longer counts."""
    return float(record.headers.get(_EXPIRES) or math.inf) <= time.time() * 1000


def _unless_expired(record: logmq.Record[bytes] | None) -> logmq.Record[bytes] | None:
    return None if record is None or has_expired(record) else record
