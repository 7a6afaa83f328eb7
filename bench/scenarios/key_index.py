"""The index of keys with ten million events, against NATS JetStream. `--scale 0.1` measures with one million.

One log serves all measurements: 100 keys have 100 events each, spread evenly, and every other event has its own key.
It is filled without the clients, which would take longer than all the rest: LogMQ gets Kafka batches of 1,000 events.
"""

import asyncio
import re
import socket
import time
from collections.abc import Awaitable, Iterator
from pathlib import Path
from random import Random
from statistics import median

import httpx2
import uvloop
from confluent_kafka import Producer
from tests.integration.cluster.etcd_nodes import EtcdNodes

import logmq
from bench.peers.jetstream import CONNECT
from bench.peers.logmq import LogMQ, LogMQServer
from bench.peers.nats import Nats, NatsServer
from bench.peers.process import ServerProcess
from bench.rounds import Rows, Run, column
from bench.scenarios.events import HISTORY_COUNT, STARTS, VALUE, Events, Start, key_of, subject_of, wait_until_idle

LOG = "log"
STREAM_COUNT = 100
"""The keys that have a history."""
WRITER_COUNT = 32


def portions(count: int) -> Iterator[list[str]]:
    """The keys of all events. Each list begins with one that has a history."""
    step = count // (STREAM_COUNT * HISTORY_COUNT)
    for number in range(STREAM_COUNT * HISTORY_COUNT):
        first = STREAM_COUNT + number * step
        yield [key_of(number % STREAM_COUNT), *map(key_of, range(first + 1, first + step))]


def fill_logmq(server: ServerProcess, count: int) -> None:
    producer = Producer({"bootstrap.servers": str(server.address), "batch.num.messages": 1000, "linger.ms": 100})
    for keys in portions(count):
        for key in keys:
            producer.produce(LOG, VALUE, key)
        while len(producer) > 50_000:
            producer.poll(0.01)
    producer.flush()


def fill_nats(server: NatsServer, count: int) -> None:
    """The last event of each portion is acknowledged, while the next portions are under way."""
    ending = f" {len(VALUE)}\r\n{VALUE.decode()}\r\n"
    beginning = "PUB " + subject_of(LOG, "")
    with socket.create_connection((server.address.host, server.address.port)) as connection:
        answers = (line for line in connection.makefile("rb") if line.startswith(b"{"))
        connection.sendall(CONNECT + b"SUB _INBOX.fill 1\r\n")
        ahead_count = 10
        for number, keys in enumerate(portions(count)):
            connection.sendall(f"{beginning}{(ending + beginning).join(keys)} _INBOX.fill{ending}".encode())
            if number >= ahead_count:
                assert b"error" not in next(answers)
        for _ in range(ahead_count):
            next(answers)


async def seconds(call: Awaitable[object]) -> float:
    began_s = time.perf_counter()
    await call
    return time.perf_counter() - began_s


async def read(events: Events, number: int) -> None:
    assert await events.history(LOG, key_of(number)) == [VALUE] * HISTORY_COUNT


async def first_append_s(server: ServerProcess, events: Events, key: str) -> float:
    """From the start of the process to the acknowledgement of a conditional append."""
    await events.append_if(LOG, key, None)
    return time.monotonic() - server.started_s


async def measure(run: Run, start: Start, directory: Path) -> dict[str, float]:
    figures = {}
    count = run.count(10_000_000, STREAM_COUNT * HISTORY_COUNT)
    async with start(directory, is_filling=True) as (server, events):
        await events.create(LOG)
        await events.append_if(LOG, "first", None)  # so LogMQ's index grows with the log, as that of NATS does
        await asyncio.to_thread(fill_nats if isinstance(server, NatsServer) else fill_logmq, server, count)
        await wait_until_idle(server)
        figures["storing and indexing all events: broker's CPU, s"] = server.cpu_s()
        figures["peak memory meanwhile, MB"] = server.memory_peak_bytes() / 1e6

    async with start(directory) as (server, events):

        async def read_and_append(number: int) -> None:
            await read(events, number)
            await events.append_if(LOG, f"writer-{number}", None)

        figures["first conditional append after a restart, s"] = await first_append_s(server, events, "restarted")
        writers = asyncio.gather(*map(read_and_append, range(WRITER_COUNT)))
        figures["then 32 writers read a history and append, s"] = await seconds(writers)

        reads_s = [await seconds(read(events, number)) for number in range(WRITER_COUNT, 2 * WRITER_COUNT)]
        figures["a key's 100 events, ms"] = median(reads_s) * 1000
        for title, append in (("a new key, ms", events.append_if), ("the same without a condition, ms", events.append)):
            keys = [f"{append.__name__}-{number}" for number in range(run.count(1000, 20))]
            figures[title] = median([await seconds(append(LOG, key, None)) for key in keys]) * 1000
        figures["peak memory since the restart, MB"] = server.memory_peak_bytes() / 1e6
        server.kill()

    async with start(directory) as (server, events):
        figures["first conditional append after kill -9, s"] = await first_append_s(server, events, "killed")
        server.kill()  # a clean stop would only take time
    return figures


def key_index(run: Run) -> Rows:
    for peer in run.installed(LogMQ(), Nats()):
        with run.temporary() as directory:
            yield from column(peer.name, uvloop.run(measure(run, STARTS[peer.name], directory)))


def downloads(server: ServerProcess) -> tuple[float, int]:
    """The GET requests of a broker, and the bytes that it has read. A read of a file takes at least 4 KiB."""
    metrics = httpx2.get(f"http://{server.address}/metrics").text
    requests = re.search(r'object_requests_total\{kind="get"\} (\S+)', metrics)
    size = re.search(r"rchar: (\d+)", Path(f"/proc/{server.pid}/io").read_text())
    return float(requests[1]), int(size[1])


def key_index_cluster(run: Run) -> Rows:
    """100 tiny events in a topic of 400 MB, read by a broker that has just started. The bucket is a directory."""
    filler = Random(0).randbytes(4000)
    with run.temporary() as directory, EtcdNodes(directory / "etcd") as etcd:
        (directory / "objects").mkdir()
        flags = ["--cluster", f"etcd://{','.join(etcd.addresses)}", "--objects", (directory / "objects").as_uri()]
        with LogMQServer(directory, flags) as server, logmq.Client(server.address) as mq:
            topic = mq.topic(LOG)
            mq.topic("warm-up").send(VALUE, key="key")
            last = None
            for _ in range(HISTORY_COUNT):
                last = topic.send(VALUE, key="tiny", if_last=last)
                topic.send_many([filler] * run.count(1000), key="filler")
            uvloop.run(wait_until_idle(server))

        with LogMQServer(directory, flags) as server, logmq.Client(server.address) as mq:
            list(mq.topic("warm-up").read(key="key"))  # or the broker's imports would count
            for title in ("the first history after a start", "each later one"):
                before = downloads(server)
                assert len(list(mq.topic(LOG).read(key="tiny"))) == HISTORY_COUNT
                after = downloads(server)
                yield title, {"requests": after[0] - before[0], "kB": (after[1] - before[1]) / 1000}
