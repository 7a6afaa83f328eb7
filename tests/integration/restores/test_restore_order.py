"""`logmq restore --into` keeps the order of keys that have moved between partitions."""

import asyncio
from contextlib import closing

import pytest
from confluent_kafka import Producer
from tests.integration import users_stage
from tests.integration.broker import BrokerProcess
from tests.integration.broker import logmq as run_command
from tests.integration.python.sending_and_reading.test_key_order import produce

import logmq
from logmq.cli.copying.rescue import send_topics
from logmq.cli.options.broker import ServerAddress
from logmq.client.address import parse_address
from logmq.storage.local.backup.format import BackupError
from logmq.storage.local.files import Directory

KEYS = [f"key-{number}" for number in range(16)]
directory_with_root = users_stage.directory_with_root
stage = users_stage.stage

CHANGES = [
    {"partitions": 2},
    {"partitions": 3},
    {"settings": {"key.hash": "murmur2"}},
    {"settings": {"key.hash": "crc32"}},
    {"partitions": 4},
]


@pytest.mark.parametrize("changes", [CHANGES[:2], CHANGES], ids=["auto", "fixed"])
def test_growths_and_changes_of_hash_are_repeated(changes, tmp_path, capsys):
    with logmq.Broker(tmp_path / "old", port=0) as old:
        old.create_topic("t", 1)
        for key in KEYS:
            old.topic("t", int).send(0, key=key)
        for value, change in enumerate(changes, 1):
            old.alter_topic("t", **change)
            old.topic("t", int).send(value, key=KEYS[0], if_last=list(old.topic("t").read(key=KEYS[0]))[-1])
            for key in KEYS[1:]:
                old.topic("t", int).send(value, key=key)
        settings = old.describe_topic("t").settings
        places = [(one.partition, one.key, one.value) for one in old.topic("t", int).read()]

    with logmq.Broker(tmp_path / "new", port=0) as new, closing(Directory(tmp_path / "old", 100)) as directory:
        server = ServerAddress().convert(new.address, None, None)
        asyncio.run(send_topics(directory, ["t"], server, {}, with_schedules=False))
        assert "warning" not in capsys.readouterr().err

        topic = new.topic("t", int)
        assert new.describe_topic("t").settings == settings
        assert [(one.partition, one.key, one.value) for one in topic.read()] == places
        for key in KEYS:
            history = list(topic.read(key=key))
            assert [one.value for one in history] == list(range(len(changes) + 1))
            topic.send(9, key=key, if_last=history[-1])
            assert [one.value for one in topic.read(key=key, after=history[-1])] == [9]


def test_a_user_who_may_not_add_partitions_is_refused_before_anything_is_created(stage, tmp_path):
    with logmq.Broker(tmp_path / "old", port=0) as old:
        old.create_topic("grown", 2)
        produce(old, "grown", KEYS, 0)
        old.alter_topic("grown", 4)
    stage.allow("create topic:grown", "write topic:grown", "alter_configs topic:grown")

    server = parse_address(f"logmq://ada:correct%20horse@{stage.broker.address}")
    with closing(Directory(tmp_path / "old", 100)) as directory, pytest.raises(BackupError, match="keep their order"):
        asyncio.run(send_topics(directory, ["grown"], server, {}, with_schedules=False))
    assert "grown" not in str(stage.log.topics())


def test_the_hash_of_a_foreign_producer_is_restored(tmp_path):
    with logmq.Broker(tmp_path / "old", port=0) as old:
        old.create_topic("t", 2)
        produce(old, "t", KEYS, 0)
        old.alter_topic("t", 4)
        produce(old, "t", KEYS, 1)

    with logmq.Broker(tmp_path / "new", port=0) as new, closing(Directory(tmp_path / "old", 100)) as directory:
        server = ServerAddress().convert(new.address, None, None)
        asyncio.run(send_topics(directory, ["t"], server, {}, with_schedules=False))
        topic = new.topic("t", int)
        for key in KEYS:
            first, last = topic.read(key=key)
            assert (first.value, last.value) == (0, 1)
            assert topic.send(2, key=key).partition == last.partition


def export(broker) -> tuple[list[str], str]:
    """The new records of the topic, and all that the command has printed."""
    code, output = run_command("consume", "t", "--group", "backup", "--format", "json", "--server", broker.address)
    assert code == 0, output
    return [line for line in output.splitlines() if line.startswith("{")], output


def import_into(broker, file, lines: list[str], *options: str, key_hash: str = "murmur2") -> str:
    """Import into a new topic that is named after the file. Returns all that the command has printed."""
    broker.create_topic(file.name, 3, settings={"key.hash": key_hash})
    file.write_text("\n".join(lines))
    code, output = run_command(
        "produce", file.name, f"--file={file}", "--format=json", f"--server={broker.address}", *options
    )
    assert code == 0, output
    return output


def send_by_librdkafka(broker, name: str, value: int) -> None:
    producer = Producer({"bootstrap.servers": broker.address})
    for key in KEYS:
        producer.produce(name, str(value), key=key)
    assert producer.flush(60) == 0


def check_and_append(broker, name: str, values: list[int]) -> None:
    topic = broker.topic(name, int)
    for key in KEYS:
        history = list(topic.read(key=key))
        assert [one.value for one in history] == values
        topic.send(len(values), key=key, if_last=history[-1])


@pytest.mark.slow
def test_an_import_warns_if_producers_may_put_its_keys_elsewhere(tmp_path):
    with logmq.Broker(tmp_path / "data", port=0) as broker:
        broker.create_topic("t", 3)
        send_by_librdkafka(broker, "t", 0)
        lines, _ = export(broker)

        assert "warning" not in import_into(broker, tmp_path / "kept", lines, key_hash="auto")
        assert "with --spread" in import_into(broker, tmp_path / "other", lines, key_hash="murmur2")
        assert "key.hash=crc32" in import_into(broker, tmp_path / "moved", lines, "--spread", key_hash="auto")
        broker.alter_topic("moved", settings={"key.hash": "crc32"})
        for name in ("kept", "moved"):
            send_by_librdkafka(broker, name, 1)
            check_and_append(broker, name, [0, 1])


@pytest.mark.slow
def test_an_export_merges_partitions_that_share_keys_after_a_growth(tmp_path, caplog):
    with logmq.Broker(tmp_path / "data", port=0) as broker:
        broker.create_topic("t", 2)
        send_by_librdkafka(broker, "t", 0)
        broker.alter_topic("t", 3)
        check_and_append(broker, "t", [0])  # which leaves each key in its partition
        list(broker.topic("t").read(key_order=True))
        assert "out of order" not in caplog.text
        send_by_librdkafka(broker, "t", 2)

        lines, output = export(broker)
        assert "warning" not in import_into(broker, tmp_path / "restored", lines, "--spread", key_hash="crc32")
        assert "key.hash=crc32" in output
        assert export(broker)[0] == []
        send_by_librdkafka(broker, "restored", 3)
        check_and_append(broker, "restored", [0, 1, 2, 3])

        list(broker.topic("t").read(key_order=True))
        assert caplog.text.count("out of order") == 1


@pytest.mark.slow
def test_an_export_keeps_the_order_of_keys(tmp_path):
    def restore(name: str, lines: list[str], *options: str) -> str:
        return import_into(broker, tmp_path / name, lines, *options)

    with logmq.Broker(tmp_path / "data", port=0) as broker:
        broker.create_topic("t", 2)
        produce(broker, "t", KEYS, 0)
        producer = Producer({"bootstrap.servers": broker.address, "transactional.id": "slow"})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("t", "0", key="other", partition=1)
        producer.flush(60)
        produce(broker, "t", KEYS, 1)
        broker.alter_topic("t", 3)
        produce(broker, "t", KEYS, 2)

        lines, output = export(broker)
        assert "--spread" in output
        assert "open transaction" in output
        producer.abort_transaction(60)
        list(broker.topic("t").read(key_order=True))  # which waits for the marker
        lines += export(broker)[0]

        assert "warning" not in restore("restored", lines, "--spread")
        check_and_append(broker, "restored", [0, 1, 2])

        assert "with --spread" in restore("split", lines)
        assert "sort the lines" in restore("backwards", lines[::-1], "--spread")


@pytest.mark.slow
def test_the_banner_says_that_the_order_is_lost_with_meta(tmp_path):
    with logmq.Broker(tmp_path, port=0) as broker:
        broker.create_topic("t", 2)
        broker.topic("t", int).send(0, key="k")
        broker.alter_topic("t", 3)
    (tmp_path / "meta.sqlite").unlink()

    with BrokerProcess(tmp_path) as process:
        assert "the order of keys" in process.output.text
