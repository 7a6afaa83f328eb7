"""A read with an end does not take a fetch without messages for proof that there are none."""

from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from tests.support.waiting import until


def test_a_read_waits_for_a_transaction_that_is_open_before_its_end(broker, name):
    """That happens if the broker loses the transaction's marker during the read, for which moving the end stands in."""
    topic = broker.topic(name)
    topic.send(b"before it")
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": name})
    producer.init_transactions(90)
    producer.begin_transaction()
    producer.produce(name, b"in the transaction")
    producer.flush()
    last = topic.send(b"behind it")

    with ThreadPoolExecutor(1) as pool, topic.read() as messages:
        (cursor,) = messages._feed._cursors.values()
        cursor.end = last.offset + 1
        reading = pool.submit(list, messages)
        until(lambda: cursor.is_quiet)
        producer.abort_transaction(90)
        assert [message.value for message in reading.result()] == [b"before it", b"behind it"]
