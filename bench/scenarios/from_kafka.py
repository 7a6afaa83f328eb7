"""`logmq migrate from-kafka` and MirrorMaker copy the same topic from Apache Kafka to the same disk.

The command is timed from its start to its exit. MirrorMaker is timed only from its first record to its last, runs
without its exactly-once mode, and has large batches.
"""

import os
import subprocess
import sys
import time
from pathlib import Path
from random import Random

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from bench.kafka import apache
from bench.kafka.brokers import ApacheKafka
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run

_TOPIC = "events"
_PARTITION_COUNT = 8
_RECORD_SIZE = 1000
_WIDE_PARTITION_COUNT = 10
_MIRROR_TIMEOUT_S = 900
_MIRROR_MAKER = f"""
clusters = from, to
from->to.enabled = true
from->to.topics = {_TOPIC}
tasks.max = 2
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
from.consumer.isolation.level = read_committed
to.producer.batch.size = 500000
to.producer.linger.ms = 20
offset-syncs.topic.location = target
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
sync.topic.acls.enabled = false
replication.factor = 1
checkpoints.topic.replication.factor = 1
heartbeats.topic.replication.factor = 1
offset-syncs.topic.replication.factor = 1
config.storage.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
"""


def fill(address: str, topics: list[str], partition_count: int, record_count: int) -> None:
    """Create topics with so many records in each, which compress to about half their size."""
    admin = AdminClient({"bootstrap.servers": address})
    for future in admin.create_topics([NewTopic(topic, partition_count, 1) for topic in topics]).values():
        future.result()

    rng = Random(1)
    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 50, "log_level": 0})
    for topic in topics:
        for number in range(record_count):
            value = rng.randbytes(_RECORD_SIZE // 2).hex()
            producer.produce(topic, value, b"%d" % number, partition=number % partition_count)
            if len(producer) > 50_000:
                producer.flush()
    producer.flush()


def migrate(address: str, data_dir: Path, *options: str) -> tuple[float, float]:
    """The duration of one run in seconds, and its peak memory in MB."""
    command = [sys.executable, "-m", "logmq", "migrate", "from-kafka", f"--from={address}", f"--data-dir={data_dir}"]
    began_s = time.perf_counter()
    with subprocess.Popen([*command, *options], stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise RuntimeError(f"the migration has failed with status {status}")
    return time.perf_counter() - began_s, usage.ru_maxrss / 1e3


def copied_count(admin: AdminClient) -> int:
    topic = admin.list_topics(timeout=60).topics.get(_TOPIC)
    if topic is None:
        return 0
    futures = admin.list_offsets({TopicPartition(_TOPIC, index): OffsetSpec.latest() for index in topic.partitions})
    return sum(future.result().offset for future in futures.values())


def mirror_rate(address: str, directory: Path, record_count: int) -> float:
    """Records per second."""
    with LogMQServer(directory) as target:
        addresses = f"from.bootstrap.servers = {address}\nto.bootstrap.servers = 127.0.0.1:{target.address.port}\n"
        (directory / "mm2.properties").write_text(_MIRROR_MAKER + addresses, encoding="utf-8")
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{target.address.port}", "log_level": 0})
        command = apache.mirror_maker_command(directory / "mm2.properties")

        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                empty_s = time.perf_counter()
                deadline_s = empty_s + _MIRROR_TIMEOUT_S
                while (count := copied_count(admin)) < record_count:
                    if process.poll() is not None or time.perf_counter() > deadline_s:
                        raise RuntimeError(f"MirrorMaker has copied only {count} records")
                    if not count:
                        empty_s = time.perf_counter()
                    time.sleep(0.1)
                return record_count / (time.perf_counter() - empty_s)
            finally:
                process.kill()


def last_run_s(address: str, data_dir: Path, topic_count: int) -> float:
    """The duration of `--finish` with nothing new, with a group that has an offset in each partition."""
    topics = [f"wide-{number}" for number in range(topic_count)]
    fill(address, topics, _WIDE_PARTITION_COUNT, 10 * _WIDE_PARTITION_COUNT)
    consumer = Consumer({"bootstrap.servers": address, "group.id": "readers"})
    offsets = [TopicPartition(topic, index, 5) for topic in topics for index in range(_WIDE_PARTITION_COUNT)]
    consumer.commit(offsets=offsets, asynchronous=False)
    consumer.close()

    migrate(address, data_dir, "--topic=wide-*")
    return migrate(address, data_dir, "--topic=wide-*", "--finish")[0]


def from_kafka(run: Run) -> Rows:
    record_count = run.count(1_000_000, 1000)
    for kafka in run.installed(ApacheKafka()):
        run.versions["MirrorMaker"] = apache.MIRROR_MAKER_VERSION
        with run.temporary() as source_directory, kafka.start(source_directory) as source:
            address = f"127.0.0.1:{source.address.port}"
            fill(address, [_TOPIC], _PARTITION_COUNT, record_count)

            for codec in run.in_turns(["zstd", "none", None]):
                with run.temporary() as directory:
                    if codec is None:
                        yield "MirrorMaker", {"records/s": mirror_rate(address, directory, record_count)}
                    else:
                        duration_s, memory_mb = migrate(address, directory / "data", f"--compression={codec}")
                        yield f"`--compression {codec}`", {"records/s": record_count / duration_s, "MB": memory_mb}

            with run.temporary() as directory:
                duration_s = last_run_s(address, directory / "data", run.count(100))
                yield "the last run, for 1,000 partitions", {"seconds": duration_s}
