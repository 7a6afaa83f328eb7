"""Every way of reading a partition from an offset, each with the view of the model that it has to return."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, suppress
from datetime import timedelta
from heapq import merge
from itertools import count
from typing import Any, NamedTuple

from tests.simulation.product.brokers import Host
from tests.simulation.product.log.connections import SILENCE_S, TOPIC, ask, connected, leader_of
from tests.simulation.product.log.engines import records_of, seen
from tests.simulation.product.log.model import Seen, Topic
from tests.simulation.product.log.operations import KEYS
from tests.simulation.product.log.tiny_limits import CHUNK_SIZES
from tests.simulation.product.simulation import Simulation
from tests.unit.protocols.kafka.kafka_session import fetch_fields
from tests.unit.protocols.kafka.share_requests import share_fields

import logmq
from logmq.protocols.http.durable.offsets import offset_text
from logmq.records import batches


class Place(NamedTuple):
    """Where a read begins, and what it has at hand."""

    simulation: Simulation
    mq: logmq.AsyncClient
    topic: Topic
    partition: int
    offset: int

    def any_of(self, values: list[Any]) -> Any:
        return self.simulation.random.choice(values)

    def any_host(self) -> Host:
        return self.any_of(self.simulation.hosts)


View = Callable[[Topic, int, int], list[Seen]]
"""What a reader gets from a partition and an offset on."""


class Reader(NamedTuple):
    read: Callable[[Place], AsyncIterator[Seen]]
    view: View
    applies_to: Callable[[Topic], bool]


READERS: dict[str, Reader] = {}


def reader(view: View, applies_to: Callable[[Topic], bool] = lambda _: True) -> Callable[[Callable], None]:
    return lambda read: READERS.update({read.__name__: Reader(read, view, applies_to)})


class Progress:
    """Tells the end of the log from a wait for memory, for a reader to which both are a silence."""

    def __init__(self, place: Place, view: View) -> None:
        self._hosts = place.simulation.hosts
        self._missing = view(place.topic, place.partition, place.offset)
        self._was_short = self._is_short_of_memory()

    def note(self, record: Seen) -> Seen:
        self._missing = [one for one in self._missing if one.offset > record.offset]
        self._was_short = self._is_short_of_memory()
        return record

    def excuses_silence(self) -> bool:
        """Whether records are missing, and answers had to wait when the silence began, or have to now."""
        was_short = self._was_short
        self._was_short = self._is_short_of_memory()
        return bool(self._missing) and (was_short or self._was_short)

    def _is_short_of_memory(self) -> bool:
        return any(host.broker.transit.answers.is_full for host in self._hosts)


# -- views -----------------------------------------------------------------------------------------------------------


def records(topic: Topic, partition: int, offset: int) -> list[Seen]:
    return [one.seen for one in topic.logs[partition].committed() if one.offset >= offset]


def without_keys(topic: Topic, partition: int, offset: int) -> list[Seen]:
    return [Seen(one.offset, None, one.value or "") for one in records(topic, partition, offset)]


def only_values(topic: Topic, partition: int, offset: int) -> list[Seen]:
    return [Seen(None, None, one.value) for one in records(topic, partition, offset) if one.value]


def with_keys(topic: Topic, partition: int, offset: int) -> list[Seen]:
    return [one for one in records(topic, partition, offset) if one.key is not None]


def for_kafka(topic: Topic, partition: int, offset: int, *, uncommitted: bool = False) -> list[Seen]:
    """A frame is shown at its last byte, also after a conversion."""
    log = topic.logs[partition]
    shown = [one.seen._replace(offset=one.last_offset) for one in (log.records if uncommitted else log.committed())]
    return [one for one in shown if one.offset >= offset]


def everything(topic: Topic, partition: int, offset: int) -> list[Seen]:
    return for_kafka(topic, partition, offset, uncommitted=True)


def shared(topic: Topic, partition: int, offset: int) -> list[Seen]:
    return (for_kafka if topic.is_plain else records)(topic, partition, offset)


def jobs(topic: Topic, partition: int, offset: int) -> list[Seen]:
    """The queue is moved by a request of Kafka's protocol, in which any byte of a frame stands for its record."""
    committed = topic.logs[partition].committed()
    return [one.seen for one in committed if (one.last_offset if topic.is_plain else one.offset) >= offset]


# -- the text protocol -----------------------------------------------------------------------------------------------


@reader(without_keys)
async def text_consume(place: Place) -> AsyncIterator[Seen]:
    """It continues after one message with the next offset, and after several where `END` says."""
    offset = place.offset
    async with connected(place.any_host()) as (lines, writer):
        while True:
            writer.write(f"CONSUME {TOPIC}/{place.partition} {offset}\n".encode())
            if (line := await lines.readline()) == b"EOF\n":
                return
            yield (message := _message(line))

            writer.write(f"CONSUME {TOPIC}/{place.partition} {message.offset + 1} {place.any_of([1, 100])}\n".encode())
            while not (line := await lines.readline()).startswith(b"END"):
                yield _message(line)
            offset = int(line.split()[1])


@reader(without_keys)
async def text_follow(place: Place) -> AsyncIterator[Seen]:
    progress = Progress(place, records)
    async with connected(place.any_host()) as (lines, writer):
        writer.write(f"FOLLOW {TOPIC}/{place.partition} {place.offset}\n".encode())
        async for line in _until_silence(lines, progress):
            yield progress.note(_message(line))


def _message(line: bytes) -> Seen:
    assert line.startswith(b"MESSAGE"), line
    _, offset, _, value = line.removesuffix(b"\n").split(b" ")
    return seen(int(offset), None, value)


async def _until_silence(items: AsyncIterator[Any], progress: Progress) -> AsyncIterator[Any]:
    loop = asyncio.get_running_loop()

    def on_silence() -> None:
        nonlocal timer
        if progress.excuses_silence():
            timer = loop.call_later(SILENCE_S, on_silence)
        else:
            timeout.reschedule(loop.time())

    with suppress(TimeoutError):
        while True:
            timer = loop.call_later(SILENCE_S, on_silence)
            try:
                async with asyncio.timeout(None) as timeout:
                    item = await anext(items)
            finally:
                timer.cancel()
            yield item


# -- HTTP and streams ------------------------------------------------------------------------------------------------


@reader(records)
async def http(place: Place) -> AsyncIterator[Seen]:
    offset = place.offset
    while True:
        limits = f"count={place.any_of([1, 3, 100])}&bytes_max={place.any_of(CHUNK_SIZES)}"
        target = f"/topics/{TOPIC}/records?partition={place.partition}&offset={offset}&{limits}"
        status, page = await place.simulation.http("GET", target)
        assert status == 200, page
        if not page["records"]:
            return
        for record in page["records"]:
            yield _from_json(record)
        offset = page["next_offset"]


@reader(records)
async def event_stream(place: Place) -> AsyncIterator[Seen]:
    target = f"/topics/{TOPIC}/stream?partition={place.partition}&offset={place.offset}"
    async with connected(place.any_host()) as connection, aclosing(connection.http("GET", target)) as response:
        head = await anext(response)
        assert head.status_code == 200, head
        rest = b""
        progress = Progress(place, records)
        async for part in _until_silence(response, progress):
            *lines, rest = (rest + part.data).split(b"\n")
            for line in lines:
                if line.startswith(b"data:"):
                    yield progress.note(_from_json(json.loads(line.removeprefix(b"data:"))))


def can_be_a_stream(topic: Topic) -> bool:
    return not topic.is_plain and not topic.is_compacted and len(topic.logs) == 1


@reader(only_values, can_be_a_stream)
async def durable_stream(place: Place) -> AsyncIterator[Seen]:
    async with connected(place.any_host()) as connection:

        async def request(method: str, query: str = "") -> tuple[dict[bytes, bytes], str]:
            head, *parts = [event async for event in connection.http(method, f"/streams/{TOPIC}{query}")]
            body = b"".join([part.data for part in parts]).decode()
            assert head.status_code < 300, body
            return dict(head.headers), body

        headers, _ = await request("PUT")
        epoch, _ = headers[b"stream-next-offset"].split(b"_")
        offset = offset_text(place.offset, int(epoch))
        while b"stream-up-to-date" not in headers:
            headers, body = await request("GET", f"?offset={offset}")
            for value in body.split(";")[:-1]:
                yield Seen(None, None, f"{value};")
            offset = headers[b"stream-next-offset"].decode()


def _from_json(record: dict[str, Any]) -> Seen:
    assert "value" in record, record
    return Seen(record["offset"], record["key"], record["value"])


# -- Kafka's fetch ---------------------------------------------------------------------------------------------------


@reader(for_kafka)
def fetch(place: Place) -> AsyncIterator[Seen]:
    return _fetch(place, isolation_level=1)


@reader(everything)
def fetch_uncommitted(place: Place) -> AsyncIterator[Seen]:
    return _fetch(place, isolation_level=0)


async def _fetch(place: Place, isolation_level: int) -> AsyncIterator[Seen]:
    """Read as Kafka's Java client does, and insist on responses that the other clients can cope with."""
    offset = place.offset
    async with connected(leader_of(place.simulation, place.partition)) as connection:
        while True:
            options = {"isolation_level": isolation_level, "partition_max_bytes": place.any_of(CHUNK_SIZES)}
            fields = fetch_fields(TOPIC, {place.partition: offset}, **options)
            (answer,) = (await connection.ask("fetch", place.any_of([6, 12]), **fields)).responses[0].partitions
            assert not answer.error_code, answer
            if offset >= (answer.last_stable_offset if isolation_level else answer.high_watermark):
                return

            for record in _not_aborted(answer):
                assert record.offset >= answer.log_start_offset, f"{record} was deleted"
                if record.offset >= offset:
                    yield record

            headers = [header for _, header in batches.headers(answer.records)]
            assert all(header.record_count for header in headers[:-1]), "an empty batch does not end its response"
            assert headers, f"a consumer never gets beyond offset {offset}"
            assert headers[-1].next_offset > offset
            offset = headers[-1].next_offset


def _not_aborted(answer: Any) -> list[Seen]:
    aborted = sorted((one.first_offset, one.producer_id) for one in answer.aborted_transactions or ())
    aborting = set()
    found = []
    for position, header in batches.headers(answer.records):
        while aborted and aborted[0][0] < header.next_offset:
            aborting.add(aborted.pop(0)[1])
        if header.attributes & batches.CONTROL:
            aborting.discard(header.producer_id)
        elif header.producer_id not in aborting:
            found += records_of(answer.records[position : position + header.size])
    return found


# -- the Python client -----------------------------------------------------------------------------------------------


@reader(records)
def python_read(place: Place) -> AsyncIterator[Seen]:
    return _messages(place.mq.topic(TOPIC, str).read(start=place.offset, partition=place.partition))


@reader(records)
def python_subscribe(place: Place) -> AsyncIterator[Seen]:
    topic = place.mq.topic(TOPIC, str)
    return _messages(topic.subscribe(start=place.offset, partition=place.partition, timeout=2 * SILENCE_S))


@reader(with_keys, lambda topic: not topic.is_plain)
async def key_histories(place: Place) -> AsyncIterator[Seen]:
    histories = []
    for key in KEYS:
        history = place.mq.topic(TOPIC, str).read(start=place.offset, partition=place.partition, key=key)
        histories.append([record async for record in _messages(history)])
    for record in merge(*histories):
        yield record


async def _messages(subscription: logmq.AsyncSubscription[str]) -> AsyncIterator[Seen]:
    async with subscription:
        async for message in subscription:
            yield Seen(message.offset, message.key, message.value)


# -- queues ----------------------------------------------------------------------------------------------------------


@reader(shared)
async def share_fetch(place: Place) -> AsyncIterator[Seen]:
    group, topic_id = await _new_queue(place)
    progress = Progress(place, shared)
    async with connected(place.any_host()) as connection:
        for epoch in count():
            limits = {"max_wait": timedelta(seconds=SILENCE_S), "max_records": place.any_of([1, 3, 100])}
            fields = share_fields(group, "member", epoch, topic_id, partition=place.partition, min_bytes=1, **limits)
            response = await connection.ask("share_fetch", place.any_of([1, 2]), **fields)
            assert not response.error_code, response
            (answer,) = response.responses[0].partitions
            assert not answer.error_code, answer
            if not answer.acquired_records:
                if progress.excuses_silence():
                    continue
                return
            for record in records_of(answer.records):
                if any(one.first_offset <= record.offset <= one.last_offset for one in answer.acquired_records):
                    yield progress.note(record)


@reader(jobs)
async def queue(place: Place) -> AsyncIterator[Seen]:
    group, _ = await _new_queue(place)
    progress = Progress(place, jobs)
    async with place.mq.worker(group, [place.mq.topic(TOPIC, str)]) as worker:
        while (taken := await worker.take(place.any_of([1, 3, 100]), timeout=SILENCE_S)) or progress.excuses_silence():
            for job in taken:
                yield progress.note(Seen(job.offset, job.key, job.value))


async def _new_queue(place: Place) -> tuple[str, Any]:
    """A group whose queue has only the records from this place on, and the id of the topic."""
    group = f"once-{place.simulation.random.getrandbits(48):x}"
    offsets = {index: log.end for index, log in enumerate(place.topic.logs)} | {place.partition: place.offset}
    partitions = [{"partition_index": index, "start_offset": offset} for index, offset in offsets.items()]
    topics = [{"topic_name": TOPIC, "partitions": partitions}]

    settings = {"share.isolation.level": "read_committed"}
    response = await place.simulation.http("PATCH", f"/groups/{group}/settings", {"settings": settings})
    assert response.status == 200, response
    (answer,) = (await ask(place.simulation, "alter_share_group_offsets", 0, group_id=group, topics=topics)).responses
    assert not any(one.error_code for one in answer.partitions), answer
    return group, answer.topic_id
