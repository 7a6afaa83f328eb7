"""The schema registry's start and memory with few and many versions, and the processor time of a lookup."""

import asyncio
import json
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from tests.unit.protocols.kafka.kafka_session import stage

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run, column
from logmq.broker.registry.contents import Content
from logmq.broker.registry.table import Row, Schema, Version
from logmq.limits import MIB

VERSIONS_PER_SUBJECT = 10


def text_of(number: int) -> str:
    """An Avro record of about 1 KB."""
    fields = [{"name": f"field_{index}", "type": ["null", "string"], "default": None} for index in range(16)]
    return json.dumps({"type": "record", "name": f"Record{number}", "fields": fields}, separators=(",", ":"))


async def fill(directory: Path, count: int) -> None:
    """Write the rows that so many registrations would, which is a hundred times as fast as making them."""
    async with stage(directory) as made:
        registry = await made.broker.registry.writing()
        await registry.coordinators.open()
        for first in range(1, count + 1, 1000):
            rows: list[Row] = []
            for number in range(first, min(first + 1000, count + 1)):
                content, (subject, version) = Content("AVRO", text_of(number)), divmod(number, VERSIONS_PER_SUBJECT)
                rows.append(Schema(number, content.guid, content, "User:ANONYMOUS"))
                rows.append(Version(f"topic-{subject}-value", version + 1, number, made.clock.ms, "User:ANONYMOUS"))
            await registry.coordinators.of(0).table.write(rows)


def get(broker: LogMQServer, path: str, count: int = 1) -> None:
    with closing(HTTPConnection("127.0.0.1", broker.address.port, timeout=60)) as link:
        for _ in range(count):
            link.request("GET", path)
            answer = link.getresponse()
            assert answer.read() and answer.status == 200, answer.status


def cpu_us(broker: LogMQServer, path: str, count: int) -> float:
    before_s = broker.cpu_s()
    get(broker, path, count)
    return (broker.cpu_s() - before_s) / count * 1e6


def registry(run: Run) -> Rows:
    for count in (1, 25_000, 100_000):
        with run.temporary() as directory:
            (directory / "logmq").mkdir()
            asyncio.run(fill(directory / "logmq", run.count(count)))
            with LogMQServer(directory) as broker, broker.client() as client:
                client.ping()
                figures = {"ready, s": time.monotonic() - broker.started_s}
                get(broker, "/schemas/ids/1")
                figures["first lookup, s"] = time.monotonic() - broker.started_s
                figures["memory, MiB"] = broker.memory_bytes() / MIB
                for path in ("/schemas/ids/1", "/readyz"):
                    figures[f"GET {path}: CPU, µs"] = cpu_us(broker, path, run.count(3000))
        yield from column(f"{count:,} stored", figures)
