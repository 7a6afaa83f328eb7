"""The OpenTelemetry instrumentor, with the real SDK and the official instrumentors of Kafka's clients."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import copy_context
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

import aiokafka
import confluent_kafka
import httpx2
import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.instrumentation.aiokafka import AIOKafkaInstrumentor
from opentelemetry.instrumentation.confluent_kafka import ConfluentKafkaInstrumentor
from opentelemetry.instrumentation.utils import suppress_instrumentation
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import logmq
from logmq.django.messages import Call, encode
from logmq.opentelemetry import LogMQInstrumentor
from logmq.results.namespace import Namespace, Url

PARENT = f"00-{7:032x}-{9:016x}-01"


class Traces:
    def __init__(self) -> None:
        self._exporter = InMemorySpanExporter()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.span = self.provider.get_tracer("test").start_as_current_span

    def named(self, start: str = "") -> list[Any]:
        return [span for span in self._exporter.get_finished_spans() if span.name.startswith(start)]

    def ids(self, start: str) -> list[int]:
        return [span.context.span_id for span in self.named(start)]

    def parents(self, start: str) -> list[int | None]:
        return [span.parent and span.parent.span_id for span in self.named(start)]

    @contextmanager
    def of(self, instrumentor: Any) -> Iterator[None]:
        instrumentor.instrument(tracer_provider=self.provider)
        try:
            yield
        finally:
            instrumentor.uninstrument()


@pytest.fixture
def traces() -> Iterator[Traces]:
    traces = Traces()
    with traces.of(LogMQInstrumentor()):
        yield traces
    assert trace.get_current_span() is trace.INVALID_SPAN


def current_id() -> int:
    return trace.get_current_span().get_span_context().span_id


def test_the_entry_point_turns_it_on_and_nothing_stays_afterwards(broker: logmq.Broker, name: str) -> None:
    (entry,) = entry_points(group="opentelemetry_instrumentor", name="logmq")
    topic = broker.topic(name)
    with Traces().of(entry.load()()):
        topic.send(b"traced")
        with suppress_instrumentation():
            topic.send(b"suppressed")
    topic.send(b"afterwards")
    assert [list(one.headers) for one in topic.read()] == [["traceparent"], [], []]


def test_every_way_of_sending_passes_the_trace_on(log: Any, name: str, traces: Traces) -> None:
    topic = log.topic(name)
    as_dict = {"a": "1"}
    as_list = [("a", "1"), ("a", None)]
    with traces.span("request"):
        topic.send(b"one", headers=as_dict, priority=1)
        topic.send_many(items=[b"many"], headers=as_list)
        with topic.buffered() as buffer:
            buffer.send(b"buffered")
        with log.transaction() as transaction:
            transaction.send(topic, b"atomic")

    messages = list(topic.read())
    senders = [int(one.headers["traceparent"].split("-")[2], 16) for one in messages]
    assert senders == traces.ids("send") + traces.ids("create")
    assert traces.parents("") == [*traces.ids("request") * 4, None]
    assert (as_dict, as_list) == ({"a": "1"}, [("a", "1"), ("a", None)])
    assert messages[1].raw_headers[:2] == (("a", b"1"), ("a", None))
    assert dict(traces.named("send")[0].attributes) == {
        "messaging.system": "logmq",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.destination.name": name,
        "messaging.destination.partition.id": "0",
        "messaging.message.id": "0-0",
    }


def test_a_given_context_is_kept_even_if_it_is_invalid(broker: logmq.Broker, name: str, traces: Traces) -> None:
    topic = broker.topic(name)
    given = [(("traceparent", value),) for value in (PARENT.encode(), b"\xff", None)]
    for headers in given:
        topic.send(b"x", headers=headers)
    assert [one.raw_headers for one in topic.subscribe(timeout=0)] == given
    assert traces.parents("process") == [9, None, None]


@pytest.mark.parametrize("first", ["send", "send_many"])
def test_plain_topics_get_their_messages_in_order(broker: logmq.Broker, log: Any, name: str, first: str) -> None:
    """The untraced sends open the connection on which a blocking `send` goes directly."""
    broker.append(name, b"0")
    topic = log.topic(name, str)
    values = [str(number) for number in range(50)]
    for value in values[1:4]:
        topic.send(value)

    traces = Traces()
    with traces.of(LogMQInstrumentor()):
        if first == "send":
            receipt = topic.send("4")
            assert next(topic.read(start=receipt.offset)).value == "4"
            topic.send_many(values[5:])
        else:
            topic.send_many(values[4:])
        with pytest.raises(logmq.LogMQError, match="no headers"):
            topic.send("refused", headers={"a": "1"})
    assert [one.value for one in topic.read()] == values
    assert "error.type" in traces.named("send")[-1].attributes


def test_an_unused_plain_topic_stays_plain_until_it_is_converted(
    broker: logmq.Broker, log: Any, name: str, traces: Traces
) -> None:
    httpx2.post(
        f"http://{broker.address}/topics", json={"name": name, "format": "plain"}, trust_env=False
    ).raise_for_status()
    topic = log.topic(name)
    topic.send(b"before")
    assert log.describe_topic(name).format == "plain"
    log.convert_topic(name)
    topic.send(b"after")
    assert [list(one.headers) for one in topic.read()] == [[], ["traceparent"]]


def test_a_topic_that_is_created_again_may_be_plain(broker: logmq.Broker, log: Any, name: str, traces: Traces) -> None:
    topic = log.topic(name)
    topic.send(b"batch")
    log.delete_topic(name)
    broker.append(name, b"plain")
    topic.send(b"traced")
    assert [one.value for one in topic.read()] == [b"plain", b"traced"]


@pytest.mark.parametrize("method", ["subscribe", "jobs"])
def test_the_body_of_a_loop_continues_the_trace(broker: logmq.Broker, name: str, traces: Traces, method: str) -> None:
    """Both kinds of loop end their last span at `break`."""
    seen = []

    def is_last(message: Any) -> bool:
        seen.append(current_id())
        return message.value == b"b"

    async def loop() -> None:
        async for message in getattr(broker.aio.topic(name), method)(f"{name}-async"):
            if is_last(message):
                break
        assert current_id() == 0

    broker.topic(name).send(b"a")
    broker.topic(name).send(b"b")
    with traces.span("outer") as outer:
        for message in getattr(broker.topic(name), method)(name):
            if is_last(message):
                break
        assert trace.get_current_span() is outer
    asyncio.run(loop())
    assert seen == traces.ids("process")
    assert traces.parents("process") == traces.ids("send") * 2
    assert traces.named("process")[0].attributes["messaging.consumer.group.name"] == name


def test_interleaved_loops_leave_no_span_current(broker: logmq.Broker, name: str, traces: Traces) -> None:
    topic = broker.topic(name)
    topic.send_many([b"a", b"b"])
    with traces.span("outer") as outer:
        assert len(list(zip(topic.subscribe(timeout=0), topic.subscribe(timeout=0), strict=True))) == 2
        assert trace.get_current_span() is outer


def test_a_loop_can_go_on_in_another_context(broker: logmq.Broker, name: str, traces: Traces, caplog: Any) -> None:
    """Starlette iterates over a streamed response in this way."""
    broker.topic(name).send_many([b"a", b"b"])
    messages = iter(broker.topic(name).subscribe(timeout=0))
    while copy_context().run(next, messages, None):
        pass
    assert len(traces.named("process")) == 2
    assert "detach" not in caplog.text


def test_batches_and_single_messages_link_to_their_senders(broker: logmq.Broker, name: str, traces: Traces) -> None:
    topic = broker.topic(name)
    topic.send_many([b"a", b"b", b"c"])
    with topic.subscribe(timeout=0) as messages:
        next(messages)
        assert current_id() == 0
        list(messages.batches())
    sent, received, batch = traces.named()
    assert [link.context.span_id for link in (*received.links, *batch.links)] == [sent.context.span_id] * 2
    assert batch.attributes["messaging.batch.message_count"] == 2


def test_a_handler_has_one_span_for_each_batch(broker: logmq.Broker, name: str, traces: Traces) -> None:
    topic, seen = broker.topic(name), []
    topic.send(b"a", key="k")
    topic.send(b"b", key="k")
    topic.work(lambda _: seen.append(current_id()), name, batch_size=2, timeout=0)
    (batch,) = traces.named("process")
    assert [link.context.span_id for link in batch.links] == traces.ids("send")
    assert (seen, batch.attributes["messaging.batch.message_count"]) == ([batch.context.span_id], 2)


@pytest.mark.parametrize("way", ["threads", "tasks", "loop", "take"])
def test_a_job_has_one_span_with_its_outcome(broker: logmq.Broker, name: str, traces: Traces, way: str) -> None:
    seen = []

    def handle(job: Any) -> Any:
        seen.append((current_id(), baggage.get_baggage("tenant")))
        if job.value == "raise":
            raise KeyError(1)
        return job.reject("no") if job.value == "reject" else job.done()

    async def handle_async(job: Any) -> None:
        await handle(job)

    topic = broker.topic(name, str)
    queue = broker.queue(name, name)
    queue.configure(max_attempts=1)
    token = context.attach(baggage.set_baggage("tenant", "ada"))
    topic.send_many(["done", "raise", "reject"])
    context.detach(token)

    if way == "threads":
        topic.work(handle, name, timeout=0)
    elif way == "tasks":
        asyncio.run(broker.aio.topic(name, str).work(handle_async, name, timeout=0))
    else:
        for job in topic.jobs(name, timeout=0) if way == "loop" else broker.worker(name, [topic]).take(3):
            with job:
                handle(job)

    assert seen == [(id, "ada") for id in traces.ids("process")]
    assert traces.parents("process") == traces.ids("send") * 3
    outcomes = [(span.attributes.get("error.type"), span.status.description) for span in traces.named("process")]
    assert outcomes == [(None, None), ("KeyError", "KeyError: 1"), ("rejected", "no")]
    assert "opentelemetry" not in queue.job("0-1").error


WORKER = """
import multiprocessing, sys
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
import logmq.opentelemetry

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(ConsoleSpanExporter(), schedule_delay_millis=600_000))
logmq.opentelemetry.LogMQInstrumentor().instrument(tracer_provider=provider)

if __name__ == "__main__":
    method, address, name = sys.argv[1:]
    if method:
        multiprocessing.set_start_method(method)
    logmq.Client(address).topic(name).work(repr, name, processes=1, timeout=0)
"""


@pytest.mark.slow
@pytest.mark.parametrize("method", ["", "spawn"])
def test_a_worker_process_exports_its_last_spans(broker: logmq.Broker, name: str, tmp_path: Path, method: str) -> None:
    broker.topic(name).send(b"x", headers={"traceparent": PARENT})
    program = tmp_path / "worker.py"
    program.write_text(WORKER)
    span = json.loads(subprocess.check_output([sys.executable, program, method, broker.address, name]))
    assert int(span["parent_id"], 16) == 9
    assert span["attributes"]["messaging.consumer.group.name"] == name


ENDING_BADLY = """
import os, sys, time
from contextlib import suppress
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
import logmq.opentelemetry

exporter = ConsoleSpanExporter(formatter=lambda span: span.to_json(indent=None) + "\\n")
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
logmq.opentelemetry.LogMQInstrumentor().instrument(tracer_provider=provider)

def obeys(job):
    time.sleep(600)

def goes_on(job):
    with suppress(BaseException):
        time.sleep(600)
    time.sleep(600)

def holds_the_gil(job):
    sum(range(10**15))

def crashes(job):
    os._exit(3)

if __name__ == "__main__":
    handler, address, name = sys.argv[1:]
    limit_s = None if handler == "crashes" else 0.5
    logmq.Client(address).topic(name).work(globals()[handler], name, processes=1, time_limit=limit_s, timeout=0)
"""


@pytest.mark.slow
@pytest.mark.parametrize("handler", ["obeys", "goes_on", "holds_the_gil", "crashes"])
def test_a_job_whose_process_ends_has_one_failed_span(
    broker: logmq.Broker, name: str, tmp_path: Path, handler: str
) -> None:
    broker.topic(name).send(b"x", headers={"traceparent": PARENT})
    broker.queue(name, name).configure(max_attempts=1)
    program = tmp_path / "worker.py"
    program.write_text(ENDING_BADLY)
    output = subprocess.check_output([sys.executable, program, handler, broker.address, name])

    (span,) = map(json.loads, output.splitlines())
    assert (span["name"], int(span["parent_id"], 16)) == (f"process {name}", 9)
    assert span["status"]["status_code"] == "ERROR"
    assert span["attributes"]["error.type"] == ("ChildProcessError" if handler == "crashes" else "TimeoutError")
    assert span["attributes"]["logmq.job.attempt"] == 1


def test_only_the_queues_of_backends_are_traced(broker: logmq.Broker, name: str, traces: Traces) -> None:
    namespace = Namespace.of(Url.parse(f"logmq://{broker.address}/{name}"), {})
    with namespace.log:
        namespace.topic("results").send(b"x")
        assert [one.headers for one in namespace.topic("results").subscribe(timeout=0)] == [{}]
        namespace.topic("queue", "default").send(encode(Call("shop.bill")))
        namespace.topic("queue", "default").work(repr, name, timeout=0)
    assert [span.attributes["logmq.task.name"] for span in traces.named()] == ["shop.bill", "shop.bill"]


def use_kafka_python(address: str, topic: str, traces: Traces) -> None:
    import kafka  # noqa: PLC0415 - its import warns
    from opentelemetry.instrumentation.kafka import KafkaInstrumentor  # noqa: PLC0415

    with traces.of(KafkaInstrumentor()):
        consumer = kafka.KafkaConsumer(topic, bootstrap_servers=address, auto_offset_reset="earliest")
        next(consumer)
        consumer.close()
        producer = kafka.KafkaProducer(bootstrap_servers=address)
        producer.send(topic, b"theirs").get()
        producer.close()


def use_confluent_kafka(address: str, topic: str, traces: Traces) -> None:
    settings = {"bootstrap.servers": address}
    consumer = confluent_kafka.Consumer({**settings, "group.id": topic})
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    consumer = ConfluentKafkaInstrumentor.instrument_consumer(consumer, traces.provider)
    consumer.poll(30)
    consumer.close()
    producer = ConfluentKafkaInstrumentor.instrument_producer(confluent_kafka.Producer(settings), traces.provider)
    producer.produce(topic, b"theirs")
    producer.flush()


def use_aiokafka(address: str, topic: str, traces: Traces) -> None:
    async def use() -> None:
        async with aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=address, auto_offset_reset="earliest") as reader:
            await reader.getone()
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=address) as producer:
            await producer.send_and_wait(topic, b"theirs")

    with traces.of(AIOKafkaInstrumentor()):
        asyncio.run(use())


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("use", [use_kafka_python, use_confluent_kafka, use_aiokafka])
def test_traces_join_those_of_kafka_clients(broker: logmq.Broker, name: str, traces: Traces, use: Any) -> None:
    broker.topic(name).send(b"ours")
    use(broker.address, name, traces)
    list(broker.topic(name).subscribe(start=1, timeout=0))

    received, sent = traces.named(name)
    origin = received.links[0].context if received.links else received.parent
    assert traces.ids("send") == [origin.span_id]
    assert traces.parents("process") == [sent.context.span_id]


def test_bulk_enqueueing_passes_the_trace_on_and_middleware_runs_in_the_jobs_span(
    logmq_own_broker: logmq.Broker, traces: Traces
) -> None:
    seen = []

    class Observer(logmq.Middleware):
        @contextmanager
        def running(self, call: logmq.TaskCall) -> Iterator[None]:
            seen.append(current_id())
            yield

    log = logmq_own_broker
    log.middleware = [Observer()]
    task = log.task(name="idle")(lambda: None)
    log.enqueue_many([task.bind(), task.using(priority=1).bind()])
    log.work(timeout=0)
    assert traces.parents("process") == traces.ids("send") * 2
    assert seen == traces.ids("process")
