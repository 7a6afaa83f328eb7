"""Opens a transaction for the console's tests, and commits it when standard input ends.

Arguments: PORT TOPIC TRANSACTIONAL_ID [TIMESTAMP_MS]
"""

import sys

from confluent_kafka import Producer

port, topic, transactional_id = sys.argv[1:4]
timestamp_ms = int(sys.argv[4]) if len(sys.argv) > 4 else 0  # 0 stands for now
producer = Producer(
    {"bootstrap.servers": f"127.0.0.1:{port}", "transactional.id": transactional_id, "transaction.timeout.ms": 600_000}
)
producer.init_transactions(60)
producer.begin_transaction()
producer.produce(topic, b"in a transaction", partition=0, timestamp=timestamp_ms)
producer.flush(60)
print("open", flush=True)
sys.stdin.read()
producer.commit_transaction(60)
