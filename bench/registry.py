"""What the schema registry costs: `python bench/registry.py`.

lookup   the broker's processor time for a lookup by id, compared with that for `GET /readyz`. The goal is twice that
start    with 100,000 versions, the time until the broker is ready, compared with one version. The goal is two seconds
         more. The first lookup, which loads the table while other clients are served, is shown too
memory   what the loaded table takes, compared with the schemas' text, for a quarter of the versions and for all
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

sys.path[0] = str(Path(__file__).parents[1])

from tests.integration.broker import BrokerProcess  # noqa: E402
from tests.unit.protocols.kafka.kafka_session import stage  # noqa: E402

from logmq.broker.registry.contents import Content  # noqa: E402
from logmq.broker.registry.table import Row, Schema, Version  # noqa: E402
from logmq.limits import MIB  # noqa: E402

VERSIONS_PER_SUBJECT = 10
REQUEST_COUNT = 3000
ROUND_COUNT = 3
LOOKUP_RATIO_MAX = 2.0
START_EXTRA_MAX_S = 2.0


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


def get(broker: BrokerProcess, path: str, count: int = 1) -> None:
    with closing(HTTPConnection("127.0.0.1", broker.port, timeout=60)) as link:
        for _ in range(count):
            link.request("GET", path)
            answer = link.getresponse()
            assert answer.read() and answer.status == 200, answer.status


def cpu_us(broker: BrokerProcess, path: str) -> float:
    before_s = broker.cpu_s()
    get(broker, path, REQUEST_COUNT)
    return (broker.cpu_s() - before_s) / REQUEST_COUNT * 1e6


def start(directory: Path) -> tuple[float, float, int]:
    """The seconds until a broker is ready and until it has answered a lookup, and its memory then."""
    began_s = time.monotonic()
    with BrokerProcess(directory, anew=True) as broker:
        ready_s = time.monotonic() - began_s
        get(broker, "/schemas/ids/1")
        return ready_s, time.monotonic() - began_s, broker.memory_bytes()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=100_000, help="number of versions")
    count = parser.parse_args().count
    with tempfile.TemporaryDirectory() as path:
        starts = {}
        for size in (1, count // 4, count):
            directory = Path(path) / str(size)
            directory.mkdir()
            asyncio.run(fill(directory, size))
            starts[size] = ready_s, answered_s, memory = [
                median(column) for column in zip(*[start(directory) for _ in range(ROUND_COUNT)], strict=True)
            ]
            print(f"{size} versions: ready after {ready_s:.2f} s, first lookup after {answered_s:.2f} s", end="; ")
            print(f"{(memory - starts[1][2]) / MIB:.0f} MiB more memory for {size * len(text_of(size)) / MIB:.0f} MiB")
        with BrokerProcess(directory) as broker:
            get(broker, "/schemas/ids/1")
            rounds = [(cpu_us(broker, "/schemas/ids/1"), cpu_us(broker, "/readyz")) for _ in range(ROUND_COUNT)]
    lookup_us, ready_us = map(median, zip(*rounds, strict=True))
    print(f"processor time: {lookup_us:.0f} us for a lookup by id, {ready_us:.0f} us for /readyz")
    is_quick = starts[count][0] - starts[1][0] <= START_EXTRA_MAX_S
    return 0 if is_quick and lookup_us <= LOOKUP_RATIO_MAX * ready_us else 1


if __name__ == "__main__":
    sys.exit(main())
