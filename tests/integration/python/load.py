"""Threads that use the Python API while brokers fail, and record what they are told for the history checker."""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import count, takewhile
from typing import Any

from tests.faults.history import History, Message, Partition, Reading, message_of, payload_of
from tests.faults.history_checker import check
from tests.support.waiting import until

_PARTITION_COUNT = 4


def check_under_faults(log: Any, name: str, faults: Iterable[Callable[[], object]]) -> None:
    """Send, read in a group and copy in transactions, with progress of each between the faults. No call may fail."""
    load = _Load(log, name)
    with ThreadPoolExecutor(6) as pool:
        senders = [pool.submit(load.send, "one"), pool.submit(load.send, "two"), pool.submit(load.send_buffered)]
        readers = [pool.submit(load.read), pool.submit(load.copy)]

        def await_progress() -> None:
            before = dict(load.progress)
            until(
                lambda: (
                    all(load.progress[who] > steps + 2 for who, steps in before.items())
                    or any(one.done() for one in senders + readers)
                )
            )

        try:
            for fault in faults:
                await_progress()
                fault()
            await_progress()
            load.is_over.set()
            for sender in senders:
                sender.result()
            until(lambda: any(one.done() for one in readers) or not any(log.lag(g, name) for g in load.groups))
        finally:
            load.is_over.set()
            for subscription in (load.reading, load.copying):
                subscription.close()
        for reader in readers:
            reader.result()
    load.check()


class _Load:
    def __init__(self, log: Any, name: str) -> None:
        self._log, self._name, self._copy_name = log, name, f"{name}-copy"
        log.create_topic(name, _PARTITION_COUNT)
        log.create_topic(self._copy_name, _PARTITION_COUNT)
        self._topic, self._copy = log.topic(name), log.topic(self._copy_name)
        self._history = History()
        self.groups = (f"{name}-reader", f"{name}-copier")
        self.reading, self.copying = (self._topic.subscribe(group) for group in self.groups)
        self.progress = dict.fromkeys(["one", "two", "buffer", "reader", "copier"], 0)
        self.is_over = threading.Event()

    def _messages(self, producer: str) -> Iterable[tuple[Message, int]]:
        for number in takewhile(lambda _: not self.is_over.wait(0.002), count()):
            message, partition = Message(producer, number), number % _PARTITION_COUNT
            self._history.sent[message] = Partition(self._name, partition)
            yield message, partition
            self.progress[producer] += 1

    def send(self, producer: str) -> None:
        for message, partition in self._messages(producer):
            self._history.acknowledged[message] = self._topic.send(payload_of(message), partition=partition).offset

    def send_buffered(self) -> None:
        with self._topic.buffered() as buffer:
            for message, partition in self._messages("buffer"):
                buffer.send(payload_of(message), partition=partition)

    def read(self) -> None:
        readings = [Reading("reader", Partition(self._name, index)) for index in range(_PARTITION_COUNT)]
        self._history.readings += readings
        for record in self.reading:
            readings[record.partition].polled.append((record.offset, message_of(record.value)))
            self.progress["reader"] += 1

    def copy(self) -> None:
        for batch in self.copying.batches(5000):
            with self._log.transaction() as transaction:
                for record in batch:
                    transaction.send(self._copy, record.value, partition=record.partition)
                transaction.consumed(batch)
            self.progress["copier"] += 1

    def check(self) -> None:
        history = self._history
        for index in range(_PARTITION_COUNT):
            history.copies[Partition(self._copy_name, index)] = Partition(self._name, index)
            for topic in (self._topic, self._copy):
                found = [(one.offset, message_of(one.value)) for one in topic.read(partition=index)]
                history.logs[Partition(topic.name, index)] = found
        assert [str(anomaly) for anomaly in check(history)] == []
        read = {message for reading in history.readings for _, message in reading.polled}
        assert read == history.sent.keys(), "every send returned, so every message is stored, and was read"
