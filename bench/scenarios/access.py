"""What a login and a thousand access rules add to the broker's processor time for producing."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.kafka import client
from bench.kafka.produce import LINGER_MS, fill
from bench.peers.logmq import PASSWORD, LogMQServer, add_users
from bench.peers.process import ServerProcess
from bench.rounds import Rows, Run
from logmq.client.address import parse_address
from logmq.client.blocking import Client
from logmq.wire.acl import parse_rule

LOGIN = {
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "SCRAM-SHA-256",
    "sasl.username": "alice",
    "sasl.password": PASSWORD,
}
TOPIC = "bench"
FORGETFUL = (
    "--sync=never",
    "--retention-bytes=256MiB",
    "--segment-size-bytes=64MiB",
    "--retention-check-interval-ms=1000",
)
"""What is measured leaves nothing on the disk."""
BATCHES: Mapping[str, dict[str, Any]] = {
    "as they come": {},
    "of one message": {"batch.num.messages": 1, "queue.buffering.max.messages": 2000},
}


@contextmanager
def secured(directory: Path, rule_count: int) -> Iterator[ServerProcess]:
    """A broker with the users root and alice, who may write to the topic by one of many rules."""
    add_users(directory, "alice")
    with LogMQServer(directory, [*FORGETFUL, "--authentication=required"]) as server:
        root = parse_address(f"logmq://root:{PASSWORD}@127.0.0.1:{server.address.port}")
        with Client(root) as administrator:
            administrator.create(TOPIC, settings={"format": "batch"})
            administrator.add_acl(parse_rule(f"allow alice write topic:{TOPIC}"))
            for number in range(rule_count // 2):
                administrator.add_acl(parse_rule(f"allow alice read topic:t{number}-*"))
                administrator.add_acl(parse_rule(f"deny user{number} all topic:*"))
        yield server


def cost(server: ServerProcess, size: int, duration_s: float, settings: Mapping[str, Any]) -> float:
    """Processor seconds that the broker takes for a gigabyte of messages."""
    producer = client.producer(server.address, LINGER_MS, **settings)
    fill(producer, TOPIC, size, duration_s / 4)
    before_s = server.cpu_s()
    count = fill(producer, TOPIC, size, duration_s)
    return (server.cpu_s() - before_s) / (count * size / 1e9)


def access(run: Run) -> Rows:
    with (
        run.temporary() as first,
        run.temporary() as second,
        LogMQServer(first, FORGETFUL) as plain,
        secured(second, run.count(1000, 2)) as guarded,
    ):
        client.create(plain.address, TOPIC)
        for size in (1024, 100):
            for name, batches in BATCHES.items():
                costs = {}
                for server, login in run.in_turns([(plain, {}), (guarded, LOGIN)]):
                    costs[server] = cost(server, size, run.seconds(2), batches | login)
                figures = {"CPU s/GB": costs[plain], "with rules, ratio": costs[guarded] / costs[plain]}
                yield f"{size} bytes, batches {name}", figures
