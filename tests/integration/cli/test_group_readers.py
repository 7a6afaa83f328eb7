"""`logmq consume --group`: others see who reads, cannot move the offsets meanwhile, and are not kept out."""

import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.support.waiting import until

import logmq.client


@contextmanager
def following(broker: BrokerProcess, topic: str, group: str) -> Iterator[subprocess.Popen[bytes]]:
    """A command that follows a topic; interrupted at the end if it still runs."""
    process = subprocess.Popen(
        [sys.executable, "-m", "logmq", "consume", topic, "--group", group, "--follow"],
        env=environment({"LOGMQ_SERVER": f"127.0.0.1:{broker.port}", "PYTHONUNBUFFERED": "1"}),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    try:
        yield process
    finally:
        if process.poll() is None:
            process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)


def readers(broker: BrokerProcess, group: str) -> int:
    """How many members the group has, once it is stable and its partition is shown as read."""
    with broker.client() as client:
        client.send(f"GROUP {group}\nPING\n".encode())
        lines = []
        while (line := client.line()) != b"PONG":
            lines.append(line)
    is_read = lines[0].startswith(b"GROUP Stable") and any(line.startswith(b"READS ") for line in lines)
    return sum(line.startswith(b"MEMBER ") for line in lines) if is_read else 0


def printed(process: subprocess.Popen[bytes]) -> bytes:
    assert process.stdout is not None
    return process.stdout.readline()


def test_a_follower_is_a_member_until_it_ends(broker: BrokerProcess, topic: bytes) -> None:
    """While it reads, a seek is refused instead of being overwritten; afterwards it works at once."""
    name = topic.decode()
    broker.ask(b"PRODUCE %b one" % topic)
    with following(broker, name, name) as process:
        assert printed(process) == b"one\n"
        until(lambda: readers(broker, name) == 1)
        (answer,) = broker.ask(b"COMMIT %b %b 0" % (topic, topic))
        assert answer.startswith(b"ERR GROUP_HAS_MEMBERS ")
        broker.ask(b"PRODUCE %b two" % topic)
        assert printed(process) == b"two\n"
        until(lambda: broker.ask(b"COMMITTED %b %b" % (topic, topic)) == [b"OFFSET 14"])
    assert process.returncode == 130
    assert broker.ask(b"COMMIT %b %b 0" % (topic, topic)) == [b"OK"]


def test_sigterm_commits_what_was_printed_and_leaves_the_group(broker: BrokerProcess, topic: bytes) -> None:
    """The signal arrives while the command waits for its output to be read. Its member shows the process."""
    name = topic.decode()
    broker.ask(b"PRODUCE %b %b" % (topic, b"x" * 500_000))
    with following(broker, name, name) as process:
        assert process.stdout.read(1) == b"x"
        with logmq.client.Client(f"127.0.0.1:{broker.port}") as client:
            (member,) = client.group(name).members
        assert member.client_id == f"logmq-consume@{socket.gethostname()}:{process.pid}"
        process.terminate()
        assert len(process.stdout.read()) == 500_000
        assert process.wait(60) == -signal.SIGTERM
    assert broker.ask(b"COMMITTED %b %b" % (topic, topic)) == [b"OFFSET 500004"]
    assert broker.ask(b"COMMIT %b %b 0" % (topic, topic)) == [b"OK"]


def test_a_follower_does_not_wait_for_a_killed_one(broker: BrokerProcess, topic: bytes) -> None:
    """It reads at once, although the group still assigns the partition to its predecessor. It ends with its reader."""
    name = topic.decode()
    broker.ask(b"PRODUCE %b one" % topic)
    with following(broker, name, name) as first:
        until(lambda: broker.ask(b"COMMITTED %b %b" % (topic, topic)) == [b"OFFSET 7"])
        first.kill()
    broker.ask(b"PRODUCE %b two" % topic)
    with following(broker, name, name) as second:
        assert printed(second) == b"two\n"
        second.stdout.close()
        assert second.wait(20) == 141


def test_several_readers_of_a_partition_read_all_of_it(broker: BrokerProcess, topic: bytes) -> None:
    """Each of them is a member, and each may commit."""
    name = topic.decode()
    broker.ask(b"PRODUCE %b one" % topic)
    with ExitStack() as stack:
        processes = [stack.enter_context(following(broker, name, name)) for _ in range(2)]
        until(lambda: readers(broker, name) == 2)
        broker.ask(b"PRODUCE %b two" % topic)
        for process in processes:
            assert b"two\n" in iter(partial(printed, process), b"")  # the second may begin behind the first line


def test_a_kafka_consumer_takes_over(broker: BrokerProcess, topic: bytes) -> None:
    """It gets the partitions as ever; the command leaves the group and says so with its next message."""
    kafka = pytest.importorskip("confluent_kafka")
    name = topic.decode()
    broker.ask(b"PRODUCE %b one" % topic)
    with following(broker, name, name) as process:
        assert printed(process) == b"one\n"
        until(lambda: readers(broker, name) == 1)
        consumer = kafka.Consumer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "group.id": name})
        try:
            consumer.subscribe([name])
            until(lambda: consumer.poll(0.1) is None and bool(consumer.assignment()))
            broker.ask(b"PRODUCE %b two" % topic)
            assert process.wait(60) == 1
        finally:
            consumer.close()
        assert process.stderr is not None
        assert b"GROUP_HAS_MEMBERS" in process.stderr.read()


@pytest.mark.slow
def test_a_follower_of_a_topic_with_one_partition_reads_those_added_later(broker: BrokerProcess, topic: bytes) -> None:
    name = topic.decode()
    broker.ask(b"PRODUCE %b one" % topic)
    with following(broker, name, name) as process:
        assert printed(process) == b"one\n"
        broker.ask(b"ALTER %b partitions=2" % topic)
        broker.ask(b"PRODUCE %b/1 two" % topic)
        until(lambda: broker.ask(b"COMMITTED %b %b/1" % (topic, topic)) == [b"OFFSET 7"], 30)
        assert printed(process) == b"two\n"
