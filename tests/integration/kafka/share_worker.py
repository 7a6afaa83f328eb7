"""A share consumer of confluent-kafka: share_worker.py SERVERS NAME. Its group and its topic have that name.

It prints each value with its delivery count, and each error. It releases `release` once, rejects `reject`, accepts the
rest, and ends after `stop`. The workers in Java and Go also renew the lock of `renew`, which this client cannot.
"""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer


def main(servers: str, name: str) -> None:
    settings = {"bootstrap.servers": servers, "group.id": name, "share.acknowledgement.mode": "explicit"}
    consumer = ShareConsumer({**settings, "max.poll.records": 50})
    consumer.subscribe([name])
    stop = False
    while not stop:
        for message in consumer.poll(1):
            if message.error():
                print("error", message.error())
                continue
            value, count = message.value().decode(), message.delivery_count()
            print(value, count)
            stop |= value == "stop"
            kind = AcknowledgeType.RELEASE if (value, count) == ("release", 1) else AcknowledgeType.ACCEPT
            consumer.acknowledge(message, AcknowledgeType.REJECT if value == "reject" else kind)
        for error in filter(None, consumer.commit_sync().values()):
            print("error", error)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
