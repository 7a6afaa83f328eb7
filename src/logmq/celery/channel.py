"""kombu's channel: the methods of AMQP, for durable and temporary queues."""

from __future__ import annotations

import itertools
import math
import sys
import uuid
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import kombu
from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import base

import logmq
from logmq.celery.bindings import EXCHANGE_TYPES, GLOB, TEMPORARY, Binding, Bindings
from logmq.celery.descriptions import with_secrets_hidden
from logmq.celery.durable import DurableQueues
from logmq.celery.errors import ConnectionFailed, translating_errors
from logmq.celery.expiry import QueueExpiry
from logmq.celery.messages import Outgoing
from logmq.celery.publishing import Publisher
from logmq.celery.revocations import Verdict, tell_worker
from logmq.celery.temporary import (
    Broadcasts,
    Delivery,
    TemporaryQueue,
    TemporaryQueues,
    carries_commands_or_events,
    is_temporary,
)
from logmq.celery.urgency import UrgentQueues

if TYPE_CHECKING:
    from logmq.celery.consuming import JobTaker
    from logmq.celery.reporting import Report
    from logmq.celery.transport import Transport


class _Consumer(NamedTuple):
    queue: str
    callback: Callable[[kombu.Message], object]
    no_ack: bool
    is_durable: bool
    temporary: TemporaryQueue | None
    """The queue itself, or the broadcasts of a durable one."""


class Channel(base.StdChannel):
    """A channel. kombu passes further arguments of AMQP to most methods; those that mean nothing here are ignored."""

    Message = kombu.Message

    def __init__(self, transport: Transport) -> None:
        self.connection: Transport | None = transport
        """None once the channel is closed, as kombu expects."""
        self._transport = transport
        self._consumers: dict[str, _Consumer] = {}
        self._by_topic: dict[str, _Consumer] = {}
        """The consumers of durable queues."""
        self._prefetch_count = 0
        self._taker: JobTaker | None = None
        self._tags = itertools.count(1)
        self._jobs: dict[int, logmq.Job[bytes]] = {}
        self._failures: dict[int, str] = {}
        self._records: dict[int, Delivery] = {}
        """Both have the messages that await an acknowledgement, by their delivery tags."""

    @property
    def _bindings(self) -> Bindings:
        return self._transport.namespace.shared(Bindings)

    @property
    def _durable(self) -> DurableQueues:
        return self._transport.namespace.shared(DurableQueues)

    @property
    def _temporary(self) -> TemporaryQueues:
        return self._transport.namespace.shared(TemporaryQueues)

    @property
    def _broadcasts(self) -> Broadcasts:
        return self._transport.namespace.shared(Broadcasts)

    @property
    def _expiry(self) -> QueueExpiry:
        return self._transport.namespace.shared(QueueExpiry)

    def close(self) -> None:
        """Cancel all consumers, and give back the messages that were not acknowledged."""
        if self.connection is None:
            return
        self.connection = None
        self._transport.channels.remove(self)
        for tag in list(self._consumers):
            self.basic_cancel(tag)
        with suppress(logmq.ClientClosed):  # the program is exiting
            self.basic_recover()
        if self._taker is not None:
            self._taker.close()

    # -- declaring ---------------------------------------------------------------------------------------------------

    def exchange_declare(self, exchange: str, type: str = "direct", **_: Any) -> None:
        """Note the type of an exchange. It is stored with its bindings."""
        if type not in EXCHANGE_TYPES:
            raise ChannelError(f"exchange {exchange!r} has the type {type!r}; LogMQ supports direct, topic and fanout")
        self._bindings.exchange_types[exchange] = type

    @translating_errors
    def exchange_delete(self, exchange: str, **_: Any) -> None:
        """Remove the bindings of an exchange."""
        self._bindings.remove(exchange=exchange)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        """Turn options such as `expires` into arguments such as `x-expires`, which are in milliseconds."""
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    @translating_errors
    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        exclusive: bool = False,
        auto_delete: bool = False,
        arguments: dict[str, Any] | None = None,
        **_: Any,
    ) -> queue_declare_ok_t:
        """Create a queue unless `passive` is true. Returns its name, its ready messages and its consumers."""
        name = queue or f"amq.gen-{uuid.uuid4()}"
        expires_ms, ttl_ms = _milliseconds(arguments, "x-expires"), _milliseconds(arguments, "x-message-ttl")
        if name in self._temporary if passive else is_temporary(name, exclusive=exclusive, auto_delete=auto_delete):
            temporary = self._temporary.declare(name)
            if not (passive or carries_commands_or_events(name)):  # their few seconds would not survive clock skew
                temporary.message_ttl_ms = ttl_ms
            return queue_declare_ok_t(name, len(temporary.ready), 0)
        self._expiry.sweep()
        if not passive:
            self._expiry.declare(name, expires_ms / 1000)
            self._durable.message_ttls_ms[self._transport.namespace.topic("queue", name).name] = ttl_ms
        elif not self._durable.exists(name):
            raise ChannelError(f"NOT_FOUND - no queue {name!r}", (50, 10), "Channel.queue_declare", 404)
        return queue_declare_ok_t(name, *self._durable.declare(name))

    @translating_errors
    def queue_bind(self, queue: str, exchange: str, routing_key: str = "", **_: Any) -> None:
        """Send the matching messages of an exchange to a queue."""
        exchange_type = self._bindings.exchange_types.get(exchange, "direct")
        binding, temporary = Binding(exchange, routing_key or "", queue), self._temporary.get(queue)
        if temporary is None and exchange_type == "fanout" and not self._shares_fanout(binding):
            temporary = self._broadcasts.declare(queue)
        if temporary is None:
            self._bindings.add(binding, exchange_type)
        else:
            temporary.bind(exchange, self._matching_of(exchange), binding.routing_key)
            self._bindings.add(Binding(exchange, "", TEMPORARY), exchange_type)

    def _matching_of(self, exchange: str) -> str:
        """How a temporary queue matches the routing keys of an exchange."""
        exchange_type, redis = self._bindings.exchange_types.get(exchange, "direct"), self._transport.redis
        return GLOB if exchange_type == "fanout" and redis is not None and redis.filters_fanout else exchange_type

    def _shares_fanout(self, binding: Binding) -> bool:
        """Whether each message goes to only one consumer of the queue. A stored binding says so until it is removed."""
        return bool(self._transport.options.get("shared_fanout_queues")) or binding in self._bindings.rows()

    @translating_errors
    def queue_unbind(self, queue: str, exchange: str, routing_key: str = "", **_: Any) -> None:
        """Remove the binding of a queue to an exchange with this routing key."""
        if (temporary := self._temporary_part(queue)) is not None:
            temporary.unbind(exchange, self._matching_of(exchange), routing_key or "")
        if queue not in self._temporary:
            self._bindings.remove(exchange=exchange, routing_key=routing_key or "", queue=queue)

    @translating_errors
    def queue_purge(self, queue: str, **_: Any) -> int:
        """Remove all messages that no worker has taken, including delayed ones. Returns their number."""
        count = 0 if (temporary := self._temporary_part(queue)) is None else len(list(iter(temporary.pop, None)))
        return count if queue in self._temporary else count + self._durable.purge(queue)

    @translating_errors
    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        """Delete a queue with its messages and bindings, if it meets the given conditions."""
        if self._temporary.pop(queue, None) is None and self._durable.delete(queue, if_unused, if_empty):
            self._broadcasts.pop(queue, None)
            self._bindings.remove(queue=queue)
            self._expiry.remove(queue)

    def _temporary_part(self, queue: str) -> TemporaryQueue | None:
        return self._temporary.get(queue) or self._broadcasts.get(queue)

    # -- publishing --------------------------------------------------------------------------------------------------

    def prepare_message(
        self,
        body: bytes | str,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> Outgoing:
        """Put a message together for `basic_publish`."""
        properties = {} if properties is None else properties
        properties["priority"] = priority
        envelope = {"content_type": content_type, "content_encoding": content_encoding, "headers": headers or {}}
        return Outgoing(body, {**with_secrets_hidden(envelope), "properties": properties})

    @translating_errors
    def basic_publish(self, message: Outgoing, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        """Send a message."""
        publisher = self._transport.namespace.shared(Publisher)
        publisher.publish(message, exchange or "", routing_key or "", self._transport.redis)

    # -- consuming ---------------------------------------------------------------------------------------------------

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, *_: Any, **__: Any) -> None:
        """Limit the jobs that are taken and not yet acknowledged; 0 is no limit."""
        self._prefetch_count = prefetch_count
        if self._taker is not None:
            self._taker.set_limit(prefetch_count)

    @translating_errors
    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[kombu.Message], object], consumer_tag: str, **_: Any
    ) -> str:
        """Pass the messages of a queue to `callback` whenever the connection delivers messages."""
        is_durable = queue not in self._temporary
        temporary = self._broadcasts.for_consumer(queue) if is_durable else self._temporary[queue]
        consumer = _Consumer(queue, callback, no_ack, is_durable, temporary)
        if is_durable:
            self._by_topic[self._durable.ensure(queue).name] = consumer
            self._take_from_consumed_queues()
            self._expiry.count_consumer(queue, 1)
        if temporary is not None:
            temporary.add_consumer(self._transport.doorbell.ring)
        self._consumers[consumer_tag] = consumer
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """Stop a consumer. A temporary queue is deleted with its last one."""
        if (consumer := self._consumers.pop(consumer_tag, None)) is None:
            return
        if consumer.is_durable:
            self._by_topic = {topic: one for topic, one in self._by_topic.items() if one is not consumer}
            self._take_from_consumed_queues()
            self._expiry.count_consumer(consumer.queue, -1)
        if consumer.temporary is not None:
            consumer.temporary.remove_consumer(self._transport.doorbell.ring)
            if not (consumer.is_durable or consumer.temporary.consumers) and (
                self._temporary.get(consumer.queue) is consumer.temporary
            ):
                del self._temporary[consumer.queue]

    @translating_errors
    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> kombu.Message | None:
        """The next message of a queue, or None if there is none now."""
        if (temporary := self._temporary_part(queue)) is not None and (delivery := temporary.pop()) is not None:
            return self._record_message(delivery, no_ack=no_ack)
        if queue in self._temporary:
            return None
        self._expiry.sweep()
        self._expiry.use(queue)
        taken = self._job_taker().take_one(self._durable.ensure(queue).name)
        return None if taken is None else self._job_message(*taken, no_ack=no_ack)

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        """Finish a message, or with `multiple` all up to it. This does not wait for the broker."""
        for tag in (
            [tag for tag in (*self._jobs, *self._records) if tag <= delivery_tag] if multiple else [delivery_tag]
        ):
            self._records.pop(tag, None)
            self._failures.pop(tag, None)
            if (job := self._jobs.pop(tag, None)) is not None:
                self._job_taker().done(job)

    def ack_durably(self, delivery_tag: int) -> bool:
        """Finish a message, and wait for the broker. Returns False if it may go to another consumer. For any thread."""
        if (job := self._jobs.pop(delivery_tag, None)) is None:
            return self._records.pop(delivery_tag, None) is not None
        return self._job_taker().done_durably(job)

    def reporter_of(self, delivery_tag: int) -> Report | None:
        """What to call when the task in an unacknowledged message has run; None if the message is not a job."""
        if (job := self._jobs.get(delivery_tag)) is None:
            return None
        return partial(self._job_taker().reporter.add, job._attempt)

    def note_failure(self, delivery_tag: int, reason: str) -> None:
        """Remember why a task has failed, in case it is rejected. Kombu's `reject` has no argument for that."""
        if delivery_tag in self._jobs:
            self._failures[delivery_tag] = reason

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        """Put a message back into its queue, or else fail it."""
        # Celery rejects an unknown or malformed task while it handles the exception.
        reason = self._failures.pop(delivery_tag, None) or sys.exception()
        if (job := self._jobs.pop(delivery_tag, None)) is not None:
            self._job_taker().reject(job, reason, requeue=requeue)
        elif (delivered := self._records.pop(delivery_tag, None)) is not None and requeue:
            delivered.queue.requeue(delivered.record)

    def basic_recover(self, requeue: bool = False) -> None:
        """Put all messages that await an acknowledgement back into their queues."""
        for tag in [*self._jobs, *self._records]:
            self.basic_reject(tag, requeue=True)

    def deliver_temporary(self) -> bool:
        """Pass one message of a temporary queue to its consumer. Returns False if there is none."""
        for consumer in list(self._consumers.values()):
            if (queue := consumer.temporary) is None:
                continue
            if (delivery := queue.pop_nowait()) is not None:
                consumer.callback(self._record_message(delivery, no_ack=consumer.no_ack))
                return True
            if queue.failure is not None:
                raise ConnectionFailed(str(queue.failure)) from queue.failure
        return False

    def deliver_durable(self) -> bool:
        """Pass one job to its consumer. Returns False if there is none."""
        if self._taker is None or (taken := self._taker.pop()) is None:
            return False
        consumer = self._by_topic[taken.job.topic]
        consumer.callback(self._job_message(*taken, no_ack=consumer.no_ack))
        return True

    def _take_from_consumed_queues(self) -> None:
        topics = {consumer.queue: topic for topic, consumer in self._by_topic.items()}
        redis = self._transport.redis
        queues = topics if redis is None else redis.in_order(topics)
        self._job_taker().set_topics([topics[queue] for queue in queues])

    def _job_taker(self) -> JobTaker:
        if self._taker is None:
            from logmq.celery.consuming import JobTaker  # noqa: PLC0415 - most processes only send

            transport = self._transport
            urgent = None
            if transport.redis is not None:
                urgent = UrgentQueues(transport.namespace, takes_turns=not transport.redis.orders_queues)
            self._taker = JobTaker(transport.namespace, transport.options, transport.doorbell.ring, urgent)
            self._taker.set_limit(self._prefetch_count)
        return self._taker

    def _job_message(
        self, job: logmq.Job[bytes], message: kombu.Message, verdict: Verdict, *, no_ack: bool
    ) -> kombu.Message:
        tell_worker(message, verdict)
        message.channel, message.delivery_tag = self, next(self._tags)
        if no_ack:
            self._job_taker().done(job)
        else:
            self._jobs[message.delivery_tag] = job
        return message

    def _record_message(self, delivery: Delivery, *, no_ack: bool) -> kombu.Message:
        message = delivery.message
        message.channel, message.delivery_tag = self, next(self._tags)
        if not no_ack:
            self._records[message.delivery_tag] = delivery
        return message


def _milliseconds(arguments: dict[str, Any] | None, name: str) -> float:
    """A limit among the arguments of a queue; infinite if there is none. Raises: ValueError, TypeError."""
    if (value := (arguments or {}).get(name)) is None:
        return math.inf
    if not float(value) >= 0:
        raise ValueError(f"the queue argument {name} must be 0 or more milliseconds, not {value!r}")
    return float(value)
