"""Lets the wait for one result fetch those of the next tasks, for a caller that gets many results in turn.

A fetched result belongs to one `AsyncResult`, the one that sending its task has returned, and goes away with that
object. Only `get` uses it, and only for a moment, since another process may forget the result. Any other object for
the same id asks the broker.

Celery does not show that object to the backend before `get`. So importing this module wraps `Celery.send_task`. Other
backends are not affected, and a task that is sent in another way only costs a request of its own.
"""

import functools
import itertools
import time
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

from celery import Celery

import logmq
from logmq.results.namespace import Url
from logmq.results.store import ResultStore, has_expired
from logmq.wire.key_messages import NEXT_KEYS_MAX

_FRESH_S = 1.0
"""For how long a fetched result may stand in for the broker's answer."""
_KEY_SIZE_MAX = 256
"""Results with longer keys are not fetched ahead, so that requests stay small."""
_NUMBERS_PER_KEY = 4
"""How many sent tasks are looked at for each wanted key. The caller may have dropped the results of the others."""
_SLOT = "logmq_slot"
"""The attribute of an `AsyncResult` that has the only strong reference to its slot."""


@dataclass(slots=True, weakref_slot=True)
class _Slot:
    """The place for the result of one task. The numbers follow the order in which the tasks were sent."""

    number: int
    key: bytes
    record: logmq.Record[bytes] | None = None
    fresh_until_s: float = 0.0


class ReadAhead:
    """The results that a process holds and has not asked for yet. Get it from `read_ahead_for`. Thread-safe."""

    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._by_number = WeakValueDictionary[int, _Slot]()
        self._by_key = WeakValueDictionary[bytes, _Slot]()
        """A slot counts only while it is here."""
        self._wait_count = 0
        """The waits since the current period of `_FRESH_S` began. A caller will probably use as many results again."""
        self._period_end_s = 0.0

    def hold(self, result: object, key: bytes) -> None:
        """Give the `AsyncResult` of a task that has just been sent a slot."""
        if len(key) <= _KEY_SIZE_MAX:
            slot = _Slot(next(self._numbers), key)
            self._by_number[slot.number] = self._by_key[key] = slot
            setattr(result, _SLOT, slot)

    def discard(self, key: bytes) -> None:
        """Use nothing that was fetched for a key, or is being fetched, because this process deletes the key."""
        self._by_key.pop(key, None)

    def take(self, result: object) -> logmq.Record[bytes] | None:
        """Count a wait for an `AsyncResult`, and return the record that was fetched for it, if that still counts."""
        now_s = time.monotonic()
        if now_s >= self._period_end_s:
            self._period_end_s = now_s + _FRESH_S
            self._wait_count = 0
        self._wait_count += 1

        slot: _Slot | None = getattr(result, _SLOT, None)
        if slot is None or self._by_key.get(slot.key) is not slot:
            return None
        self.discard(slot.key)
        record, slot.record = slot.record, None
        if record is None or now_s >= slot.fresh_until_s or has_expired(record):
            return None
        return record

    def get_soon(
        self, store: ResultStore, result: object, key: bytes, timeout_s: float | None
    ) -> logmq.Record[bytes] | None:
        """The record of a key that has a result, or gets one within a moment. None means that a watch is needed.

        The same request fills the slots that follow that of `result`. Raises: LogMQError.
        """
        now_s = time.monotonic()
        slots = self._slots_after(result, now_s)
        records = store.get_soon(key, timeout_s, [slot.key for slot in slots])
        for slot in slots:
            if slot.key in records:
                slot.record = records[slot.key]
                slot.fresh_until_s = now_s + _FRESH_S
        return records.get(key)

    def _slots_after(self, result: object, now_s: float) -> list[_Slot]:
        """The next slots that need a record, up to the first one that has a fresh one."""
        own: _Slot | None = getattr(result, _SLOT, None)
        if own is None:
            return []

        count = min(self._wait_count - 1, NEXT_KEYS_MAX)
        slots: list[_Slot] = []
        for number in range(own.number + 1, own.number + 1 + count * _NUMBERS_PER_KEY):
            slot = self._by_number.get(number)
            if slot is None or self._by_key.get(slot.key) is not slot:
                continue
            if len(slots) == count or now_s < slot.fresh_until_s:
                break
            slots.append(slot)
        return slots


_BY_URL: dict[Url, ReadAhead] = {}


def read_ahead_for(url: Url) -> ReadAhead:
    """The instance that the backends of all threads share. It has no client, so a sender needs none for its backend."""
    return _BY_URL.setdefault(url, ReadAhead())


_celery_send_task = Celery.send_task


@functools.wraps(_celery_send_task)
def _send_task(*args: Any, **options: Any) -> Any:
    result = _celery_send_task(*args, **options)
    if (hold := getattr(getattr(result, "backend", None), "hold_result", None)) is not None:
        hold(result)
    return result


Celery.send_task = _send_task
