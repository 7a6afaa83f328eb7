"""Following a key with the blocking client, a WebSocket and the command line."""

import json
import subprocess
import sys
import threading

import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.integration.broker import logmq as command
from websockets.sync.client import connect

import logmq


def test_an_embedded_broker_follows_a_binary_key_until_another_thread_closes_it(tmp_path):
    with logmq.Broker(tmp_path) as mq:
        topic = mq.topic("t", int)
        topic.send(0, key=b"\xff/")
        subscription = topic.subscribe(key=b"\xff/")
        assert next(subscription).value == 0
        topic.send(-1, key="other")
        topic.send(1, key=b"\xff/")
        assert next(subscription).value == 1
        threading.Thread(target=subscription.close).start()
        assert list(subscription) == []


def test_a_websocket_continues_after_its_position(logmq_own_broker):
    topic = logmq_own_broker.topic("t", str)
    topic.send_many(["a", "b"], key="k")
    url = f"ws://{logmq_own_broker.address}/topics/t/stream?key=k"
    with connect(url, proxy=None) as socket:
        begin, first = [json.loads(socket.recv(30)) for _ in range(2)]
    with connect(f"{url}&after={first['position']}@{begin['epoch']}", proxy=None) as socket:
        topic.send("x", key="other")
        topic.send("c", key="k")
        _, *rest = [json.loads(socket.recv(30)) for _ in range(3)]
    assert [one["record"]["value"] for one in (first, *rest)] == ["a", "b", "c"]


@pytest.mark.slow
def test_consume_waits_for_the_topic_and_continues_after_a_restart(tmp_path):
    with BrokerProcess(tmp_path) as broker, logmq.Client(address := f"127.0.0.1:{broker.port}") as mq:
        topic = mq.topic("t", str)
        arguments = [sys.executable, "-m", "logmq", "consume", "t", "-f", "-k", "k", "-n", "2", "--server", address]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen(arguments, env=environment(), **pipes) as consumer:
            try:
                assert "does not exist; waiting" in consumer.stderr.readline()
                topic.send("a", key="k")
                assert consumer.stdout.readline() == "a\n"
                broker.stop()
                with BrokerProcess(tmp_path, "--port", str(broker.port)):
                    topic.send("x", key="other")
                    topic.send_many(["b", "c"], key="k")
                    assert (consumer.stdout.read(), consumer.wait()) == ("b\n", 0)
            finally:
                consumer.kill()


def test_consume_follows_no_key_with_a_group(logmq_own_broker):
    code, output = command("consume", "t", "-f", "-k", "k", "-g", "g", "--server", logmq_own_broker.address)
    assert (code, "cannot be used with --group" in output) == (2, True)
