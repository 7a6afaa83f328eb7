"""Conditional appends beside transactions, compaction, access rules and the command line."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer
from tests.integration.manual.test_examples_together import run_page
from tests.unit.cli.example_lines import logmq as command

import logmq
import logmq.testing


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.usefixtures("patient_attempts")
def test_an_open_transaction_holds_up_only_the_conditions_that_depend_on_it(broker, name, commits):
    topic = broker.topic(name)
    last = topic.send(b"before", key="k")
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": name})
    producer.init_transactions(90)
    producer.begin_transaction()
    producer.produce(name, b"in the transaction", key="k")
    producer.flush()

    topic.send(b"another key", key="other", if_last=None)

    def time_out(condition):
        with (
            logmq.Client(broker.address, timeout=0.1) as impatient,
            pytest.raises(logmq.TimedOut, match="open transaction"),
        ):
            impatient.topic(name).send(b"x", **condition)

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(time_out, [{"key": "k", "if_last": last}, {"key": "other", "if_last": None}, {"if_end": 3}]))

    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(topic.send, b"after", key="k", if_last=last)
        (producer.commit_transaction if commits else producer.abort_transaction)(90)
        assert isinstance(waiting.exception(), logmq.Conflict) == commits
    assert [one.value for one in topic.read(key="k")] == [b"before", b"in the transaction" if commits else b"after"]


def test_a_receipt_holds_before_its_message_is_synced(tmp_path):
    with logmq.Broker(tmp_path, sync="50ms") as broker:
        topic = broker.topic("t", int)
        first = topic.send(1, key="k")
        topic.send(2, key="k", if_last=first)
        with pytest.raises(logmq.Conflict):
            topic.send(3, key="k", if_last=first)


@pytest.mark.slow
def test_the_guide_works(logmq_own_broker, tmp_path, capfd, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LOGMQ_SERVER", logmq_own_broker.address)
    run_page("docs/events/conditions-and-tables.md", logmq_own_broker.address, capfd, monkeypatch)


def test_the_command_line_stores_all_lines_or_none(broker, name, tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("LOGMQ_SERVER", broker.address)
    broker.create_topic(name, partitions=3)
    lines = tmp_path / "lines"
    lines.write_text("a\nb\n")

    def produce(*options: str) -> int:
        return command("produce", name, "--file", str(lines), *options)

    assert produce("--key", "k", "--if-last", "none") == 0
    assert produce("--key", "k", "--if-last", "0") == 4
    assert "newest message is at offset 1" in capfd.readouterr().err
    assert produce("--key", "k", "--if-last", "1") == 0
    assert produce("--if-end", "99") == 4
    assert [
        produce("--if-last", "1"),
        produce("--key", "k", "--if-last", "x"),
        produce("--if-end", "0", "--spread"),
    ] == [2] * 3

    capfd.readouterr()
    assert command("consume", name, "--key", "k", "--history") == 0
    assert capfd.readouterr().out == "a\nb\na\nb\n"
    assert len(list(broker.topic(name).read())) == 4
