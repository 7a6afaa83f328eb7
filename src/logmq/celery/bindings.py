"""Which queues are bound to which exchanges: a compacted topic, of which each process keeps a copy.

A row's key is `[exchange, routing key, queue]` in JSON, and its value is the type of the exchange. Temporary queues are
not listed, so they leave nothing behind. Instead, an exchange that has ever had one gets a single row without a queue.
"""

import functools
import json
import re
from fnmatch import fnmatchcase
from typing import NamedTuple

import logmq
from logmq.results.namespace import Namespace, end_offsets

TEMPORARY = ""
"""In place of a queue's name: all temporary queues of the exchange."""
EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})
GLOB = "glob"
"""In place of an exchange's type: Redis's fanout, whose bindings are patterns such as `news.*`. It is never stored."""
_SETTINGS = {"cleanup.policy": "compact", "segment.bytes": "1MiB"}


class Binding(NamedTuple):
    """Sends the messages of an exchange to a queue, if they match the routing key."""

    exchange: str
    routing_key: str
    queue: str


def matches(exchange_type: str, pattern: str, routing_key: str) -> bool:
    """Whether a binding with the routing key `pattern` gets a message."""
    if exchange_type == "topic":
        return _compiled(pattern).fullmatch(f".{routing_key}") is not None
    if exchange_type == GLOB:
        return fnmatchcase(routing_key, pattern) if routing_key and pattern else routing_key == pattern
    return exchange_type == "fanout" or pattern == routing_key


@functools.lru_cache(maxsize=1024)
def _compiled(pattern: str) -> re.Pattern[str]:
    """Compile the pattern of a binding. As in AMQP, `*` stands for one word and `#` for any number of words."""
    wildcards = {"*": r"\.[^.]*", "#": r"(?:\.[^.]*)*"}
    return re.compile("".join([wildcards.get(word) or re.escape(f".{word}") for word in pattern.split(".")]))


class Bindings:
    """The table. Each call first reads what other processes have changed."""

    def __init__(self, namespace: Namespace) -> None:
        self.exchange_types: dict[str, str] = {}
        """The exchanges that this process has declared."""
        self._namespace = namespace
        self._copy: tuple[dict[int, int], dict[Binding, str]] = ({}, {})
        """The end offsets of the topic when it was last read, and its rows."""
        self._added: dict[Binding, str] = {}
        """The bindings that this process has asked for, and that it has not seen being removed."""
        self._loss_epoch: int | None = None

    @property
    def _topic(self) -> logmq.Topic[bytes]:
        return self._namespace.topic("bindings")

    def add(self, binding: Binding, exchange_type: str) -> None:
        """Store a binding, unless it exists."""
        if self.rows().get(binding) != exchange_type:
            self._topic.send(exchange_type.encode(), key=json.dumps(binding))
        self._added[binding] = exchange_type

    def check_for_loss(self) -> None:
        """From time to time, find out whether the broker has lost data, and then set everything up again."""
        if self._namespace.is_check_due("bindings"):
            self.rows()

    def remove(self, *, exchange: str | None = None, routing_key: str | None = None, queue: str | None = None) -> None:
        """Remove all bindings that have the given fields."""
        for binding in self.rows():
            if all(wanted in (None, one) for wanted, one in zip((exchange, routing_key, queue), binding, strict=True)):
                self._topic.send(None, key=json.dumps(binding))
                self._added.pop(binding, None)

    def rows(self) -> dict[Binding, str]:
        """All bindings, each with the type of its exchange."""
        info = self._namespace.ensure_topic(self._topic, _SETTINGS)
        if info.loss_epoch != self._loss_epoch:  # the table may have lost rows, and reuses their offsets
            for binding, exchange_type in list(self._added.items()):
                self._topic.send(exchange_type.encode(), key=json.dumps(binding))
            self._copy = {}, {}
            self._loss_epoch = info.loss_epoch

        ends = end_offsets(info)
        known_ends, rows = self._copy
        if ends != known_ends:
            latest = {record.key or "": record.value for record in self._topic.read()}
            rows = {Binding(*json.loads(key)): value.decode() for key, value in latest.items() if value is not None}
            self._copy = ends, rows
            for key in [key for key, value in latest.items() if value is None]:
                self._added.pop(Binding(*json.loads(key)), None)
        return rows


def queues_for(rows: dict[Binding, str], exchange: str, routing_key: str) -> set[str]:
    """The queues that get a message. It has `TEMPORARY` if there may be temporary ones, which filter for themselves."""
    return {
        one.queue
        for one, exchange_type in rows.items()
        if one.exchange == exchange and (one.queue == TEMPORARY or matches(exchange_type, one.routing_key, routing_key))
    }
