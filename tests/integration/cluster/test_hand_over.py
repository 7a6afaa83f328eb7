"""Lanes move between real brokers that come, stop and are drained, while somebody writes to all of them."""

import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd

PARTITIONS = 8


@pytest.fixture
def brokers(etcd: Etcd, tmp_path: Path) -> Iterator[Brokers]:
    with Brokers(tmp_path, etcd.address, flags=("--cluster-linger-ms=100ms",)) as brokers:
        yield brokers


def drain(brokers: Brokers, broker: BrokerProcess, *flags: str) -> None:
    """`logmq cluster drain`."""
    code, printed = logmq("cluster", "drain", "--cluster", brokers.cluster, f"127.0.0.1:{broker.port}", *flags)
    assert code == 0, printed


class Writer(threading.Thread):
    """Writes numbers to one partition, one every 20 ms at most, by one connection."""

    def __init__(self, broker: BrokerProcess, partition: int, over: threading.Event) -> None:
        super().__init__()
        self.partition = partition
        self.stored: dict[int, bytes] = {}
        self.refusals: list[bytes] = []
        self.longest_s = 0.0
        self._broker = broker
        self._over = over

    def run(self) -> None:
        """Until it is over."""
        number = 0
        with self._broker.client(timeout_s=60) as client:
            while not self._over.wait(0.02):
                number += 1
                began = time.monotonic()
                answer = client.ask(b"PRODUCE t/%d %d" % (self.partition, number))
                if answer.startswith(b"OK "):
                    self.stored[int(answer[3:])] = b"%d" % number
                    self.longest_s = max(self.longest_s, time.monotonic() - began)
                else:
                    self.refusals.append(answer)


def test_lanes_move_while_somebody_writes(brokers: Brokers) -> None:
    """Out and in: each broker has its share, nothing that was acknowledged is lost, and every refusal says to try
    again."""
    first = brokers.start()
    first.await_ready()
    assert first.ask(b"CREATE t %d" % PARTITIONS) == [b"OK"]
    over = threading.Event()
    writers = [Writer(first, partition, over) for partition in range(PARTITIONS)]
    for writer in writers:
        writer.start()
    try:
        second, third = brokers.start(), brokers.start()
        brokers.await_share(first, second, third)
        second.stop()
        brokers.await_share(first, third)
        drain(brokers, third, "--wait")
        brokers.await_share(first)
        drain(brokers, third, "--undo")
        brokers.await_share(first, third)
    finally:
        over.set()
        for writer in writers:
            writer.join()
    print(f"longest pause: {max(writer.longest_s for writer in writers):.3f} s")
    for writer in writers:
        assert all(b"NOT_LEADER" in refusal or b"UNAVAILABLE" in refusal for refusal in writer.refusals)
        offsets = sorted(writer.stored)
        answers = third.ask(*(b"CONSUME t/%d %d" % (writer.partition, offset) for offset in offsets))
        expected = [b"MESSAGE %d %d %b" % (at, len(writer.stored[at]), writer.stored[at]) for at in offsets]
        assert answers == expected


def test_a_topic_that_is_dropped_is_gone_from_every_broker(brokers: Brokers) -> None:
    """When DROP returns each of its leaders has dropped its part; of the same name there can be another one."""
    started = brokers.start_some(3)
    assert started[0].ask(b"CREATE t 8") == [b"OK"]
    assert [started[1].ask(b"PRODUCE t/%d old" % index) for index in range(8)] == [[b"OK 0"]] * 8
    assert started[2].ask(b"DROP t") == [b"OK"]
    assert started[2].ask(b"CREATE t 8") == [b"OK"]
    assert [started[0].ask(b"PRODUCE t/%d new" % index) for index in range(8)] == [[b"OK 0"]] * 8
    for broker in started:
        assert [broker.ask(b"CONSUME t/%d 0" % index) for index in range(8)] == [[b"MESSAGE 0 3 new"]] * 8
