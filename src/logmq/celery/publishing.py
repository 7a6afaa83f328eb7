"""Routes messages to topics, as an AMQP broker would route them to queues."""

import atexit
import hashlib
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import logmq
from logmq.api.repeating import RepeatableSend
from logmq.api.topic import Topic  # now, so that a parent loads it once for all its children
from logmq.celery.bindings import TEMPORARY, Binding, Bindings, queues_for
from logmq.celery.durable import DurableQueues
from logmq.celery.errors import acts_for_task, setting
from logmq.celery.expiry import QueueExpiry
from logmq.celery.following import start_thread
from logmq.celery.messages import Outgoing, priority_of
from logmq.celery.redis_options import RedisConventions
from logmq.celery.revocations import store_revocation
from logmq.celery.temporary import TemporaryQueues, ensure_exchange_topic, is_temporary
from logmq.diagnostics.log_relay import logger
from logmq.results.namespace import Namespace
from logmq.wire.follow_ups import is_in_job

_log = logger(__name__)

_TRANSIENT_MAX = 10_000
"""Transient messages that may wait to be sent. Beyond that the oldest are dropped."""
_FLUSH_WAIT_S = 2.0
_BUFFERED_SIZE_MAX = 64 * 1024
"""A larger transient message is sent alone, since a buffer drops all that follows a message that is refused."""

type _Route = tuple[Topic[bytes], str | None]
"""A topic, and the key of the record. Only temporary queues need the routing key there."""

_occasion: ContextVar[bytes | None] = ContextVar("logmq.celery.occasion", default=None)
_sends: ContextVar[dict[tuple[str, str], RepeatableSend] | None] = ContextVar("logmq.celery.sends", default=None)
"""The sends of the current `sending_once`, by topic and task id."""


def deduplicating(occasion: bytes) -> AbstractContextManager[None]:
    """Make queues skip the tasks that are sent in this block, if their ids were already sent for the same occasion."""
    return setting(_occasion, occasion)


@contextmanager
def sending_once() -> Iterator[None]:
    """A block that sends one task. Celery repeats the message after a timeout, although it may have been stored."""
    sends: dict[tuple[str, str], RepeatableSend] = {}
    token = _sends.set(sends)
    try:
        yield
    finally:
        _sends.reset(token)
        for send in sends.values():
            send.close()


def _storing_once(topic: logmq.Topic[bytes], message: Outgoing) -> logmq.Topic[bytes]:
    """The topic, such that it stores a task once however often the current block sends it."""
    if (sends := _sends.get()) is None or (task_id := message.envelope["headers"].get("id")) is None:
        return topic
    key = (topic.name, str(task_id))
    if key not in sends:
        sends[key] = RepeatableSend(topic)
    return sends[key].topic


def _dedup_id(message: Outgoing) -> str | None:
    if (occasion := _occasion.get()) is None or (task_id := message.envelope["headers"].get("id")) is None:
        return None
    return hashlib.sha256(repr((occasion, task_id)).encode()).hexdigest()[:32]


class Publisher:
    """Sends the messages of one process."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._durable = namespace.shared(DurableQueues)
        self._expiry = namespace.shared(QueueExpiry)
        self._transient: deque[tuple[bytes, dict[str, str], str, str]] = deque(maxlen=_TRANSIENT_MAX)
        self._changed = threading.Condition()
        self._is_sending = False
        self._thread: threading.Thread | None = None
        self._known_exchanges: set[str] = set()

    def publish(
        self, message: Outgoing, exchange: str, routing_key: str, redis: RedisConventions | None = None
    ) -> None:
        """Send a message, and return once it is durable.

        A transient message for an exchange is sent in the background instead, so that events cost a worker no time.
        """
        headers = message.record_headers(exchange, routing_key)
        if exchange and message.is_transient:
            self._send_later(message.body, headers, exchange, routing_key)
            return
        self._namespace.shared(Bindings).check_for_loss()
        self._expiry.sweep()
        if exchange.endswith(".pidbox"):
            store_revocation(self._namespace, message)
        if exchange:
            routes = self._routes(self._namespace.shared(Bindings).rows(), exchange, routing_key)
        else:
            routes = [self._route_by_name(routing_key)]
        if not routes and redis is not None and redis.unrouted_queue and self._is_direct(exchange):
            routes = [self._route_by_name(redis.unrouted_queue)]
        if not routes and message.is_task:
            _log.warning("a task was discarded: no queue is bound to exchange %r with key %r", exchange, routing_key)
        delay, dedup_id, priority = message.delay, _dedup_id(message), priority_of(message.envelope["properties"])
        if redis is not None:
            priority = redis.job_priority(priority)
        with setting(is_in_job, is_in_job.get() or acts_for_task()):
            for topic, key in routes:
                options: dict[str, Any] = {
                    "headers": headers,
                    "delay": delay,
                    "dedup_id": dedup_id,
                    "priority": priority or None,
                }
                send = partial(_storing_once(topic, message).send, message.body, key=key, **options)
                self._namespace.size_limits.retrying(topic.name, send)

    def flush(self) -> None:
        """Wait a moment for the transient messages to be sent."""
        if self._thread is not None and self._thread.is_alive():  # it is not after a fork
            with self._changed:
                self._changed.wait_for(lambda: not (self._transient or self._is_sending), _FLUSH_WAIT_S)

    def _is_direct(self, exchange: str) -> bool:
        return self._namespace.shared(Bindings).exchange_types.get(exchange, "direct") == "direct"

    def _exchange_topic(self, exchange: str) -> logmq.Topic[bytes]:
        """The topic for the temporary queues of an exchange.

        Their consumers create that of a named exchange, but perhaps with a lower size limit than this process needs.
        """
        namespace = self._namespace
        if not namespace.size_limits.size:
            needs_check = not exchange and exchange not in self._known_exchanges
        else:
            needs_check = exchange not in self._known_exchanges or namespace.is_check_due(f"exchange.{exchange}")
        if needs_check:
            ensure_exchange_topic(namespace, exchange)
            self._known_exchanges.add(exchange)
        return namespace.topic("exchange", exchange)

    def _routes(self, rows: dict[Binding, str], exchange: str, routing_key: str) -> list[_Route]:
        return [
            (self._exchange_topic(exchange), routing_key) if queue == TEMPORARY else (self._durable.ensure(queue), None)
            for queue in queues_for(rows, exchange, routing_key)
        ]

    def _route_by_name(self, queue: str) -> _Route:
        """The default exchange. A queue that nobody has declared is created, unless its name is a temporary one's."""
        may_be_temporary = queue not in self._durable and is_temporary(queue, exclusive=False, auto_delete=True)
        if queue in self._namespace.shared(TemporaryQueues) or (may_be_temporary and not self._durable.exists(queue)):
            return self._exchange_topic(""), queue
        self._expiry.use(queue)
        return self._durable.ensure(queue), None

    def _send_later(self, body: bytes, headers: dict[str, str], exchange: str, routing_key: str) -> None:
        with self._changed:
            self._transient.append((body, headers, exchange, routing_key))
            self._changed.notify_all()
            if self._thread is None:
                self._thread = start_thread(self._keep_sending, "events")
                atexit.register(self.flush)

    def _keep_sending(self) -> None:
        while True:
            with self._changed:
                self._is_sending = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._transient)
                self._is_sending, messages = True, list(self._transient)
                self._transient.clear()
            try:
                self._send_all(messages)
            except logmq.ClientClosed:
                pass  # the program is exiting
            except Exception as error:
                _log.warning("up to %d events or other transient messages were lost: %s", len(messages), error)

    def _send_all(self, messages: list[tuple[bytes, dict[str, str], str, str]]) -> None:
        self._expiry.sweep()
        rows = self._namespace.shared(Bindings).rows()
        buffers: dict[str, logmq.Buffer[bytes]] = {}
        with ExitStack() as stack:
            for body, headers, exchange, routing_key in messages:
                for topic, key in self._routes(rows, exchange, routing_key):
                    if topic.name not in buffers:
                        buffers[topic.name] = stack.enter_context(topic.buffered())
                    if len(body) <= _BUFFERED_SIZE_MAX:
                        buffers[topic.name].send(body, key=key, headers=headers)
                    else:
                        buffers[topic.name].flush()  # which keeps the order
                        _send_if_it_fits(topic, body, key, headers)


def _send_if_it_fits(topic: logmq.Topic[bytes], body: bytes, key: str | None, headers: dict[str, str]) -> None:
    try:
        topic.send(body, key=key, headers=headers)
    except logmq.MessageTooLarge as error:
        _log.warning("an event or another transient message was lost: %s", error)
