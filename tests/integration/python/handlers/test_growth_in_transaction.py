"""Handlers cannot know which keys an open transaction hides, so what follows a growth waits for its end."""

from confluent_kafka import Producer

import logmq


def test_events_after_a_growth_follow_those_of_an_open_transaction(broker, name):
    broker.create_topic(name, 1)
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(name, "0", key="k")
    assert producer.flush(60) == 0
    broker.alter_topic(name, 2)

    seen = []
    with logmq.Client(broker.address) as mq:
        mq.topic(name, int).send(1, key="k", partition=1)

        @mq.topic(name, int).handler(name)
        def handle(event: int) -> None:
            seen.append(event)

        mq.work(timeout=0)
        assert seen == []

        producer.commit_transaction(60)
        for _ in range(600):
            if len(seen) < 2:
                mq.work(timeout=0.1)
    assert seen == [0, 1]
