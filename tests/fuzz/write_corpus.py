"""`python -m tests.fuzz.write_corpus` regenerates the corpus: valid inputs of each kind, made by the encoders.

What a campaign found is added to it by hand, under a name that tells what it was.
"""

import dataclasses
import io
import json
import struct
from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Union, get_args, get_origin, get_type_hints
from uuid import UUID

import msgspec
from kio.serial import entity_writer
from tests.fuzz.target import CORPUS
from tests.support.batches import with_producer
from tests.unit.protocols.kafka.kafka_session import batch, fetch_fields, framed, produce_fields
from tests.unit.protocols.kafka.kafka_session import encode_request as encode_fields
from tests.unit.protocols.kafka.share_requests import share_fields

from logmq.protocols.kafka.api import APIS, Api
from logmq.protocols.kafka.schemas import request_schema
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Appended
from logmq.storage.local import checkpoint, index, journal
from logmq.storage.local.checkpoint import Checkpoint, LogCheckpoint
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.journal import FileHeader, JournalPart, PartKind
from logmq.storage.producers import Remembered
from logmq.storage.transactions import AbortEntry, LogTransactions, Undecided
from logmq.wire.job_messages import ACKNOWLEDGE_JOBS, TAKE_JOBS, JobsRequest
from logmq.wire.jobs import Ack, Outcome, TakeRequest
from logmq.wire.protocol import PROTOCOL

Inputs = Iterator[tuple[str, bytes]]
_NOW_MS = 1_700_000_000_000


def text() -> Inputs:
    """Sessions of the text protocol."""
    sessions = {
        "produce": b"PRODUCE t hello\nPRODUCE t/1 world and all\nPRODUCE u x\n",
        "produce-run": b"PRODUCE t a\n" * 8 + b"produce t b\n",
        "write": b"WRITE t 11\nhello\nworld\nWRITE t/3 0\n\nWRITE t 3\r\nabc\r\n",
        "write-too-large": b"WRITE t 2000\n" + b"x" * 2000 + b"\nPING\n",
        "consume": b"CONSUME t 0\nCONSUME t 4\nCONSUME t 0 10\nCONSUME t/2 earliest 5\nCONSUME t latest\n",
        "follow": b"FOLLOW t 0\n\nFOLLOW t/1 latest\nPING\n",
        "topics": b"CREATE t 3 retention.ms=7d format=batch\nALTER t 4\nDESCRIBE t\nTOPICS\nDROP t\n",
        "groups": b"COMMIT g t 4\nCOMMITTED g t\nGROUPS\nGROUP g\nFORGET g\n",
        "jobs": b"TAKE g t\nTAKE g t count=5 wait=30s lock=1m worker=w%201 encoding=base64\nDONE g t 0-4-5f3a\n"
        b"RETRY g t 0-4-5f3a delay=10s -- busy\nREJECT g t 0-4-5f3a -- no\nEXTEND g t 0-4-5f3a lock=5m\n"
        b"CANCEL g t 0-4\n",
        "send": b"SEND t -- a\nSEND t/1 delay=1s key=k dedup=1 -- b -- c\nSEND t due=1893456000000 length=3\na\nb\n"
        b"SEND t delay=soon length=4\nPING\n",
        "others": b"PING\r\nHELP\nQUIT\n\n  \nNONSENSE\n",
        "long-line": b"PRODUCE t " + b"x" * 1200 + b"\nCONSUME " + b"y" * 1200 + b"\n",
    }
    yield from sessions.items()


def kafka() -> Inputs:
    """A request of each API in its oldest and newest version, and what clients send most."""
    for api in APIS.values():
        for version in {api.min_version, api.max_version}:
            yield f"{api.name}-{version}", _request(api, version)
    for version in (3, 9, 11):
        fields = produce_fields("t", batch(b"a", b"b"), batch(b"c", key=b"k"))
        yield f"produce-two-partitions-{version}", encode_fields("produce", version, fields)
    for version in (4, 12):
        yield f"fetch-two-partitions-{version}", encode_fields("fetch", version, fetch_fields("t", {0: 0, 1: 0}))
    yield (
        "share-session",
        _share_session(UUID("6c6f676d-7100-0000-8000-000000000002")),
    )  # the id of `t` in kafka_target.py
    take = TakeRequest({"t": None, "p": [0]}, "worker", 2, 10, 1000)
    acks = [Ack("t", 0, [0, 1], outcome, 0x5F3A, 1000, "busy") for outcome in Outcome]
    yield "take-jobs", _jobs_request(TAKE_JOBS, JobsRequest("w", [], take))
    yield "acknowledge-jobs", _jobs_request(ACKNOWLEDGE_JOBS, JobsRequest("w", acks, take))


def _jobs_request(key: int, request: JobsRequest) -> bytes:
    """One of LogMQ's own requests."""
    return framed(struct.pack(">hhih", key, PROTOCOL, 1, 4) + b"test" + msgspec.msgpack.encode(request))


def _share_session(topic_id: UUID) -> bytes:
    """A share consumer from its first heartbeat to the end of its session."""
    joining = {"group_id": "s", "member_id": "m", "member_epoch": 0, "subscribed_topic_names": ["t", "p"]}
    return b"".join(
        [
            encode_fields("share_group_heartbeat", 1, joining),
            encode_fields("share_fetch", 2, share_fields("s", "m", 0, topic_id)),
            encode_fields("produce", 9, produce_fields("t", batch(b"a", b"b", b"c"))),
            encode_fields("share_fetch", 1, share_fields("s", "m", 1, topic_id, ["0-1ar"])),
            encode_fields("share_acknowledge", 2, share_fields("s", "m", -1, topic_id, ["0n", "1-2x"])),
        ]
    )


def _request(api: Api, version: int) -> bytes:
    """A request with one of everything in it."""
    schema = request_schema(api.key, version)
    head = struct.pack(">hhih", api.key, version, 1, 4) + b"test" + (b"\x00" if version >= api.flexible_since else b"")
    body = io.BytesIO()
    entity_writer(schema)(body, _sample(schema))
    return framed(head + body.getvalue())


_NAMED: dict[str, Any] = {
    "name": "t", "topic": "t", "topics": "t", "topic_names": "t", "group_id": "g", "groups": "g", "key": "g",
    "partition": 0, "partition_index": 0, "index": 0, "partition_indexes": 0, "partitions": 0, "max_bytes": 100_000,
    "partition_max_bytes": 100_000, "count": 3, "num_partitions": 1, "replication_factor": 1, "acks": -1,
    "records": batch(b"value", key=b"key"), "transactional_id": None, "replica_id": -1, "resource_type": 2,
    "resource_name": "t", "assignments": None, "protocol_type": "consumer", "fetch_offset": 0, "offset": 0,
}  # fmt: skip
"""Values by name of the field, where one of the type alone would be refused at once."""


def _sample(message_type: Any) -> Any:
    hints = get_type_hints(message_type)
    return message_type(
        **{field.name: _value(field.name, hints[field.name]) for field in dataclasses.fields(message_type)}
    )


def _value(name: str, hint: Any) -> Any:
    origin, args = get_origin(hint), get_args(hint)
    if origin is Union:
        if name in _NAMED and _NAMED[name] is None:
            return None
        return _value(name, next(each for each in args if each is not type(None)))
    if origin is tuple:
        return (_value(name, args[0]),)
    if dataclasses.is_dataclass(hint):
        return _sample(hint)
    if name in _NAMED and isinstance(_NAMED[name], _kind(hint)):
        return _NAMED[name]
    return {str: "x", bytes: b"x", bool: False, float: 1.0, UUID: UUID(int=1), timedelta: timedelta(0)}.get(
        _kind(hint), 1
    )


def _kind(hint: Any) -> type:
    """The plain type behind kio's."""
    for kind in (str, bytes, bool, int, float, timedelta, UUID):
        if hint is kind or (isinstance(hint, type) and issubclass(hint, kind)) or _kind_of_new_type(hint) is kind:
            return kind
    return int


def _kind_of_new_type(hint: Any) -> Any:
    while hasattr(hint, "__supertype__"):
        hint = hint.__supertype__
    return hint


def batches() -> Inputs:
    """Batches of each compression, with keys, headers, nulls, and of an idempotent producer."""
    records = [
        BatchRecord(0, _NOW_MS, b"key", b"value", (("h", b"1"), ("empty", None))),
        BatchRecord(1, _NOW_MS + 5, None, b"x" * 200),
        BatchRecord(2, _NOW_MS + 9, b"k", None),
    ]
    for compression in Compression:
        yield compression.name.lower(), encode(records, compression)
    yield "one", batch(b"a")
    yield "two-batches", batch(b"a", b"b") + batch(b"c")
    yield "idempotent", with_producer(encode(records), 7, 0, 3)


def http() -> Inputs:
    """Requests, and connections of several."""
    host = b"Host: localhost\r\n"

    def request(line: str, body: bytes = b"", *headers: bytes) -> bytes:
        if body:
            headers = (*headers, b"Content-Type: application/json", b"Content-Length: %d" % len(body))
        lines = b"".join(header + b"\r\n" for header in headers)
        return line.encode() + b" HTTP/1.1\r\n" + host + lines + b"\r\n" + body

    records = json.dumps({"records": [{"value": "a", "key": "k", "headers": {"h": "1"}}, {"value": {"b": 1}}]}).encode()
    reads = [
        "/topics", "/topics/t", "/topics/t/records?offset=earliest&count=10", "/topics/t/records/0?partition=1",
        "/topics/t/search?text=a&from=earliest", "/groups", "/groups/g", "/groups/g/offsets", "/broker",
        "/broker/statistics", "/healthz",
        "/metrics", "/openapi.json", "/v3/clusters", "/topics/t/stream?offset=earliest", "/streams/t", "/v1/stream/t",
        "/topics/t/records?timeout_ms=10000&offset=latest", "/docs", "/", "/queues", "/groups/w/settings",
        "/groups/w/queues/t/jobs?state=ready&after=0-0&limit=5&decode=true",
    ]  # fmt: skip
    for path in reads:
        name = path.strip("/").partition("?")[0].replace("/", "-") or "front"
        yield f"get-{name}{'-query' if '?' in path else ''}", request(f"GET {path}")
    yield "produce", request("POST /topics/t/records", records)
    yield (
        "produce-lines",
        request("POST /topics/t/records", b'{"value":1}\n{"value":2}\n').replace(b"json", b"x-ndjson"),
    )
    yield "produce-rest-proxy", request("POST /topics/t", records).replace(b"/json", b"/vnd.kafka.json.v2+json")
    chunked = b'5\r\n{"val\r\n6;x=y\r\nue": 1\r\n1\r\n}\r\n0\r\nA: b\r\n\r\n'
    yield (
        "produce-chunked",
        request("POST /topics/t/records", b"", b"Content-Type: application/json", b"Transfer-Encoding: chunked")
        + chunked,
    )
    yield "create", request("POST /topics", b'{"name": "u", "partitions": 2, "settings": {"retention.ms": "1000"}}')
    yield "commit", request("PUT /groups/g/offsets", b'{"offsets": [{"topic": "t", "partition": 0, "offset": 0}]}')
    yield "reset", request("POST /groups/g/reset", b'{"topic": "t", "to": "earliest"}')
    yield "alter", request("PATCH /topics/t", b'{"settings": {"retention.ms": null}}')
    queue = "POST /groups/w/queues/t"
    yield "produce-job", request("POST /topics/t/records", b'{"value": 1, "delay_ms": 5, "dedup_id": "a"}')
    yield "take", request(f"{queue}/take?count=2&timeout_ms=10000&lock_ms=100&worker=w")
    yield "done", request(f"{queue}/done", b'{"receipts": ["0-0-5f3a", "1-7-1"]}')
    yield "retry", request(f"{queue}/retry", b'{"receipt": "0-0-5f3a", "delay_ms": 10, "reason": "busy"}')
    yield "jobs-retry", request(f"{queue}/jobs/retry", b'{"states": ["failed", "delayed"]}')
    yield "jobs-cancel", request(f"{queue}/jobs/cancel", b'{"ids": ["0-0", "1-99"]}')
    yield "group-settings", request("PATCH /groups/w/settings", b'{"settings": {"queue.backoff.ms": "1s"}}')
    yield "drop", request("DELETE /topics/u")
    yield "stream-create", request("PUT /v1/stream/s", b"", b"Content-Type: text/plain")
    yield "stream-append", request("POST /v1/stream/s", b'"x"')
    yield "pipelined", request("GET /topics") * 3 + request("POST /topics/t/records", records) + request("GET /none")
    yield "expect", request("POST /topics/t/records", b'{"value": 1}', b"Expect: 100-continue")
    yield "options", request("OPTIONS /topics", b"", b"Origin: http://localhost", b"Access-Control-Request-Method: PUT")
    upgrade = (b"Upgrade: websocket", b"Connection: Upgrade", b"Sec-WebSocket-Version: 13")
    key = b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="
    frames = b"\x81\x85\x01\x02\x03\x04iggh\x6e\x89\x80\x00\x00\x00\x00\x88\x82\x00\x00\x00\x00\x03\xe8"
    yield "websocket", request("GET /topics/t/stream", b"", *upgrade, key) + frames


def journal_files() -> Inputs:
    """Journal files with commits of each kind of part, and the beginnings of an older use behind them."""
    header = journal.encode_header(FileHeader(7, 5))
    inline = JournalPart(1, 0, 0, 0, 11, 11, 99, PartKind.INLINE)
    span = JournalPart(2, 0, 100, 100, 1, 300_000, 98, PartKind.SPAN)
    trim = JournalPart(1, 0, 0, 10, 0, 0, 0, PartKind.TRIM)

    def record(commit: int, data: bytes, *parts: JournalPart) -> bytes:
        table = [journal.encode_part(*part) for part in parts]
        encoded = journal.encode_record(7, commit, commit - 1, _NOW_MS, table, len(data)) + data
        return encoded + bytes(-len(encoded) % 8)

    yield "header", header + bytes(64)
    yield "inline", header + record(5, b"hello world", inline) + bytes(32)
    yield (
        "several",
        header + record(5, b"hello world", inline) + record(6, b"", span) + record(7, b"", trim) + bytes(40),
    )
    yield "many-parts", header + record(5, b"x" * 110, *[inline] * 10) + record(6, b"hello world", inline)
    damaged = bytearray(header + record(5, b"hello world", inline) + record(6, b"hello world", inline))
    damaged[50] ^= 4
    yield "damaged-record", bytes(damaged)
    yield "damaged-header", bytes((header[0] ^ 2,)) + header[1:] + record(5, b"hello world", inline)


def index_files() -> Inputs:
    """Index files, whole and with a damaged entry."""
    entries = [IndexEntry(100 * n, 100 * n, _NOW_MS + n, 0xDEADBEEF - n) for n in range(1, 12)]
    whole = index.encode_header(0) + b"".join(map(index.encode_entry, entries))
    yield "empty", index.encode_header(12_345)
    yield "whole", whole
    yield "damaged-entry", whole[:70] + b"\xff" + whole[71:]


def checkpoint_files() -> Inputs:
    """Checkpoints without logs, with logs, with producers, and with transactions."""
    remembered = tuple(Remembered(n, n, Appended(n, n + 1, _NOW_MS)) for n in range(5))
    logs = {
        1: LogCheckpoint(0, 0, 1_000, 1_000, _NOW_MS),
        2: LogCheckpoint(5, 500, 900, 400, _NOW_MS, ((7, 0, remembered), (8, 3, remembered[:1]))),
    }
    yield "empty", checkpoint.encode(checkpoint.EMPTY)
    yield "logs", checkpoint.encode(Checkpoint(12, _NOW_MS, {1: logs[1]}))
    yield "producers", checkpoint.encode(Checkpoint(13, _NOW_MS, logs))
    known = LogTransactions({7: Undecided(6, 8), 8: Undecided(9, 10)}, [AbortEntry(5, 0, 9, 6)], 1, 10, 5)
    yield "transactions", checkpoint.encode(Checkpoint(14, _NOW_MS, {2: logs[2]._replace(transactions=known)}))


WRITERS = {
    "text": text,
    "kafka": kafka,
    "batches": batches,
    "http": http,
    "journal": journal_files,
    "index": index_files,
    "checkpoint": checkpoint_files,
}


def main() -> None:
    """Write all of it. Other files that are there stay."""
    for target, inputs in WRITERS.items():
        directory = CORPUS / target
        directory.mkdir(parents=True, exist_ok=True)
        for name, data in inputs():
            (directory / name).write_bytes(data)
        print(f"{target}: {len(list(directory.iterdir()))} inputs")


if __name__ == "__main__":
    main()
