"""The schema registry of a real broker: Confluent's serializers, the command line, restores and lost files."""

import json
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, message_factory, text_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from tests.integration.broker import BrokerProcess
from tests.integration.broker import logmq as command
from tests.integration.registry_calls import ask, register, url_of
from tests.unit.protocols.http.registry.stage import holding, record

import logmq
from logmq.model import SCHEMAS_TOPIC

AVRO = {"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}
JSON = {"title": "Order", "type": "object", "properties": {"item": {"type": "string"}}}
FILES = (
    'name: "shop/money.proto" package: "shop" syntax: "proto3" message_type { name: "Money"'
    ' field { name: "cents" number: 1 type: TYPE_INT32 label: LABEL_OPTIONAL } }',
    'name: "shop/order.proto" package: "shop" syntax: "proto3" dependency: "shop/money.proto" message_type {'
    ' name: "Order" field { name: "item" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }'
    ' field { name: "price" number: 2 type: TYPE_MESSAGE type_name: ".shop.Money" label: LABEL_OPTIONAL } }',
)


def protobuf_order() -> Any:
    """A message class whose file imports another."""
    pool = descriptor_pool.DescriptorPool()
    for text in FILES:
        pool.Add(text_format.Parse(text, FileDescriptorProto()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


@pytest.fixture(scope="module")
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker() as made:
        yield made


@pytest.fixture
def clients(broker: logmq.Broker) -> Iterator[list[SchemaRegistryClient]]:
    """Two clients of its registry, each with its own cache."""
    made = [SchemaRegistryClient({"url": broker.registry_url}) for _ in range(2)]
    yield made
    for client in made:
        client.close()


@pytest.mark.parametrize("in_header", [False, True], ids=["id in the value", "GUID in a header"])
@pytest.mark.parametrize("kind", ["avro", "json", "protobuf"])
def test_confluents_serializers_and_the_brokers_decoder(
    broker: logmq.Broker, clients: list[SchemaRegistryClient], kind: str, in_header: bool
) -> None:
    """The consumer has a client of its own, so it gets the schema from the registry and not from a cache."""
    writing, reading = clients
    conf = {"schema.id.serializer": header_schema_id_serializer} if in_header else {}
    topic, value = f"{kind}-{in_header}", {"item": "green tea"}
    shown: dict[str, Any] = value
    if kind == "avro":
        serialize, deserialize = AvroSerializer(writing, json.dumps(AVRO), conf=conf), AvroDeserializer(reading)
    elif kind == "json":
        serialize = JSONSerializer(json.dumps(JSON), writing, conf=conf)
        deserialize = JSONDeserializer(None, schema_registry_client=reading)
    else:
        order, shown = protobuf_order(), {"item": "green tea", "price": {"cents": 250}}
        serialize, value = ProtobufSerializer(order, writing, conf), order(**shown)
        deserialize = ProtobufDeserializer(order, schema_registry_client=reading)
    context = SerializationContext(topic, MessageField.VALUE, [])
    producer = Producer({"bootstrap.servers": broker.address})
    producer.produce(topic, serialize(value, context), headers=context.headers)
    assert producer.flush(60) == 0
    del producer
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    message = consumer.poll(60)
    consumer.close()
    assert deserialize(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers())) == value
    (found,) = ask(broker.registry_url, f"GET /topics/{topic}/records?offset=earliest&decode=true")["records"]
    assert (found["decoded"]["value"], found["decoded"].get("value_problem")) == (shown, None)
    assert reading.get_latest_version(f"{topic}-value").schema.schema_type == kind.upper()


def test_a_serializer_is_told_why_its_schema_is_incompatible(clients: list[SchemaRegistryClient]) -> None:
    registry, context = clients[0], SerializationContext("t", MessageField.VALUE)
    AvroSerializer(registry, record("A"))({}, context)
    with pytest.raises(SchemaRegistryError, match="weight") as refusal:
        AvroSerializer(registry, record("A", required="weight"))({"weight": 1}, context)
    assert refusal.value.http_status_code == 409


def test_an_outside_registry_takes_the_place_of_the_built_in_one(broker: logmq.Broker) -> None:
    outside_id = ask(broker.registry_url, "POST /subjects/outside/versions", {"schema": record("A", "outside")})["id"]
    with logmq.Broker(schema_registry=broker.registry_url) as other:
        ask(other.registry_url, "PUT /mode", {"mode": "IMPORT"})
        ask(other.registry_url, "POST /subjects/s/versions", {"schema": record("A", "inside"), "id": outside_id})
        other.topic("t").send(b"\0" + outside_id.to_bytes(4) + b"\x02")
        (found,) = ask(other.registry_url, "GET /topics/t/records?offset=earliest&decode=true")["records"]
    assert found["decoded"]["value"] == {"outside": 1}


def test_the_command_line_imports_a_registry_and_decodes_with_it() -> None:
    """`A` refers to a subject that is listed after it, and is softly deleted together with that."""
    with logmq.Broker() as source, logmq.Broker() as target:
        url, server = source.registry_url, f"--server={target.address}"
        register(url, "Z")
        ask(url, "POST /subjects/A/versions", holding("A", "Z"))
        for field in "ab":
            ask(url, "POST /subjects/a%2Fb/versions", {"schema": record("B", field), "metadata": {"properties": {}}})
        for call in ("DELETE /subjects/A", "DELETE /subjects/Z"):
            ask(url, call)
        ask(url, "PUT /config/a%2Fb", {"compatibility": "FULL"})

        def contents(at: str) -> list[Any]:
            schemas = [{**one, "ts": 0} for one in ask(at, "GET /schemas?deleted=true")]
            return [schemas, ask(at, "GET /config/a%2Fb"), ask(at, "GET /mode")]

        for _ in range(2):
            code, words = command("schema", "import", url, server)
            assert (code, words.strip()) == (0, "imported 4 of 4 versions; subjects: 3")
            assert contents(target.registry_url) == contents(url)
        assert command("schema", "list", server)[1].split()[4:] == ["a/b", "2", "4", "AVRO"]
        assert json.loads(command("schema", "show", "a/b", "1", server)[1]) == json.loads(record("B", "a"))
        target.topic("t").send(b"\0\0\0\0\x04\x0e")
        assert json.loads(command("consume", "t", "--decode", server)[1]) == {"b": 7}

        assert register(target.registry_url, "here") == register(url, "there") == 5
        ask(target.registry_url, "POST /subjects/there/versions", {"schema": record("there", "different")})
        ask(url, "POST /subjects/holder/versions", holding("holder", "there"))
        register(url, "later")
        code, words = command("schema", "import", url, server)
        assert code == 1 and "there, version 1" in words and "already has id 6" in words
        assert "holder, version 1: it refers to version 1 of subject 'there', which was not imported" in words
        assert ask(target.registry_url, "GET /subjects") == ["a/b", "here", "later", "there"]


def test_an_import_copies_a_version_whose_reference_is_gone() -> None:
    """It is refused only if the reference would name one of the broker's own schemas."""
    with logmq.Broker() as source, logmq.Broker() as target:
        ask(source.registry_url, "PUT /mode", {"mode": "IMPORT"})
        ask(source.registry_url, "POST /subjects/A/versions", holding("A", "gone") | {"id": 5})
        ask(source.registry_url, "POST /subjects/B/versions", holding("B", "here") | {"id": 6})
        register(target.registry_url, "here")

        command("schema", "import", source.registry_url, f"--server={target.address}")
        assert ask(target.registry_url, "GET /subjects") == ["A", "here"]


def test_the_command_line_lists_more_than_fits_into_one_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logmq.broker.registry.lookups.REGISTRY_PAGE_SIZE_MAX", 2 * len(record("A")))
    with logmq.Broker() as broker:
        for name in "ABCDE":
            register(broker.registry_url, name)
        assert command("schema", "list", f"--server={broker.address}")[1].split()[4::4] == list("ABCDE")


@pytest.mark.long
def test_a_terminated_import_puts_the_mode_back() -> None:
    with logmq.Broker() as source, logmq.Broker() as target:
        for number in range(200):
            register(source.registry_url, f"S{number}")
        arguments = ["schema", "import", source.registry_url, f"--server={target.address}"]
        with subprocess.Popen([sys.executable, "-m", "logmq", *arguments]) as process:
            while not ask(target.registry_url, "GET /subjects"):
                assert process.poll() is None
            process.terminate()
        assert ask(target.registry_url, "GET /mode") == {"mode": "READWRITE"}


# -- losses of data ----------------------------------------------------------------------------------------------------


def remove(data: Path, *patterns: str) -> None:
    paths = [path for pattern in patterns for path in data.glob(pattern)]
    assert paths, sorted(data.iterdir())
    for path in paths:
        path.unlink()


def put_back(data: Path, copy: Path, *patterns: str) -> None:
    for path in [path for pattern in patterns for path in copy.glob(pattern)]:
        shutil.copyfile(path, data / path.name)


def restore(data: Path, copy: Path) -> None:
    shutil.rmtree(data)
    shutil.copytree(copy, data)


TABLE = f"{SCHEMAS_TOPIC}*"
LOSSES: dict[str, Callable[[Path, Path], object]] = {
    "the table's files": lambda data, _: remove(data, TABLE),
    "these and the checkpoint": lambda data, _: remove(data, TABLE, "checkpoint*"),
    "these and the journal": lambda data, _: remove(data, TABLE, "checkpoint*", "journal*"),
    "these and meta": lambda data, _: remove(data, TABLE, "checkpoint*", "journal*", "meta*"),
    "meta": lambda data, _: remove(data, "meta*"),
    "an older table": lambda data, copy: put_back(data, copy, TABLE),
    "an older table and checkpoint": lambda data, copy: put_back(data, copy, TABLE, "checkpoint*"),
}


def ids_around(loss: Callable[[Path, Path], object], directory: Path, *, copies_a_schema: bool = True) -> list[int]:
    """The ids that different schemas got before and after a loss."""
    data, copy = directory / "data", directory / "copy"
    with BrokerProcess(data) as broker:
        broker.ask(b"PRODUCE t kept")
        ids = [register(url_of(broker), "A")] if copies_a_schema else []
    shutil.copytree(data, copy)
    with BrokerProcess(data) as broker:
        ids += [register(url_of(broker), name) for name in "BC"]
    assert ids == list(range(1, len(ids) + 1))
    loss(data, copy)
    with BrokerProcess(data) as broker:
        ids += [register(url_of(broker), name) for name in "DE"]
    loss(data, copy)
    with BrokerProcess(data) as broker:
        return [*ids, register(url_of(broker), "F")]


def test_a_backup_from_before_the_first_schema_is_restored_twice(tmp_path: Path) -> None:
    ids = ids_around(restore, tmp_path, copies_a_schema=False)
    assert ids == sorted(set(ids))


@pytest.mark.long
@pytest.mark.parametrize("loss", [restore, *LOSSES.values()], ids=["an older copy", *LOSSES])
def test_lost_files_never_free_an_id(tmp_path: Path, loss: Callable[[Path, Path], object]) -> None:
    ids = ids_around(loss, tmp_path)
    assert ids == sorted(set(ids))


@pytest.mark.long
def test_a_crash_loses_no_schema_and_skips_no_id(tmp_path: Path) -> None:
    for number, name in enumerate("ABC", 1):
        broker = BrokerProcess(tmp_path)
        try:
            assert register(url_of(broker), name) == number
            assert ask(url_of(broker), "GET /subjects") == list("ABC"[:number])
        finally:
            broker.kill()
