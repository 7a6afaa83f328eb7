"""Each kind of bulk or slow client runs beside each kind of small call, on brokers with the smallest memory budget.

The small calls must be as quick as they were before the crowd came, and the crowd must stay within the budget.
Computing takes no virtual time, so every delay here is a wait.
"""

import asyncio
import struct
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_one_broker
from tests.simulation.product.unread import keep_responses
from tests.support.raw_requests import fetch, get
from tests.unit.protocols.kafka.kafka_session import batch, encode_request, produce_fields

from logmq.limits import KIB, MEMORY_SIZE_MIN, MIB

pytestmark = pytest.mark.slow

UPLOADS_SIZE = 16 * MIB
SETTINGS = {
    "memory_bytes": MEMORY_SIZE_MIN,
    "kafka_receive_queue_size_bytes": UPLOADS_SIZE,
    "message_size_max_bytes": 4 * MIB,
}
CROWD_SIZE = 40
JITTER_S = 0.05
"""The random latencies of the simulated network make equal calls differ by up to so much."""
PIECE_SIZE = 64 * KIB
SMALL = b"s" * 100_000
LARGE = b"x" * (3 * MIB)

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Call = Callable[[], Awaitable[object]]
Crowd = list[Coroutine[Any, Any, None]]


@asynccontextmanager
async def connected(simulation: Simulation) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection(simulation.hosts[0].name, PORT, limit=16 * MIB)
    try:
        yield reader, writer
    finally:
        writer.close()


@asynccontextmanager
async def running(*coroutines: Coroutine[Any, Any, object]) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one) for one in coroutines]
        yield
        for task in tasks:
            task.cancel()


# -- small calls -------------------------------------------------------------------------------------------------------


@asynccontextmanager
async def small_calls(simulation: Simulation) -> AsyncIterator[dict[str, Call]]:
    """Each call sends something small, and returns once that has come back."""
    mq = simulation.client()
    for name in ("subscribed", "followed", "streamed", "polled", "watched"):
        await mq.create_topic(name)
    await mq.create_topic("table", settings={"cleanup.policy": "compact"})
    subscription = aiter(mq.topic("subscribed").subscribe(start="earliest"))
    key_follower = aiter(mq.topic("watched").subscribe(key="k", start="earliest"))

    @mq.task(name="length")
    async def length(text: str) -> int:
        return len(text)

    async def run_job() -> None:
        job = await length.enqueue(SMALL.decode())
        assert await job.result() == len(SMALL)
        await job.status()

    async def subscribe() -> None:
        await mq.topic("subscribed").send(b"a")
        await anext(subscription)

    async def follow_key() -> None:
        await mq.topic("watched").send(b"a", key="k")
        await anext(key_follower)

    async def look_up() -> None:
        await mq.topic("table").send(b"a", key="k")
        assert await mq.topic("table").get("k") is not None

    async def follow() -> None:
        producer[1].write(b"PRODUCE followed %b\n" % SMALL)
        assert (await follower[0].readline()).startswith(b"MESSAGE")

    async def stream() -> None:
        await simulation.http("POST", "/topics/streamed/records", {"value": "news"})
        await browser[0].readuntil(b"news")

    async def poll() -> None:
        placed = await simulation.http("POST", "/topics/polled/records", {"value": SMALL.decode()})
        offset = placed.json["offsets"][0]["offset"]
        page = await simulation.http("GET", f"/topics/polled/records?offset={offset}&timeout_ms=10000")
        assert len(page.json["records"]) == 1

    async with (
        connected(simulation) as producer,
        connected(simulation) as follower,
        connected(simulation) as browser,
        running(simulation.work(mq)),
    ):
        follower[1].write(b"FOLLOW followed earliest\n")
        browser[1].write(get(b"/topics/streamed/stream?offset=earliest"))
        calls = {call.__name__: call for call in (run_job, subscribe, follow_key, look_up, follow, stream, poll)}
        await asyncio.gather(*[call() for call in calls.values()])  # opens connections and queues
        yield calls


async def longest_delays_s(simulation: Simulation, calls: dict[str, Call], seconds: float) -> dict[str, float]:
    end_s = simulation.now_s + seconds

    async def longest_s(call: Call) -> float:
        delays_s = []
        while (began_s := simulation.now_s) < end_s:
            await call()
            delays_s.append(simulation.now_s - began_s)
            await asyncio.sleep(0.2)
        return max(delays_s)

    return dict(zip(calls, await asyncio.gather(*map(longest_s, calls.values())), strict=True))


async def check_delays(simulation: Simulation, calls: dict[str, Call], crowd: Crowd, start_s: float = 0) -> None:
    usual_s = await longest_delays_s(simulation, calls, seconds=2)
    async with running(*crowd):
        await asyncio.sleep(start_s)
        crowded_s = await longest_delays_s(simulation, calls, seconds=3)
    delayed = [name for name in calls if crowded_s[name] > 1.5 * usual_s[name] + JITTER_S]
    assert not delayed, (usual_s, crowded_s)


# -- uploads -----------------------------------------------------------------------------------------------------------


def post(body: bytes, media_type: bytes = b"application/octet-stream") -> bytes:
    head = b"POST /topics/bulk/records HTTP/1.1\r\nHost: localhost\r\nContent-Type: %b\r\n" % media_type
    return head + b"Content-Length: %d\r\n\r\n" % len(body) + body


def post_in_chunks(body: bytes) -> bytes:
    head = b"POST /topics/bulk/records HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    return head + b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)


def websocket_message(value: bytes) -> bytes:
    text = b'{"type": "produce", "id": 1, "records": [{"value": "%b"}]}' % value
    return struct.pack(">BBQ4x", 0x81, 0x80 | 127, len(text)) + text  # masked with zeros


WEBSOCKET_HANDSHAKE = (
    b"GET /topics/bulk/stream HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
UPLOADS: dict[str, Callable[[bytes], bytes]] = {
    "kafka": lambda value: encode_request("produce", 9, produce_fields("bulk", batch(value))),
    "text": lambda value: b"PRODUCE bulk %b\n" % value,
    "http": post,
    "chunked": post_in_chunks,
    "lines": lambda value: post(b'{"value": "%b"}\n' % value, b"application/x-ndjson"),
    "websocket": websocket_message,
}


class Uploaders:
    """Clients that each send one large request. They count what the broker has read of the unfinished requests."""

    def __init__(self, simulation: Simulation, protocol: str, value: bytes) -> None:
        self._simulation = simulation
        self._protocol = protocol
        self._request = UPLOADS[protocol](value)
        self._held_size = 0
        self.held_size_max = 0

    async def upload(self, bytes_per_s: float, missing_size: int = 0) -> None:
        """Send the request, apart from its last `missing_size` bytes, and keep the connection open."""
        async with connected(self._simulation) as (reader, writer):
            if self._protocol == "websocket":
                writer.write(WEBSOCKET_HANDSHAKE)
                assert b" 101 " in await reader.readuntil(b"\r\n\r\n")
            self._count_reads(writer.transport)
            data = memoryview(self._request)[: len(self._request) - missing_size]
            for start in range(0, len(data), PIECE_SIZE):
                writer.write(data[start : start + PIECE_SIZE])
                await asyncio.sleep(PIECE_SIZE / bytes_per_s)
            await asyncio.Event().wait()

    def _count_reads(self, end: Any) -> None:
        receive = end.peer.receive
        read_size = 0

        def count(data: bytes) -> None:
            nonlocal read_size
            if not end.is_closing():  # the broker drops what a closed connection has left
                read_size += len(data)
                self._held_size += len(data)
            self.held_size_max = max(self.held_size_max, self._held_size)
            if read_size == len(self._request):
                self._held_size -= read_size
            receive(data)

        end.peer.receive = count


async def send_megabytes(simulation: Simulation, protocol: str, count: int) -> None:
    """Send one large request after another, at 100 MB/s."""
    request = UPLOADS[protocol](bytes(MIB).replace(b"\0", b"m"))
    async with connected(simulation) as (reader, writer):
        for _ in range(count):
            for start in range(0, len(request), 4 * PIECE_SIZE):
                writer.write(request[start : start + 4 * PIECE_SIZE])
                await asyncio.sleep(4 * PIECE_SIZE / 100e6)
            assert await reader.read(MIB)


@pytest.mark.parametrize("missing_size", [0, 1000], ids=["slow", "stalled"])
@pytest.mark.parametrize("protocol", UPLOADS)
@on_one_broker(**SETTINGS)
async def test_uploads_delay_no_small_call(simulation, protocol, missing_size):
    await simulation.client().create_topic("bulk")
    uploaders = Uploaders(simulation, protocol, LARGE)
    async with small_calls(simulation) as calls:
        await check_delays(simulation, calls, [uploaders.upload(2e6, missing_size) for _ in range(CROWD_SIZE)])

    first_chunks_size = CROWD_SIZE * 7 * PIECE_SIZE  # a small request, and what the transport has read ahead
    assert uploaders.held_size_max < 1.5 * UPLOADS_SIZE + len(LARGE) + first_chunks_size < CROWD_SIZE * len(LARGE) / 2


@pytest.mark.parametrize(
    ("slow", "fast", "count", "size", "bytes_per_s"),
    [
        ("http", "kafka", 8, 3 * MIB, 2e6),
        ("kafka", "http", 8, 3 * MIB, 2e6),
        ("websocket", "text", 4, 3 * MIB, 2e6),
        ("text", "chunked", 6, 3 * MIB, 2e6),
        ("http", "kafka", 8, 3 * MIB, 1e9),
        ("chunked", "kafka", CROWD_SIZE, 3 * MIB, 2e6),
        ("kafka", "kafka", CROWD_SIZE, 3 * MIB, 1e9),
        ("kafka", "kafka", 100, MIB, 3e5),
        ("chunked", "http", 2, 3 * MIB, 1e5),
    ],
)
@on_one_broker(**SETTINGS)
async def test_slow_uploads_do_not_stop_a_fast_producer(simulation, slow, fast, count, size, bytes_per_s):
    """The uploads never finish. Those at 1 GB/s stall after a burst."""

    async def duration_s() -> float:
        began_s = simulation.now_s
        await send_megabytes(simulation, fast, count=10)
        return simulation.now_s - began_s

    await simulation.client().create_topic("bulk")
    usual_s = await duration_s()
    uploaders = Uploaders(simulation, slow, LARGE[:size])
    async with running(*[uploaders.upload(bytes_per_s, missing_size=1) for _ in range(count)]):
        await asyncio.sleep(1)
        assert await duration_s() < 1.5 * usual_s


@pytest.mark.parametrize("protocol", UPLOADS)
@on_one_broker(**SETTINGS)
async def test_all_waiting_uploads_are_stored(simulation, protocol):
    mq = simulation.client()
    await mq.create_topic("bulk")
    uploaders = Uploaders(simulation, protocol, LARGE[:MIB])
    async with running(*[uploaders.upload(bytes_per_s=1e6) for _ in range(20)]):
        await asyncio.sleep(30)
        assert simulation.hosts[0].broker.transit.size == 0
    assert len([message async for message in mq.topic("bulk").read()]) == 20


# -- readers -----------------------------------------------------------------------------------------------------------

READS = {
    "kafka": fetch(b"backlog"),
    "text": b"CONSUME backlog 0 2000\n",
    "follow": b"FOLLOW backlog earliest\n",
    "http": get(b"/topics/backlog/records?offset=earliest&count=2000"),
    "stream": get(b"/topics/backlog/stream?offset=earliest"),
}


async def fill_backlog(simulation: Simulation, compression: str | None = None) -> None:
    """Three batches of 900 kB, which shrink to a few kilobytes if they are compressed."""
    mq = simulation.client(compression=compression)
    await mq.create_topic("backlog")
    value = Random(0).randbytes(500).hex().encode()
    for _ in range(3):
        await mq.topic("backlog").send_many([value] * 900)


@pytest.mark.parametrize(("protocol", "compression"), [*[(one, None) for one in READS], ("follow", "gzip")])
@on_one_broker(**SETTINGS)
async def test_clients_that_do_not_read_delay_no_small_call(simulation, protocol, compression):
    """Each keeps its response in memory, and nothing besides. A stream can be cut anywhere, so it keeps little."""
    ends = []
    kept_size = 0

    async def never_read() -> None:
        async with connected(simulation) as (_, writer):
            ends.append(writer.transport.peer)
            keep_responses(ends[-1])
            writer.write(READS[protocol] * 2 if protocol != "follow" else READS[protocol])
            await asyncio.Event().wait()

    async def measure() -> None:
        nonlocal kept_size
        tracemalloc.start()
        try:
            await asyncio.sleep(1)
            kept_size = tracemalloc.get_traced_memory()[0] + sum(end.get_write_buffer_size() for end in ends)
        finally:
            tracemalloc.stop()

    await fill_backlog(simulation, compression)
    async with small_calls(simulation) as calls:
        await check_delays(simulation, calls, [measure(), *[never_read() for _ in range(CROWD_SIZE)]])

    response_size = {"kafka": MIB, "http": MIB}.get(protocol, 300 * KIB)
    assert CROWD_SIZE * PIECE_SIZE < kept_size < CROWD_SIZE * response_size + 10 * MIB


async def catch_up_again_and_again(simulation: Simulation, protocol: str) -> None:
    while True:
        async with connected(simulation) as (reader, writer):
            writer.write(READS[protocol])
            await reader.readexactly(200 * KIB)


async def read_again_and_again(simulation: Simulation) -> None:
    topic = simulation.client().topic("backlog")
    while True:
        async for _ in topic.read():
            break


@pytest.mark.parametrize("protocol", READS)
@on_one_broker(**SETTINGS)
async def test_readers_of_a_slow_disk_delay_no_small_call(simulation, protocol):
    await fill_backlog(simulation)
    await check_readers(simulation, [catch_up_again_and_again(simulation, protocol) for _ in range(CROWD_SIZE)])


@on_a_cluster(**SETTINGS, cluster="postgresql://database/logmq")
async def test_readers_of_a_cluster_delay_no_small_call(simulation):
    """The first second does not count, since the arrival of the crowd causes delays with any budget."""
    await fill_backlog(simulation)
    await check_readers(simulation, [read_again_and_again(simulation) for _ in range(CROWD_SIZE)], start_s=1)


async def check_readers(simulation: Simulation, crowd: Crowd, start_s: float = 0) -> None:
    """Let each read of the backlog take long, as a cold read does, and check the delays and the memory."""
    waiting_counts = []
    sizes = []

    async def measure() -> None:
        while True:
            await asyncio.sleep(0.05)
            waiting_counts.append(sum(host.broker.transit.waiting_count for host in simulation.hosts))
            sizes.append(max(host.broker.transit.size for host in simulation.hosts))

    for host in simulation.hosts:
        for store in (host.broker.led, host.broker.records):
            slow_down_reads(store, "backlog", seconds=0.2)
    async with small_calls(simulation) as calls:
        await check_delays(simulation, calls, [measure(), *crowd], start_s)
    assert max(waiting_counts) > CROWD_SIZE / 4
    assert max(sizes) < 1.5 * MEMORY_SIZE_MIN / 8


def slow_down_reads(store: Any, topic: str, seconds: float) -> None:
    read, read_nowait = store.read, store.read_nowait

    async def read_slowly(partition, *arguments, **options):
        if partition.topic == topic:
            await asyncio.sleep(seconds)
        return await read(partition, *arguments, **options)

    store.read = read_slowly
    store.read_nowait = lambda partition, *arguments, **options: (
        None if partition.topic == topic else read_nowait(partition, *arguments, **options)
    )


@on_one_broker(**SETTINGS)
async def test_large_jobs_delay_no_small_call(simulation):
    mq = simulation.client()

    @mq.task(name="echo", queue="large")
    async def echo(text: str) -> str:
        await asyncio.sleep(0.5)
        return text

    async def call() -> None:
        while True:
            job = await echo.enqueue("x" * 500_000)
            assert len(await job.result()) == 500_000

    async with small_calls(simulation) as calls:
        await check_delays(simulation, calls, [simulation.work(mq, concurrency=12), *[call() for _ in range(12)]])
