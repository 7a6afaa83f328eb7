"""kombu's channel: the methods of AMQP, for durable and temporary queues."""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import kombu
from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import base

import logmq
from logmq.celery.bindings import EXCHANGE_TYPES, TEMPORARY, Binding, Bindings
from logmq.celery.consuming import JobTaker
from logmq.celery.durable import DurableQueues
from logmq.celery.errors import ConnectionFailed, translating_errors
from logmq.celery.messages import Outgoing, incoming
from logmq.celery.publishing import Publisher
from logmq.celery.revocations import tell_worker
from logmq.celery.temporary import TemporaryQueue, TemporaryQueues, is_temporary

if TYPE_CHECKING:
    from logmq.celery.transport import Transport


class _Consumer(NamedTuple):
    queue: str
    callback: Callable[[kombu.Message], object]
    no_ack: bool
    temporary: TemporaryQueue | None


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
        self._records: dict[int, tuple[TemporaryQueue, logmq.Record[bytes]]] = {}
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

    @translating_errors
    def queue_declare(
        self, queue: str = "", passive: bool = False, exclusive: bool = False, auto_delete: bool = False, **_: Any
    ) -> queue_declare_ok_t:
        """Create a queue unless `passive` is true. Returns its name, its ready messages and its consumers."""
        name = queue or f"amq.gen-{uuid.uuid4()}"
        if passive and name not in self._temporary:
            if not self._durable.exists(name):
                raise ChannelError(f"NOT_FOUND - no queue {name!r}", (50, 10), "Channel.queue_declare", 404)
        elif passive or is_temporary(name, exclusive=exclusive, auto_delete=auto_delete):
            return queue_declare_ok_t(name, len(self._temporary.declare(name).ready), 0)
        return queue_declare_ok_t(name, *self._durable.declare(name))

    @translating_errors
    def queue_bind(self, queue: str, exchange: str, routing_key: str = "", **_: Any) -> None:
        """Send the matching messages of an exchange to a queue."""
        exchange_type = self._bindings.exchange_types.get(exchange, "direct")
        if (temporary := self._temporary.get(queue)) is None:
            self._bindings.add(Binding(exchange, routing_key or "", queue), exchange_type)
        else:
            temporary.bind(exchange, exchange_type, routing_key or "")
            self._bindings.add(Binding(exchange, "", TEMPORARY), exchange_type)

    @translating_errors
    def queue_unbind(self, queue: str, exchange: str, routing_key: str = "", **_: Any) -> None:
        """Undo `queue_bind`."""
        if (temporary := self._temporary.get(queue)) is None:
            self._bindings.remove(exchange=exchange, routing_key=routing_key or "", queue=queue)
        else:
            temporary.unbind(exchange, self._bindings.exchange_types.get(exchange, "direct"), routing_key or "")

    @translating_errors
    def queue_purge(self, queue: str, **_: Any) -> int:
        """Remove all messages that no worker has taken, including delayed ones. Returns their number."""
        if (temporary := self._temporary.get(queue)) is None:
            return self._durable.purge(queue)
        return len(list(iter(temporary.pop, None)))

    @translating_errors
    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        """Delete a queue with its messages and bindings, if it meets the given conditions."""
        if self._temporary.pop(queue, None) is None and self._durable.delete(queue, if_unused, if_empty):
            self._bindings.remove(queue=queue)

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
        return Outgoing(body, {**envelope, "properties": properties})

    @translating_errors
    def basic_publish(self, message: Outgoing, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        """Send a message."""
        self._transport.namespace.shared(Publisher).publish(message, exchange or "", routing_key or "")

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
        consumer = _Consumer(queue, callback, no_ack, self._temporary.get(queue))
        ring = self._transport.doorbell.ring
        if consumer.temporary is None:
            self._by_topic[self._durable.ensure(queue).name] = consumer
            self._job_taker().set_topics(list(self._by_topic))
        else:
            consumer.temporary.add_consumer(ring)
        self._consumers[consumer_tag] = consumer
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """Stop a consumer. A temporary queue is deleted with its last one."""
        if (consumer := self._consumers.pop(consumer_tag, None)) is None:
            return
        if consumer.temporary is None:
            self._by_topic = {topic: one for topic, one in self._by_topic.items() if one is not consumer}
            self._job_taker().set_topics(list(self._by_topic))
        else:
            consumer.temporary.remove_consumer(self._transport.doorbell.ring)
            if not consumer.temporary.consumers and self._temporary.get(consumer.queue) is consumer.temporary:
                del self._temporary[consumer.queue]

    @translating_errors
    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> kombu.Message | None:
        """The next message of a queue, or None if there is none now."""
        if (temporary := self._temporary.get(queue)) is not None:
            record = temporary.pop()
            return None if record is None else self._record_message(temporary, record, no_ack=no_ack)
        taken = self._job_taker().take_one(self._durable.ensure(queue).name)
        return None if taken is None else self._job_message(*taken, no_ack=no_ack)

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        """Finish a message, or with `multiple` all up to it. This does not wait for the broker."""
        for tag in (
            [tag for tag in (*self._jobs, *self._records) if tag <= delivery_tag] if multiple else [delivery_tag]
        ):
            self._records.pop(tag, None)
            if (job := self._jobs.pop(tag, None)) is not None:
                self._job_taker().done(job)

    def ack_durably(self, delivery_tag: int) -> bool:
        """Finish a message, and wait for the broker. Returns False if it may go to another consumer. For any thread."""
        if (job := self._jobs.pop(delivery_tag, None)) is None:
            return self._records.pop(delivery_tag, None) is not None
        return self._job_taker().done_durably(job)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        """Put a message back into its queue, or else make it a dead letter."""
        if (job := self._jobs.pop(delivery_tag, None)) is not None:
            self._job_taker().reject(job, requeue=requeue)
        elif (delivered := self._records.pop(delivery_tag, None)) is not None and requeue:
            delivered[0].requeue(delivered[1])

    def basic_recover(self, requeue: bool = False) -> None:
        """Put all messages that await an acknowledgement back into their queues."""
        for tag in [*self._jobs, *self._records]:
            self.basic_reject(tag, requeue=True)

    def deliver_temporary(self) -> bool:
        """Pass one message of a temporary queue to its consumer. Returns False if there is none."""
        for consumer in list(self._consumers.values()):
            if (queue := consumer.temporary) is None:
                continue
            if (record := queue.pop_nowait()) is not None:
                consumer.callback(self._record_message(queue, record, no_ack=consumer.no_ack))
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

    def _job_taker(self) -> JobTaker:
        if self._taker is None:
            self._taker = JobTaker(self._transport.namespace, self._transport.options, self._transport.doorbell.ring)
            self._taker.set_limit(self._prefetch_count)
        return self._taker

    def _job_message(
        self, job: logmq.Job[bytes], message: kombu.Message, is_revoked: bool, *, no_ack: bool
    ) -> kombu.Message:
        if is_revoked:
            tell_worker(message)
        message.channel, message.delivery_tag = self, next(self._tags)
        if no_ack:
            self._job_taker().done(job)
        else:
            self._jobs[message.delivery_tag] = job
        return message

    def _record_message(self, queue: TemporaryQueue, record: logmq.Record[bytes], *, no_ack: bool) -> kombu.Message:
        message = incoming(record.value, record.headers, redelivered=False)
        message.channel, message.delivery_tag = self, next(self._tags)
        if not no_ack:
            self._records[message.delivery_tag] = queue, record
        return message
