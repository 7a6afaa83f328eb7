"""Stores revoked task ids, since a worker knows only those that it has heard of, and only for three hours.

They are the keys of a compacted topic. A revocation applies to the tasks that were sent before it or in the three hours
after it, however long they then wait. Forgetting the task's result ends that period early, so that the id can be used
again: the record is replaced by one whose header `revoked` has the time of the first.
"""

import enum
import zlib

import kombu
from kombu.exceptions import DecodeError
from kombu.utils.functional import maybe_list

import logmq
from logmq.celery.celery_state import worker_state
from logmq.celery.following import Follower
from logmq.celery.messages import Outgoing
from logmq.diagnostics.log_relay import logger
from logmq.results.namespace import Namespace, end_offsets

_log = logger(__name__)

_SETTINGS = {"cleanup.policy": "compact,delete", "retention.ms": "400d"}
_REVOKED = "revoked"
_FILTER_SIZE = 1024 * 1024
"""With 100,000 revoked ids, one other task in ten is looked up needlessly."""


class Verdict(enum.Enum):
    """What the stored revocations say about a task."""

    UNKNOWN = enum.auto()
    REVOKED = enum.auto()
    FORGOTTEN = enum.auto()
    """It was revoked, and then its result was forgotten. Its id may belong to another task by now."""
    REUSED = enum.auto()
    """It has the id of an earlier task that was revoked."""


def store_revocation(namespace: Namespace, command: Outgoing) -> None:
    """Store the task ids in a control command, if it revokes them on all workers."""
    try:
        body = command.decoded()
    except DecodeError as error:
        _log.warning("cannot decode a control command; if it revokes tasks, only running workers will know: %s", error)
        return
    if not isinstance(body, dict) or body.get("method") != "revoke" or body.get("destination") or body.get("pattern"):
        return
    ids = maybe_list(body["arguments"].get("task_id") or [])
    topic = namespace.topic("revoked")
    namespace.ensure_topic(topic, _SETTINGS)
    topic.send_many([str(id).encode() for id in ids], key=lambda id: id)


def end_revocation(namespace: Namespace, task_id: str) -> None:
    """Let tasks with this id run if they are sent from now on."""
    if (record := _look_up(namespace, task_id)) is not None and _REVOKED not in record.headers:
        namespace.topic("revoked").send(record.value, key=task_id, headers={_REVOKED: str(record.timestamp_ms)})


def _look_up(namespace: Namespace, task_id: str) -> logmq.Record[bytes] | None:
    try:
        return namespace.topic("revoked").get(task_id)
    except logmq.UnknownTopic:
        return None


class Revocations:
    """Checks the tasks that a worker takes. A filter of the revoked ids, kept up to date, saves most lookups."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._filter: bytearray | None = None

    def verdict(self, message: kombu.Message, sent_ms: int) -> Verdict:
        """Whether a message is a revoked task."""
        headers, state = message.headers, worker_state()
        if state is None or not (task_id := _task_id(message)):
            return Verdict.UNKNOWN
        is_suspect = task_id in state.revoked or self._loaded_filter()[_slot(task_id.encode(errors="replace"))]
        if not is_suspect or (record := _look_up(self._namespace, task_id)) is None:
            return Verdict.UNKNOWN
        stored_ms, is_forgotten = record.timestamp_ms or 0, _REVOKED in record.headers
        end_ms = int(record.headers.get(_REVOKED) or stored_ms) + state.REVOKE_EXPIRES * 1000
        is_revoked = sent_ms < (min(end_ms, stored_ms) if is_forgotten else end_ms)
        if "task" not in headers:  # protocol 1, whose headers say nothing about groups and retries
            return Verdict.REVOKED if is_revoked else Verdict.UNKNOWN
        if is_revoked:
            return Verdict.FORGOTTEN if is_forgotten and not headers.get("group") else Verdict.REVOKED
        # A retry or a link of a chain may belong to the revoked task although it was sent later.
        return Verdict.UNKNOWN if headers.get("retries") or headers.get("parent_id") else Verdict.REUSED

    def _loaded_filter(self) -> bytearray:
        if (loaded := self._filter) is None:
            topic, loaded = self._namespace.topic("revoked"), bytearray(_FILTER_SIZE)
            ends = end_offsets(self._namespace.ensure_topic(topic, _SETTINGS))
            for record in topic.read():
                loaded[_slot(record.raw_key)] = 1
            self._filter = loaded
            Follower(topic, ends, self)
        return loaded

    def on_records(self, records: list[logmq.Record[bytes]]) -> None:
        """Add newly revoked ids to the filter."""
        for record in records:
            self._loaded_filter()[_slot(record.raw_key)] = 1

    def on_failure(self, error: Exception) -> None:
        """Have the next task load the filter again."""
        _log.warning("cannot follow the revoked tasks: %s", error)
        self._filter = None


def _task_id(message: kombu.Message) -> str:
    """With `task_protocol = 1`, the id is in the body, and Celery repeats it as the correlation id."""
    id = message.headers.get("id") if "task" in message.headers else message.properties.get("correlation_id")
    return str(id or "")


def _slot(task_id: bytes | None) -> int:
    return zlib.crc32(task_id or b"") % _FILTER_SIZE


def tell_worker(message: kombu.Message, verdict: Verdict) -> None:
    """Make the worker of this process discard a task, with the usual result, event and signal, or run a reused id."""
    if verdict is Verdict.UNKNOWN:
        return
    state, task_id = worker_state(), _task_id(message)
    if verdict is Verdict.REVOKED:
        state.revoked.add(task_id)
    elif task_id in state.revoked:
        if (earlier := state.requests.get(task_id)) is not None and earlier not in state.active_requests:
            earlier.revoked()  # discards it while the worker still knows why
        state.revoked.discard(task_id)
