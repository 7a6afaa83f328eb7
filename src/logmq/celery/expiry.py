"""Deletes durable queues that were declared with `expires` and have not been used for that long.

Each has a lease in a compacted topic, under its name. Declaring the queue, consuming from it and sending to it by name
renew the lease; messages that arrive through an exchange do not. Any process that finds a lease over deletes the queue.
"""

import math
import threading
import time
from collections import Counter
from typing import NamedTuple

import msgspec

import logmq
from logmq.celery.bindings import Bindings
from logmq.celery.durable import DurableQueues
from logmq.celery.following import start_thread
from logmq.diagnostics.log_relay import logger
from logmq.results.namespace import CHECK_INTERVAL_S, Namespace, end_offsets

_log = logger(__name__)

_SETTINGS = {"cleanup.policy": "compact", "segment.bytes": "64KiB"}
_SLACK = 0.25
"""A lease is longer than its queue's lifetime by this fraction, so that not every use has to renew it."""
_RENEWAL_PAUSE_MIN_S = 0.05


class Lease(NamedTuple):
    """A queue's `expires`, and the time at which the queue may be deleted, in seconds since 1970."""

    lifetime_s: float
    end_s: float


class QueueExpiry:
    """The leases, as this process last read them."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._durable = namespace.shared(DurableQueues)
        self._leases: dict[str, Lease] = {}
        self._version: object = None
        self._sweep_due_s = 0.0
        self._lifetimes_s: dict[str, float] = {}
        """Of the queues that this process has declared with one."""
        self._consumer_counts = Counter[str]()
        self._changed = threading.Condition()
        self._is_renewing = False

    def declare(self, name: str, lifetime_s: float) -> None:
        """Set how long a queue may go unused, which may be for ever."""
        if lifetime_s == math.inf:
            self.remove(name)
        else:
            self._lifetimes_s[name] = lifetime_s
            self.use(name)

    def remove(self, name: str) -> None:
        """Remove a queue's lease, if it has one."""
        self._lifetimes_s.pop(name, None)
        if name in self._leases:
            self._store(name, None)

    def use(self, name: str) -> None:
        """Keep a queue for another lifetime from now."""
        if (lifetime_s := self._lifetime_s(name)) == math.inf:
            return
        now_s, lease = time.time(), self._leases.get(name)
        if lease is None or lease.lifetime_s != lifetime_s or lease.end_s < now_s + lifetime_s:
            self._store(name, Lease(lifetime_s, now_s + lifetime_s * (1 + _SLACK)))

    def count_consumer(self, name: str, change: int) -> None:
        """Note that a consumer has started (1) or stopped (-1). A thread renews the leases of consumed queues."""
        with self._changed:
            self._consumer_counts[name] += change
            self._changed.notify()
            if self._lifetime_s(name) < math.inf and not self._is_renewing:
                self._is_renewing = True
                start_thread(self._keep_renewing, "leases")

    def sweep(self) -> None:
        """Delete the queues that have expired. Asks the broker only every few seconds, and when a lease ends."""
        now_s = time.time()
        if now_s < self._sweep_due_s:
            return
        self._sweep_due_s = now_s + CHECK_INTERVAL_S
        try:
            self._read()
            for name, lease in list(self._leases.items()):
                if lease.end_s <= now_s:
                    self._expire(name)
                else:
                    self._sweep_due_s = min(self._sweep_due_s, lease.end_s)
        except logmq.NotAuthorized as error:  # a sender may have no rights beyond its own queues
            _log.debug("cannot delete expired queues: %s", error)

    def _lifetime_s(self, name: str) -> float:
        lease = self._leases.get(name)
        return self._lifetimes_s.get(name, math.inf if lease is None else lease.lifetime_s)

    def _expire(self, name: str) -> None:
        if self._durable.has_workers(name):  # they may be of a release without leases, or have another clock
            self.use(name)
            return
        _log.info("deleting queue %r, which has expired", name)
        self._namespace.shared(Bindings).remove(queue=name)
        self._durable.delete(name, if_unused=False, if_empty=False)
        self._store(name, None)

    def _read(self) -> None:
        topic = self._namespace.topic("leases")
        try:
            info = self._namespace.log.describe_topic(topic.name)
        except logmq.UnknownTopic:
            self._leases = {}
            return
        if (version := (info.loss_epoch, end_offsets(info))) != self._version:
            latest = {record.key or "": record.value for record in topic.read()}
            leases = {name: msgspec.json.decode(value, type=Lease) for name, value in latest.items() if value}
            for name in self._leases.keys() - leases.keys():
                self._durable.forget(name)
            self._version, self._leases = version, leases

    def _store(self, name: str, lease: Lease | None) -> None:
        topic = self._namespace.topic("leases")
        self._namespace.ensure_topic(topic, _SETTINGS)
        topic.send(None if lease is None else msgspec.json.encode(lease), key=name)
        if lease is None:
            self._leases.pop(name, None)
        else:
            self._leases[name] = lease
            self._sweep_due_s = min(self._sweep_due_s, lease.end_s)

    def _keep_renewing(self) -> None:
        while True:
            with self._changed:
                lifetime_s = min(map(self._lifetime_s, +self._consumer_counts), default=math.inf)
                self._changed.wait(max(_RENEWAL_PAUSE_MIN_S, min(lifetime_s * _SLACK, CHECK_INTERVAL_S)))
                names = list(+self._consumer_counts)
            try:
                for name in names:
                    self.use(name)
            except logmq.ClientClosed:
                return
            except logmq.LogMQError as error:
                _log.warning("cannot postpone the expiry of a queue: %s", error)
