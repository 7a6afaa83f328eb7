"""Decoding records for display: choosing the encoding, fetching schemas, and reporting failures."""

import asyncio
import base64
import copy
import io
import json
import ssl
from pathlib import Path
from typing import Any
from uuid import UUID

import fastavro
import pytest
from fastavro.schema import fingerprint, to_parsing_canonical_form
from tests.support.certificates import Authority
from tests.support.clocks import SplitClock
from tests.unit.payloads.schema_registry import SchemaRegistry, schema_registry
from tests.unit.payloads.shop import SHOP, descriptor_file, in_registry, message

from logmq.config.payload_encoding import PayloadEncoding
from logmq.payloads.avro import AvroSchema
from logmq.payloads.decoder import Decoder
from logmq.payloads.fields import DecodedPayload
from logmq.payloads.schema_files import SchemaFiles
from logmq.payloads.schemas import UNEXPECTED
from logmq.records.records import BatchRecord

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
FIVE = b"\x0a"


def framed(number: int, data: bytes) -> bytes:
    return b"\0" + number.to_bytes(4, "big") + data


def binary(data: bytes) -> dict[str, str]:
    return {"base64": base64.b64encode(data).decode()}


async def decode_all(decoder: Decoder, records: list[BatchRecord], encoding: str = "auto") -> list[DecodedPayload]:
    """The values, as a client reads them from the JSON."""
    found = await decoder.decode(records, PayloadEncoding("auto"), PayloadEncoding.parse(encoding))
    assert all((bytes(key.value), key.encoding) == (b'"k"', "text") for key, _ in found)
    return [copy.replace(value, value=json.loads(bytes(value.value))) for _, value in found]


async def decode(decoder: Decoder, value: bytes | None, encoding: str = "auto", **headers: bytes) -> DecodedPayload:
    """One value."""
    return (await decode_all(decoder, [BatchRecord(0, 0, b"k", value, tuple(headers.items()))], encoding))[0]


def decoder_for(registry: SchemaRegistry | None = None, schema_dir: Path | None = None, clock: Any = None) -> Decoder:
    return Decoder(clock or SplitClock(), registry and registry.address, None, schema_dir)


@pytest.mark.parametrize(
    ("data", "encoding", "value"),
    [
        (None, None, None),
        (b"", "text", ""),
        (b"Garc\xc3\xada", "text", "García"),
        (b"12", "text", "12"),
        (b"\0\0\0\7", "binary", binary(b"\0\0\0\7")),
        (b"\xff", "binary", binary(b"\xff")),
    ],
)
async def test_detects_text_and_binary(data: bytes | None, encoding: str, value: Any) -> None:
    assert await decode(decoder_for(), data) == DecodedPayload(value, encoding)


async def test_detects_json_by_content_and_msgpack_by_header() -> None:
    """Objects and lists count as JSON, also after a schema id."""
    for data in (b'{"a": 1}', framed(7, b'{"a": 1}')):
        found = await decode(decoder_for(), data)
        assert (found.value, found.encoding, found.problem) == ({"a": 1}, "json", None)
    assert (await decode(decoder_for(), b"\x81\xa1a\x01")).encoding == "binary"
    found = await decode(decoder_for(), b"\x81\xa1a\x01", **{"content-type": b"application/msgpack"})
    assert found == DecodedPayload({"a": 1}, "msgpack")


async def test_a_schema_id_without_a_registry_names_the_missing_setting() -> None:
    found = await decode(decoder_for(), framed(7, FIVE))
    assert (found.encoding, found.problem) == ("binary", "id 7 of a schema registry wrote it; set schema_registry")


async def test_decodes_records_of_confluents_serializers() -> None:
    """The schema id is in the value or in a header. Each schema is fetched only once."""
    async with schema_registry() as registry:
        registry.add(ORDER)
        decoder = decoder_for(registry)
        assert await decode(decoder, framed(1, FIVE)) == DecodedPayload({"id": 5}, "avro", "Order, id 1")
        guid = registry.schemas[0]["guid"]
        header = {"__value_schema_id": b"\1" + UUID(guid).bytes}
        assert await decode(decoder, FIVE, **header) == DecodedPayload({"id": 5}, "avro", f"Order, guid {guid}")
        await decode(decoder, framed(1, FIVE))
        assert registry.asked == ["/schemas/ids/1", f"/schemas/guids/{guid}"]


async def test_decodes_json_and_protobuf_with_schemas_from_a_registry() -> None:
    """Protobuf schemas are fetched as descriptors."""
    async with schema_registry() as registry:
        registry.add({"title": "Order"}, schema_type="JSON")
        registry.add(in_registry(SHOP), schema_type="PROTOBUF")
        decoder = decoder_for(registry)
        found = await decode(decoder, framed(1, b"5"))
        assert (found.encoding, found.schema) == ("json", "Order, id 1")
        data = framed(2, b"\x04\x02\x00" + message("shop.Order.Line", sku="x"))
        assert await decode(decoder, data) == DecodedPayload(
            {"sku": "x", "count": 0}, "protobuf", "shop.Order.Line, id 2"
        )
        assert registry.asked[1:] == ["/schemas/ids/2", "/schemas/ids/2?format=serialized"]


async def test_referenced_schemas_are_fetched_recursively() -> None:
    """Each is fetched once, even if it is soft-deleted."""
    async with schema_registry() as registry:
        registry.add({"type": "enum", "name": "Land", "symbols": ["DE"]}, "a/land")
        land = {"name": "Land", "subject": "a/land", "version": 1}
        street = {"type": "record", "name": "Street", "fields": [{"name": "land", "type": "Land"}]}
        registry.add(street, "street", references=[land])
        order = {
            "type": "record", "name": "Order",
            "fields": [{"name": "from", "type": "Street"}, {"name": "land", "type": "Land"}],
        }  # fmt: skip
        registry.add(order, references=[{"name": "Street", "subject": "street", "version": 1}, land])
        registry.deleted = {1}
        found = await decode(decoder_for(registry), framed(3, b"\0\0"))
        assert found.value == {"from": {"land": "DE"}, "land": "DE"}
        references = [f"/subjects/{subject}/versions/1?deleted=true" for subject in ("street", "a%2Fland")]
        assert registry.asked == ["/schemas/ids/3", *references]


async def test_a_missing_schema_is_reported_and_retried_later() -> None:
    """Meanwhile the value is shown as it is stored."""
    clock = SplitClock()
    async with schema_registry() as registry:
        decoder = decoder_for(registry, clock=clock)
        for _ in range(2):
            found = await decode(decoder, framed(1, FIVE))
            assert found == DecodedPayload(
                binary(framed(1, FIVE)), "binary", None, f"{registry.address} has no schema 1"
            )
        assert len(registry.asked) == 1
        registry.add(ORDER)
        clock.seconds += 11
        assert (await decode(decoder, framed(1, FIVE))).value == {"id": 5}


def answer(head: str, body: str = "") -> bytes:
    return f"HTTP/1.1 {head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


@pytest.mark.parametrize(
    ("canned", "reason"),
    [
        (answer("302 Found\r\nLocation: http://127.0.0.1:1/"), "redirects elsewhere, which is not followed"),
        (answer("401 Unauthorized"), "refuses the user or password"),
        (answer("500 Oops"), "answered with status 500"),
        (answer("200 OK", "<html>"), "is not a schema registry"),
        (answer("200 OK", '{"schema": "{"}'), "the Avro schema is not JSON"),
        (answer("200 OK", '{"schema": "", "schemaType": "XML"}'), "of the unknown type 'XML'"),
        (b"SSH-2.0\r\n\r\n", "does not speak HTTP"),
        (b"", "closed the connection"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{", "closed the connection"),
    ],
)
async def test_an_invalid_registry_response_is_reported_with_the_record(canned: bytes, reason: str) -> None:
    """Redirects are not followed."""
    async with schema_registry() as registry:
        registry.canned = canned
        found = await decode(decoder_for(registry), framed(1, FIVE))
        assert found.encoding == "binary"
        assert reason in (found.problem or "")


async def test_a_failing_registry_is_not_asked_again_at_once() -> None:
    """For some seconds, lookups of any schema fail without a request."""
    async with schema_registry() as registry:
        registry.canned = answer("503 Busy")
        decoder = decoder_for(registry)
        for number in (1, 2, 3):
            assert "status 503" in ((await decode(decoder, framed(number, FIVE))).problem or "")
        assert len(registry.asked) == 1


async def test_an_unreachable_registry_is_reported() -> None:
    async with schema_registry() as registry:
        pass
    assert "cannot be reached: Connect" in ((await decode(decoder_for(registry), framed(1, FIVE))).problem or "")


async def test_an_unexpected_error_affects_only_its_record(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """It is logged with its traceback."""
    found = await decode(Decoder(SplitClock(), "http://a..b", None, None), framed(1, FIVE))
    assert (found.encoding, found.problem) == ("binary", UNEXPECTED)
    monkeypatch.setattr(AvroSchema, "decode", lambda *_: 1 // 0)
    async with schema_registry() as registry:
        registry.add(ORDER)
        assert (await decode(decoder_for(registry), framed(1, FIVE))).problem == UNEXPECTED
    assert [record.exc_info is not None for record in caplog.records] == [True, True]


async def test_the_registry_url_may_have_a_login_and_a_path() -> None:
    """The login is sent, but never shown in a message."""
    async with schema_registry() as registry:
        address = registry.address.replace("//", "//key:a%40b@") + "/apis/v7/"
        found = await decode(Decoder(SplitClock(), address, None, None), framed(1, FIVE))
        assert registry.asked == ["/apis/v7/schemas/ids/1"]
        assert "Authorization: Basic a2V5OmFAYg==" in registry.heads[0]
        assert found.problem == f"{registry.address}/apis/v7 has no schema 1"


async def test_the_certificate_of_the_registry_is_verified(tmp_path: Path) -> None:
    """The registry's certificate must be signed by the given authority."""
    authority = Authority(tmp_path)
    pair = authority.sign("localhost")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(pair.certificate, pair.key)
    async with schema_registry(ssl=context) as registry:
        registry.add(ORDER)
        address = f"https://localhost:{registry.port}"
        trusting = Decoder(SplitClock(), address, authority.file, None)
        assert (await decode(trusting, framed(1, FIVE))).value == {"id": 5}
        strict = Decoder(SplitClock(), address, None, None)
        assert "certificate verify failed" in ((await decode(strict, framed(1, FIVE))).problem or "")


async def test_decodes_with_schema_files(tmp_path: Path) -> None:
    """A changed file is read again. A value may begin with a schema id."""
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    decoder = decoder_for(schema_dir=tmp_path)
    for data in (FIVE, framed(7, FIVE)):
        assert await decode(decoder, data, "avro:order.avsc") == DecodedPayload({"id": 5}, "avro", "Order, order.avsc")
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER).replace("id", "number"))
    assert (await decode(decoder, FIVE, "avro:order.avsc")).value == {"number": 5}
    (tmp_path / "shop.desc").write_bytes(descriptor_file(SHOP))
    data = message("shop.Order.Line", sku="x")
    for each in (data, framed(7, b"\x04\x02\x00" + data)):
        found = await decode(decoder, each, "protobuf:shop.desc:shop.Order.Line")
        assert found == DecodedPayload({"sku": "x", "count": 0}, "protobuf", "shop.Order.Line, shop.desc")


async def test_avro_types_can_be_defined_in_other_files(tmp_path: Path) -> None:
    """A type that a schema file does not define is looked for in the file of its name."""
    fields = [{"name": "by", "type": "shop.Customer"}]
    (tmp_path / "order.avsc").write_text(json.dumps({"type": "record", "name": "Order", "fields": fields}))
    (tmp_path / "shop.Customer.avsc").write_text(json.dumps({**ORDER, "name": "shop.Customer"}))
    assert (await decode(decoder_for(schema_dir=tmp_path), FIVE, "avro:order.avsc")).value == {"by": {"id": 5}}


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "the file cannot be read: No such file or directory"),
        (b"Obj\x01\x04", "it has data, not a schema"),
        (b'syntax = "proto3";', "the Avro schema is not JSON"),
        (
            '{"type": "int"}'.encode("utf-16-le"),
            "has a NUL character, which is a sign of binary data or UTF-16; save it as UTF-8 without NUL characters",
        ),
        (b'{"type": "shop.Customer"}', "and there is no file shop.Customer.avsc"),
    ],
)
async def test_an_invalid_schema_file_is_reported(tmp_path: Path, content: bytes | None, reason: str) -> None:
    """The message names the file and the cause."""
    if content is not None:
        (tmp_path / "order.avsc").write_bytes(content)
    found = await decode(decoder_for(schema_dir=tmp_path), FIVE, "avro:order.avsc")
    assert (found.problem or "").startswith("order.avsc: ")
    assert reason in (found.problem or "")


async def test_reads_schema_files_saved_on_windows(tmp_path: Path) -> None:
    """A byte-order mark and CRLF are accepted."""
    (tmp_path / "order.avsc").write_bytes(json.dumps(ORDER, indent=1).replace("\n", "\r\n").encode("utf-8-sig"))
    assert (await decode(decoder_for(schema_dir=tmp_path), FIVE, "avro:order.avsc")).value == {"id": 5}


async def test_an_oversized_value_does_not_keep_others_from_being_decoded() -> None:
    """It is shown as it is stored."""
    async with schema_registry() as registry:
        registry.add({"type": "array", "items": "null"})
        bomb, small = framed(1, b"\x80\x80\x80\x80\x02"), framed(1, b"\x02\0")
        records = [BatchRecord(number, 0, b"k", value) for number, value in enumerate((small, bomb, small))]
        found = await decode_all(decoder_for(registry), records)
        assert [each.value for each in found] == [[None], binary(bomb), [None]]
        assert "larger than" in (found[1].problem or "")


async def test_concurrent_readers_share_one_schema_request() -> None:
    async with schema_registry() as registry:
        registry.add(ORDER)
        decoder = decoder_for(registry)
        await asyncio.gather(*[decode(decoder, framed(1, FIVE)) for _ in range(5)])
        assert len(registry.asked) == 1


async def test_json_is_validated_against_its_schema(tmp_path: Path) -> None:
    """A mismatch is shown with its reason and path. Schemas may refer to files in the same directory."""
    (tmp_path / "id.json").write_text('{"type": "integer"}')
    schema = {
        "title": "Order",
        "properties": {"ids": {"items": {"$ref": "https://example.com/id.json"}}, "name": {"pattern": "^(a+)+$"}},
    }
    (tmp_path / "order.json").write_text(json.dumps(schema))
    decoder = decoder_for(schema_dir=tmp_path)
    found = await decode(decoder, b'{"ids": [5]}', "json:order.json")
    assert (found.encoding, found.schema, found.problem) == ("json", "Order, order.json", None)
    found = await decode(decoder, b'{"ids": [5, "x"]}', "json:order.json")
    assert (found.value, found.encoding) == ({"ids": [5, "x"]}, "json")
    assert found.problem == 'it does not match its schema at .ids[1]: "x" is not of type "integer"'
    found = await decode(decoder, b'{"name": "' + b"a" * 10_000 + b'b"}', "json:order.json")
    assert (found.problem or "").endswith("...")
    found = await decode(decoder, b"[" * 500 + b"]" * 500, "json:order.json")
    assert "levels deep" in (found.problem or "")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ('{"type": "nonsense"}', "it is not a JSON Schema"),
        ('{"$ref": "https://example.com/other.json"}', "cannot be read"),
        ('{"items": {"$ref": "none.json"}}', "cannot be read"),
        ("{", "not JSON"),
    ],
)
async def test_an_invalid_json_schema_is_reported(tmp_path: Path, content: str, reason: str) -> None:
    """The message says what is wrong. A reference to a URL is not fetched."""
    (tmp_path / "order.json").write_text(content)
    found = await decode(decoder_for(schema_dir=tmp_path), b"{}", "json:order.json")
    assert reason in (found.problem or "")


@pytest.mark.parametrize(
    "framing",
    [
        lambda body: b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + body,
        lambda body: b"HTTP/1.0 200 OK\r\n\r\n" + body,
        lambda body: b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n" % (len(body), body),
        lambda body: b"HTTP/1.1 103 Early Hints\r\n\r\n" + answer("200 OK", body.decode()),
    ],
)
async def test_reads_registry_responses_with_any_http_framing(framing: Any) -> None:
    """Jetty ends a large response by closing the connection."""
    async with schema_registry() as registry:
        registry.canned = framing(json.dumps({"schema": json.dumps({**ORDER, "doc": "x" * 20_000})}).encode())
        assert (await decode(decoder_for(registry), framed(1, FIVE))).value == {"id": 5}


async def test_an_oversized_registry_response_is_refused() -> None:
    async with schema_registry() as registry:
        registry.canned = b"HTTP/1.1 200 OK\r\n\r\n" + b" " * 4_300_000
        assert "has more than 4194304 bytes" in ((await decode(decoder_for(registry), framed(1, FIVE))).problem or "")


async def test_a_forbidden_schema_does_not_block_others() -> None:
    """Registries grant rights for each subject."""
    async with schema_registry() as registry:
        registry.forbidden = {registry.add(ORDER)}
        registry.add(ORDER)
        decoder = decoder_for(registry)
        assert "to read /schemas/ids/1 (status 403)" in ((await decode(decoder, framed(1, FIVE))).problem or "")
        assert (await decode(decoder, framed(2, FIVE))).value == {"id": 5}


async def test_the_last_schema_id_header_wins() -> None:
    """A forwarded record has one from each serializer. It may hold a GUID or an id."""
    async with schema_registry() as registry:
        registry.add("int")
        registry.add(ORDER)
        first, last = [("__value_schema_id", b"\1" + UUID(each["guid"]).bytes) for each in registry.schemas]
        records = [
            BatchRecord(0, 0, b"k", FIVE, (first, last)),
            BatchRecord(1, 0, b"k", FIVE, (first, ("__value_schema_id", framed(2, b"")))),
            BatchRecord(2, 0, b"k", framed(2, FIVE), (first, ("__value_schema_id", None))),
        ]
        assert [each.value for each in await decode_all(decoder_for(registry), records)] == [{"id": 5}] * 3


@pytest.mark.parametrize("schema", ['"bytes"', '{"type": "bytes"}'])
async def test_avro_bytes_have_no_length_prefix_after_a_schema_id(tmp_path: Path, schema: str) -> None:
    """Confluent's serializers write them as they are; plain Avro has the length first."""
    (tmp_path / "bytes.avsc").write_text(schema)
    async with schema_registry() as registry:
        registry.add(schema)
        decoder = decoder_for(registry, tmp_path)
        for data, encoding in (
            (framed(1, b"abc"), "auto"),
            (framed(1, b"abc"), "avro:bytes.avsc"),
            (b"\6abc", "avro:bytes.avsc"),
        ):
            found = await decode(decoder, data, encoding)
            assert (found.value, found.encoding) == (binary(b"abc"), "avro")


SHIPMENT = {
    "type": "record", "name": "Shipment", "namespace": "shop", "doc": "not in the fingerprint",
    "fields": [
        {"name": "at", "type": {"type": "int", "logicalType": "date"}, "default": 0},
        {"name": "state", "type": {"symbols": ["NEW"], "name": "other.State", "type": "enum"}},
        {"name": "before", "type": {"type": "array", "items": "other.State"}},
        {"name": "sums", "type": {"type": "map", "values": {"type": "fixed", "name": "Sum", "size": 2}}},
        {"name": "next", "type": ["null", "Shipment"]},
    ],
}  # fmt: skip


def single_object(schema: Any, value: Any) -> bytes:
    written = io.BytesIO()
    fastavro.schemaless_writer(written, schema, value)
    return b"\xc3\1" + bytes.fromhex(fingerprint(to_parsing_canonical_form(schema), "CRC-64-AVRO")) + written.getvalue()


@pytest.mark.parametrize("encoding", ["auto", "avro:shipment.avsc", "avro:order.avsc"])
async def test_single_object_encoding_finds_its_schema_by_fingerprint(tmp_path: Path, encoding: str) -> None:
    """All schema files are searched, whichever one the topic names."""
    state = SHIPMENT["fields"][1]
    (tmp_path / "other.State.avsc").write_text(json.dumps(state["type"]))
    (tmp_path / "shipment.avsc").write_text(json.dumps(SHIPMENT).replace(json.dumps(state["type"]), '"other.State"'))
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    (tmp_path / "broken.avsc").write_text("{")
    value = {"at": 0, "state": "NEW", "before": ["NEW"], "sums": {}, "next": None}
    data, decoder = single_object(SHIPMENT, value), decoder_for(schema_dir=tmp_path)
    found = await decode(decoder, data, encoding)
    assert found == DecodedPayload(
        {**value, "at": "1970-01-01"}, "avro", f"shop.Shipment, fingerprint {data[2:10].hex()}"
    )
    unknown = single_object("long", 5)
    assert f"fingerprint {unknown[2:10].hex()}" in ((await decode(decoder, unknown, encoding)).problem or "")
    assert "set schema_dir" in ((await decode(decoder_for(), data, encoding)).problem or "")


async def test_plain_avro_is_not_mistaken_for_single_object_encoding(tmp_path: Path) -> None:
    """The number -98 is written as C3 01, which is also the marker of that encoding."""
    (tmp_path / "pair.avsc").write_text(
        json.dumps({**ORDER, "fields": [*ORDER["fields"], {"name": "x", "type": "double"}]})
    )
    found = await decode(decoder_for(schema_dir=tmp_path), b"\xc3\1" + bytes(8), "avro:pair.avsc")
    assert found.value == {"id": -98, "x": 0}


async def test_plain_avro_is_not_mistaken_for_a_value_with_a_schema_id(tmp_path: Path) -> None:
    """The number 0 is written as a zero byte, and the end of this array is a valid record too."""
    fields = [*ORDER["fields"], {"name": "sizes", "type": {"type": "array", "items": "long"}}]
    schema = {**ORDER, "fields": fields}
    (tmp_path / "order.avsc").write_text(json.dumps(schema))
    decoder = decoder_for(schema_dir=tmp_path)
    value = {"id": 0, "sizes": [7, 8, 9, 10]}
    written = io.BytesIO()
    fastavro.schemaless_writer(written, schema, value)

    for data in (written.getvalue(), framed(7, written.getvalue()), framed(2**31 - 1, written.getvalue())):
        assert (await decode(decoder, data, "avro:order.avsc")).value == value


async def test_a_value_with_a_schema_id_is_not_mistaken_for_plain_avro(tmp_path: Path) -> None:
    """The id would be read as four zeros and the length of a text."""
    fields = [*[{"name": name, "type": "long"} for name in "abcd"], {"name": "text", "type": "string"}]
    (tmp_path / "order.avsc").write_text(json.dumps({**ORDER, "fields": fields}))
    found = await decode(decoder_for(schema_dir=tmp_path), framed(12, b"\2\4\6\10\2x"), "avro:order.avsc")
    assert found.value == {"a": 1, "b": 2, "c": 3, "d": 4, "text": "x"}


async def test_a_type_name_cannot_lead_out_of_the_schema_directory(tmp_path: Path) -> None:
    """A name that is a path is refused, whether or not there is such a file."""
    (inside := tmp_path / "schemas").mkdir()
    for name in ("../secret", str(tmp_path / "secret"), "..\\secret", "x" * 300):
        (tmp_path / "secret.avsc").write_text(json.dumps({**ORDER, "name": name}))
        (inside / "order.avsc").write_text(json.dumps({"type": name}))
        found = await decode(decoder_for(schema_dir=inside), FIVE, "avro:order.avsc")
        assert "not the name of a file in the same directory" in (found.problem or "")


@pytest.mark.parametrize(
    ("file", "content", "name"),
    [
        ("order.json", '\ufeff{"$schema": "https://json-schema.org/draft/2020-12/schema", "type": "string"}', "json"),
        ("order.json", '{"type": "object"}', "json"),
        ("order.json", '{"properties": {}}', "json"),
        ("order.schema.json", '{"type": "string"}', "json"),
        ("order.json", json.dumps(ORDER), "avro"),
        ("order.avsc", "{", "avro"),
    ],
)
def test_detects_the_kind_of_a_schema_file(tmp_path: Path, file: str, content: str, name: str) -> None:
    """The command line relies on this for `--schema`."""
    (tmp_path / file).write_text(content, encoding="utf-8")
    assert SchemaFiles(tmp_path).encoding_of(file) == PayloadEncoding(name, file)


@pytest.mark.parametrize(
    "draft", ["http://json-schema.org/draft-04/schema#", "https://json-schema.org/draft/2020-12/schema"]
)
async def test_validation_errors_inside_alternatives_have_their_path(tmp_path: Path, draft: str) -> None:
    """This also works through references, including one to a single alternative."""
    line = {"properties": {"note": {"anyOf": [{"type": "string"}, {"type": "null"}]}, "count": {"minimum": 1}}}
    schema = {"$schema": draft, "definitions": {"line": line}, "items": {"$ref": "#/definitions/line"}}
    (tmp_path / "lines.json").write_text(json.dumps(schema))
    (tmp_path / "note.json").write_text('{"$ref": "lines.json#/definitions/line/properties/note/anyOf/0"}')
    decoder = decoder_for(schema_dir=tmp_path)
    assert (await decode(decoder, b'[{"note": null}]', "json:lines.json")).problem is None
    assert "at [1].note: it matches none of" in (
        (await decode(decoder, b'[{}, {"note": 5}]', "json:lines.json")).problem or ""
    )
    assert "at [0].count: 0 is less" in ((await decode(decoder, b'[{"count": 0}]', "json:lines.json")).problem or "")
    assert (await decode(decoder, b"5", "json:note.json")).problem == "it does not match its schema"
