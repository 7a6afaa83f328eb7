"""An export waits for an open transaction. tests/simulation/product/test_hidden_records.py has the other cases."""

from threading import Timer

import pytest
from confluent_kafka import Producer
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker


@pytest.mark.parametrize("limit", [[], ["--count", "1000"], ["--count", "1", "--grep", "behind"]], ids=len)
def test_an_export_has_the_messages_behind_a_transaction(
    logmq_broker: Broker, capfdbinary: pytest.CaptureFixture[bytes], limit: list[str]
) -> None:
    """With --group, or a --count that is reached earlier, the command does not wait. Nor does it without an export."""
    topic, server = f"exported-transaction-{len(limit)}", ["--server", logmq_broker.address]
    export = ["consume", topic, "--format", "json", *server]
    assert logmq("topic", "create", topic, "--stored-as", "batch", *server) == 0
    logmq_broker.append(topic, "before")
    producer = Producer({"bootstrap.servers": logmq_broker.address, "transactional.id": topic})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "within")
    assert producer.flush(30) == 0
    logmq_broker.append(topic, "behind")

    capfdbinary.readouterr()
    plain = ["consume", topic, *server]
    for command in (
        [*export, "--count", "1"],
        [*export, "--group", topic],
        [*plain, "--count", "1"],
        [*plain, "--until", "1"],
    ):
        assert logmq(*command) == 0
        printed = capfdbinary.readouterr()
        assert (len(printed.out.splitlines()), b"warning" in printed.err) == (1, False)

    assert logmq(*plain) == 0
    printed = capfdbinary.readouterr()
    assert printed.out == b"before\n"
    assert f"the output ends early, since an open transaction of '{topic}'" in printed.err.decode()

    committing = Timer(0.3, producer.commit_transaction, [30])  # the result is the same if it commits earlier
    committing.start()
    assert logmq(*export, *limit) == 0
    committing.join()
    producer.close()
    printed = capfdbinary.readouterr()
    assert len(printed.out.splitlines()) == (1 if "--grep" in limit else 3)
    assert b"behind" in printed.out
    assert b"warning" not in printed.err
