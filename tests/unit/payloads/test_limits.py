"""Small inputs that expand to large values: the response, the work and the memory are limited."""

import asyncio
import json
import threading
from pathlib import Path
from typing import Any

import msgspec
import pytest
from google.protobuf import descriptor_pb2
from tests.support.clocks import SplitClock

from logmq.config.payload_encoding import PayloadEncoding
from logmq.limits import DECODING_THREADS_MAX
from logmq.payloads import budget
from logmq.payloads.avro import AvroSchema
from logmq.payloads.avro.source import AvroInput
from logmq.payloads.decoder import Decoder
from logmq.payloads.fields import DecodedPayload
from logmq.records.records import BatchRecord, varint

SIZE_MAX = 100_000
AUTO = PayloadEncoding("auto")


@pytest.fixture(autouse=True)
def small_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budget, "DECODED_SIZE_MAX", SIZE_MAX)


async def decode(
    directory: Path, encoding: str, *values: bytes, decoder: Decoder | None = None
) -> list[DecodedPayload]:
    records = [BatchRecord(0, 0, None, value) for value in values]
    decoder = decoder or Decoder(SplitClock(), None, None, directory)
    return [value for _, value in await decoder.decode(records, AUTO, PayloadEncoding.parse(encoding))]


def array_file(directory: Path, items: Any) -> str:
    (directory / "array.avsc").write_text(json.dumps({"type": "array", "items": items}))
    return "avro:array.avsc"


@pytest.mark.parametrize(
    ("items", "item"),
    [
        ({"type": "enum", "name": "E", "symbols": ["S" * 200]}, b"\0"),
        ({"type": "bytes", "logicalType": "decimal", "scale": 200}, b"\2\1"),
        ("string", varint(30) + b"\1" * 30),
    ],
    ids=["enum", "decimal", "escapes"],
)
async def test_the_limit_applies_to_the_json_size_of_avro(tmp_path: Path, items: Any, item: bytes) -> None:
    """A thousand items of some 200 characters are too many, a hundred are not."""
    few, many = await decode(
        tmp_path, array_file(tmp_path, items), *[varint(n) + item * n + b"\0" for n in (100, 1000)]
    )
    assert (few.problem, len(json.loads(bytes(few.value)))) == (None, 100)
    assert "larger than" in (many.problem or "")


async def test_protobuf_enum_names_count_against_the_limit(tmp_path: Path) -> None:
    """One byte can select a name of any length."""
    file = descriptor_pb2.FileDescriptorProto(name="a.proto", syntax="proto3")
    file.enum_type.add(name="E").value.add(name="S" * 200, number=0)
    file.message_type.add(name="M").field.add(name="e", number=1, label=3, type=14, type_name=".E")
    (tmp_path / "a.desc").write_bytes(descriptor_pb2.FileDescriptorSet(file=[file]).SerializeToString())
    few, many = await decode(tmp_path, "protobuf:a.desc:M", b"\x08\0" * 100, b"\x08\0" * 1000)
    assert few.problem is None
    assert "larger than" in (many.problem or "")


async def test_values_that_fail_to_decode_use_up_the_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hundred values that fail at their end are little more work than one."""
    taken: list[int] = []
    take = AvroInput.take
    monkeypatch.setattr(AvroInput, "take", lambda source, size: taken.append(size) or take(source, size))
    found = await decode(tmp_path, array_file(tmp_path, "boolean"), *[varint(5_000) + bytes(5_000) + b"\0!"] * 100)
    assert all(each.problem for each in found)
    assert len(taken) == 5_000


async def test_msgpack_that_could_exceed_the_budget_is_not_parsed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each byte of MessagePack may be a map."""
    monkeypatch.setattr(msgspec.msgpack, "decode", lambda _: pytest.fail("it was parsed"))
    (found,) = await decode(tmp_path, "msgpack", b"\xdc\x27\x10" + b"\x80" * 10_000)
    assert "larger than" in (found.problem or "")


async def test_cancelling_readers_stops_their_decoding(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those that have a thread give up within their first value, and the others never start."""
    begun, ended, cancelled = threading.Semaphore(0), threading.Semaphore(0), threading.Event()
    results: list[Any] = []
    real = AvroSchema.decode

    def held(schema: AvroSchema, data: bytes, left: budget.DecodingBudget) -> Any:
        begun.release()
        cancelled.wait(20)
        try:
            results.append(real(schema, data, left))
        finally:
            ended.release()

    monkeypatch.setattr(AvroSchema, "decode", held)
    decoder, encoding = Decoder(SplitClock(), None, None, tmp_path), array_file(tmp_path, "null")
    readers = [asyncio.create_task(decode(tmp_path, encoding, b"\2\0", decoder=decoder)) for _ in range(6)]
    for _ in range(DECODING_THREADS_MAX):
        assert await asyncio.to_thread(begun.acquire, timeout=20)
    for reader in readers:
        reader.cancel()
    await asyncio.wait(readers)
    cancelled.set()
    for _ in range(DECODING_THREADS_MAX):
        assert await asyncio.to_thread(ended.acquire, timeout=20)
    assert (results, begun.acquire(blocking=False)) == ([], False)
