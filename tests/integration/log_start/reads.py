"""Every way to read a log, and what it must return for those of trimmed_logs.py."""

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime
from itertools import islice
from typing import Any, NamedTuple
from uuid import uuid4

from click.testing import CliRunner
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import OffsetSpec
from tests.integration.line_client import LineClient
from tests.integration.log_start.trimmed_logs import (
    BASE_MS,
    DELETED_COUNT,
    KEPT,
    KEYED_NAMES,
    KEYS,
    LATEST_KEPT,
    NAMES,
    TIMES_MS,
    VALUES,
    Server,
    offsets_of,
)
from tests.support import raw_requests

import logmq
from logmq.cli.app import load_command

BATCH_NAMES = [name for name in NAMES if name != "plain"]
STREAM_NAMES = [name for name in BATCH_NAMES if name != "compacted"]
UNMARKED_NAMES = [name for name in KEYED_NAMES if name != "transactional"]
"""In a cluster, the marker that ends a transaction has the latest timestamp."""
BETWEEN_MS = TIMES_MS[2]
"""The time of a deleted message. The first kept one that is not older is the second."""
BETWEEN = datetime.fromtimestamp(BETWEEN_MS / 1000, UTC)
BEFORE = datetime.fromtimestamp(BASE_MS / 1000, UTC)


class Read(NamedTuple):
    run: Callable[[Server, str], Any]
    expected: Any = KEPT
    names: list[str] = NAMES
    """The topics to which it applies."""


def new_name() -> str:
    return uuid4().hex


def last_deleted(name: str) -> int:
    return offsets_of(name)[DELETED_COUNT - 1]


# -- text --------------------------------------------------------------------------------------------------------------


def text(command: str) -> Callable[[Server, str], list[bytes]]:
    """The payloads in the answer, or the code of its error."""

    def run(server: Server, name: str) -> list[bytes]:
        with LineClient(server.port) as client:
            client.send(command.format(topic=name, group=new_name(), deleted=last_deleted(name)).encode() + b"\n")
            client.end()
            lines = client.rest().splitlines()
        errors = [line.split()[1] for line in lines if line.startswith(b"ERR ")]
        return errors or [line[line.index(b"message ") :] for line in lines if b"message " in line]

    return run


# -- HTTP --------------------------------------------------------------------------------------------------------------


def values_in(records: list[dict[str, Any]]) -> list[bytes]:
    return [record["value"].encode() for record in records]


def records(offset: object) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        return values_in(server.http.get(f"/topics/{name}/records", params={"offset": offset}).json()["records"])

    return run


def records_from_deleted(server: Server, name: str) -> str:
    return server.http.get(f"/topics/{name}/records", params={"offset": last_deleted(name)}).json()["code"]


def each_offset(server: Server, name: str) -> list[bytes]:
    responses = [server.http.get(f"/topics/{name}/records/{offset}") for offset in offsets_of(name)]
    return [response.content for response in responses if response.is_success]


def each_key(server: Server, name: str) -> list[bytes]:
    responses = [server.http.get(f"/topics/{name}/keys/{key}") for key in KEYS]
    return values_in([response.json() for response in responses if response.is_success])


def events(server: Server, path: str, **parameters: object) -> Iterator[dict[str, Any]]:
    with server.http.stream("GET", path, params=parameters, headers={"accept": "text/event-stream"}) as response:
        yield from (json.loads(line[5:]) for line in response.iter_lines() if line.startswith("data:"))


def search(**parameters: object) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        found = events(server, f"/topics/{name}/search", query="message", **parameters)
        return values_in([event for event in found if "value" in event])

    return run


def scanned_count(server: Server, name: str) -> int:
    *_, end = events(server, f"/topics/{name}/search", query="absent")
    return end["scanned_records"]


def stream(offset: object) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        with closing(events(server, f"/topics/{name}/stream", offset=offset)) as found:
            return values_in(list(islice((event for event in found if "value" in event), len(KEPT))))

    return run


def durable_stream(server: Server, name: str) -> bytes:
    server.http.put(f"/streams/{name}", headers={"content-type": "text/plain"}).raise_for_status()
    return server.http.get(f"/streams/{name}?offset=-1").content


def forked_stream(server: Server, name: str) -> bytes:
    fork = new_name()
    server.http.put(f"/streams/{name}", headers={"content-type": "text/plain"}).raise_for_status()
    server.http.put(f"/streams/{fork}", headers={"stream-forked-from": f"/streams/{name}"}).raise_for_status()
    return server.http.get(f"/streams/{fork}?offset=-1").content


def record_count(server: Server, name: str) -> int:
    return server.http.get(f"/topics/{name}").json()["record_count"]


def copy(**fields: object) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        target = new_name()
        server.http.post(f"/topics/{name}/copies", json={"to": target, **fields}).raise_for_status()
        return sorted(read()(server, target))

    return run


# -- Kafka -------------------------------------------------------------------------------------------------------------


def fetch(offset: int) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        settings = {"group.id": new_name(), "auto.offset.reset": "earliest", "fetch.wait.max.ms": 10}
        with closing(Consumer({"bootstrap.servers": server.address, **settings})) as consumer:
            consumer.assign([TopicPartition(name, 0, offset)])
            return [message.value() for message in consumer.consume(len(KEPT), 30)]

    return run


def fetched_bytes(server: Server, name: str) -> list[bytes]:
    """The values in a response, including those that a consumer would skip."""
    metadata = server.kafka.list_topics(name, 30)
    leader = metadata.brokers[metadata.topics[name].partitions[0].leader]
    with LineClient(leader.port) as client:
        client.send(raw_requests.fetch(name.encode(), offsets_of(name)[DELETED_COUNT]))
        response = client.exactly(int.from_bytes(client.exactly(4)))
    return [value for value in VALUES if value in response]


def list_offsets(spec: OffsetSpec) -> Callable[[Server, str], bytes | None]:
    """The value at the offset in the answer."""

    def run(server: Server, name: str) -> bytes | None:
        (answer,) = server.kafka.list_offsets({TopicPartition(name, 0): spec}).values()
        return dict(zip(offsets_of(name), VALUES, strict=True)).get(answer.result(30).offset)

    return run


# -- Python ------------------------------------------------------------------------------------------------------------


def read(**range: Any) -> Callable[[Server, str], list[bytes]]:
    return lambda server, name: [message.value for message in server.python.topic(name).read(**range)]


def read_from_deleted(server: Server, name: str) -> list[bytes] | None:
    with suppress(logmq.OffsetOutOfRange):
        return read(start=last_deleted(name))(server, name)
    return None


def read_async(server: Server, name: str) -> list[bytes]:
    async def run() -> list[bytes]:
        async with logmq.AsyncClient(server.address) as client:
            return [message.value async for message in client.topic(name).read()]

    return asyncio.run(run())


def subscribe(server: Server, name: str, group: str | None = None) -> list[bytes]:
    with server.python.topic(name).subscribe(group, timeout=30) as messages:
        return [message.value for message in islice(messages, len(KEPT))]


def group_left_behind(server: Server, name: str) -> str:
    """A group whose committed offset is that of a deleted message."""
    group = new_name()
    assert text(f"COMMIT {group} {{topic}} {{deleted}}")(server, name) == []
    return group


def get(server: Server, name: str) -> list[bytes]:
    return [message.value for key in KEYS if (message := server.python.topic(name).get(key)) is not None]


def histories(server: Server, name: str) -> list[bytes]:
    return [message.value for key in KEYS for message in server.python.topic(name).read(key=key)]


def table(server: Server, name: str) -> list[bytes]:
    with server.python.topic(name).table() as values:
        return sorted(values.values())


def wait_for_deleted_key(server: Server, name: str) -> object:
    return server.python.topic(name).get(KEYS[DELETED_COUNT - 1], timeout=0.05)


def embedded(server: Server, name: str) -> list[bytes]:
    return [message.payload for message in server.python.read(name)]


def embedded_follow(server: Server, name: str) -> list[bytes]:
    return [message.payload for message in islice(server.python.follow(name, "earliest"), len(KEPT))]


# -- queues ------------------------------------------------------------------------------------------------------------


def jobs(**settings: Any) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        group = new_name()
        server.python.queue(group, name).configure(**settings)
        values = []
        with server.python.topic(name).jobs(group, timeout=30) as taken:
            for job in islice(taken, len(KEPT)):
                values.append(job.value)
                job.done()
        return values

    return run


def listed_jobs(server: Server, name: str) -> list[bytes]:
    group = new_name()
    server.http.put(f"/groups/{group}/queues/{name}").raise_for_status()
    return [job.message.value for job in server.python.queue(group, name).list_jobs("ready")]


def taken_over_http(server: Server, name: str) -> list[bytes]:
    answer = server.http.post(f"/groups/{new_name()}/queues/{name}/take?count=10&timeout_ms=30000").json()
    return values_in([job["record"] for job in answer["jobs"]])


# -- the command line --------------------------------------------------------------------------------------------------


def command(name: str, *arguments: str) -> list[bytes]:
    """The lines that a command prints."""
    result = CliRunner().invoke(load_command(name), arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout_bytes.splitlines()


def consume(*options: str) -> Callable[[Server, str], list[bytes]]:
    def run(server: Server, name: str) -> list[bytes]:
        given = [option.format(group=new_name()) for option in options]
        return command("consume", name, f"--server={server.port}", *given)

    return run


READS = {
    "text consume": Read(text("CONSUME {topic} earliest 10")),
    "text consume deleted": Read(text("CONSUME {topic} {deleted}"), [b"OUT_OF_RANGE"]),
    "text follow": Read(text("FOLLOW {topic} earliest")),
    "http records": Read(records("earliest")),
    "http records deleted": Read(records_from_deleted, "OFFSET_OUT_OF_RANGE"),
    "http tail": Read(records(-4), KEPT[-4:]),
    "http long tail": Read(records(-7)),
    "http early time": Read(records(f"@{BASE_MS}")),
    "http time": Read(records(f"@{BETWEEN_MS}"), KEPT[1:], KEYED_NAMES),
    "http deleted time": Read(records(f"@{max(TIMES_MS)}"), [], KEYED_NAMES),
    "http offsets": Read(each_offset),
    "http keys": Read(each_key, KEPT, KEYED_NAMES),
    "http search": Read(search()),
    "http search decoded": Read(search(decode="true")),
    "http search count": Read(scanned_count, len(KEPT)),
    "http stream": Read(stream("earliest")),
    "http stream tail": Read(stream(-7)),
    "http durable stream": Read(durable_stream, b"".join(KEPT), STREAM_NAMES),
    "http forked stream": Read(forked_stream, b"".join(KEPT), STREAM_NAMES),
    "http record count": Read(record_count, len(KEPT), KEYED_NAMES),
    "copy": Read(copy()),
    "copy tail": Read(copy(**{"from": "-7"})),
    "copy repartitioned": Read(copy(partitions=2)),
    "copy as batch": Read(copy(format="batch"), KEPT, ["plain"]),
    "copy as plain": Read(copy(format="plain"), KEPT, ["converted"]),
    "kafka fetch": Read(fetch(OFFSET_BEGINNING)),
    "kafka fetch deleted": Read(fetch(1)),
    "kafka fetched bytes": Read(fetched_bytes),
    "kafka earliest": Read(list_offsets(OffsetSpec.earliest()), KEPT[0], BATCH_NAMES),
    "kafka early time": Read(list_offsets(OffsetSpec.for_timestamp(BASE_MS)), KEPT[0], BATCH_NAMES),
    "kafka time": Read(list_offsets(OffsetSpec.for_timestamp(BETWEEN_MS)), KEPT[1], KEYED_NAMES),
    "kafka largest time": Read(list_offsets(OffsetSpec.max_timestamp()), LATEST_KEPT, UNMARKED_NAMES),
    "python read": Read(read()),
    "python read deleted": Read(read_from_deleted, None),
    "python read async": Read(read_async),
    "python tail": Read(read(start=-4), KEPT[-4:]),
    "python long tail": Read(read(start=-7)),
    "python until": Read(read(until=-4), KEPT[:-4]),
    "python until deleted": Read(read(until=-7), []),
    "python early time": Read(read(start=BEFORE)),
    "python time": Read(read(start=BETWEEN), KEPT[1:], KEYED_NAMES),
    "python subscribe": Read(subscribe),
    "python group": Read(lambda server, name: subscribe(server, name, new_name())),
    "python group behind": Read(lambda server, name: subscribe(server, name, group_left_behind(server, name))),
    "python lag": Read(lambda server, name: server.python.lag(group_left_behind(server, name), name), 5, KEYED_NAMES),
    "python get": Read(get, KEPT, KEYED_NAMES),
    "python history": Read(histories, KEPT, KEYED_NAMES),
    "python table": Read(table, KEPT, ["compacted"]),
    "python get waiting": Read(wait_for_deleted_key, None, KEYED_NAMES),
    "queue python": Read(jobs()),
    "queue key order": Read(jobs(key_order=True)),
    "queue listing": Read(listed_jobs),
    "queue http": Read(taken_over_http),
    "queue text": Read(text("TAKE {group} {topic} count=10 wait=30s")),
    "command consume": Read(consume()),
    "command consume keys": Read(consume("--format=%k\\n"), [key.encode() for key in KEYS[3:]], KEYED_NAMES),
    "command tail": Read(consume("--from=-7")),
    "command time": Read(consume("--from=1h")),
    "command grep": Read(consume("--grep=message")),
    "command decode": Read(consume("--decode")),
    "command group": Read(consume("--group={group}")),
}
EMBEDDED_READS = {"read": Read(embedded), "follow": Read(embedded_follow)}
"""For a server whose Python client is the broker itself."""
