"""The broker closes the connection at a request above its limit, so the client sends no such request."""

import pytest
from tests.integration.python.logs import KIND_PARAMETERS, opened

import logmq
from logmq.testing import Broker

LARGE = bytes(20_000)


def in_transaction(mq, topic):
    with mq.transaction() as transaction:
        transaction.send(topic, LARGE)


WAYS = {
    "send": lambda mq, topic: topic.send(LARGE),
    "header": lambda mq, topic: topic.send(b"", headers={"large": LARGE}),
    "condition": lambda mq, topic: topic.send(LARGE, if_end=2),
    "transaction": in_transaction,
}


@pytest.fixture(scope="module")
def strict():
    with Broker(kafka_request_size_max_bytes="16KiB") as broker:
        yield broker


@pytest.mark.parametrize("kind", KIND_PARAMETERS)
@pytest.mark.parametrize("way", WAYS)
def test_a_message_above_the_limit_is_refused(strict, name, kind, way):
    with opened(kind, strict, strict.address, timeout=5) as mq:
        topic = mq.topic(name)
        topic.send(b"first")
        topic.send(b"second")  # from now on, a blocking client sends on the caller's thread

        with pytest.raises(logmq.MessageTooLarge, match=r"at most 16384 \(kafka_request_size_max_bytes\)"):
            WAYS[way](mq, topic)
        topic.send(b"third")
        assert [message.value for message in topic.read()] == [b"first", b"second", b"third"]


def test_a_job_above_the_limit_is_refused(strict, name):
    with logmq.Client(strict.address, timeout=5, application=name) as mq, pytest.raises(logmq.MessageTooLarge):
        mq.remote_task("ship").enqueue("x" * len(LARGE))


@pytest.mark.parametrize("kind", KIND_PARAMETERS)
def test_send_many_stores_the_messages_before_one_above_the_limit(strict, name, kind):
    with opened(kind, strict, strict.address, timeout=5) as mq, pytest.raises(logmq.SendError) as raised:
        mq.topic(name).send_many([b"first", b"second", LARGE, b"last"])
    assert isinstance(raised.value.__cause__, logmq.MessageTooLarge)
    assert (set(raised.value.stored), raised.value.unknown) == ({0, 1}, set())


@pytest.mark.parametrize("partition_count", [1, 5])
def test_messages_that_exceed_the_limit_only_together_are_stored_in_order(strict, name, partition_count):
    values = [b"%d:%04d" % (number % 10, number) + bytes(3000) for number in range(100)]
    with logmq.Client(strict.address, timeout=5) as mq:
        mq.create_topic(name, partition_count)
        assert mq.topic(name).send_many(values, key=lambda value: value[:1]) == len(values)
        stored = [message.value for message in mq.topic(name).read()]
    assert sorted(stored, key=lambda value: value[:1]) == sorted(values)


@pytest.mark.slow
@pytest.mark.parametrize(("size", "options"), [(101 * 2**20, {}), (101 * 2**20, {"if_end": 0}), (2**25, {"if_end": 0})])
def test_the_default_limits_are_known_too(broker, name, size, options):
    with logmq.Client(broker.address) as mq:
        with pytest.raises(logmq.MessageTooLarge):
            mq.topic(name).send(bytes(size), **options)
        assert mq.topic(name).send(b"small") == (0, 0)
