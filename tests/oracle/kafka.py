"""Apache Kafka for the long tests, and its recorded answers for the short ones.

`python -m tests.oracle.kafka` records the answers again, after a change to the scripts or to the version of Kafka.
"""

import json
import tempfile
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from bench.kafka import apache
from bench.peers.process import ServerProcess
from confluent_kafka.admin import AdminClient
from tests.oracle.playing import Script, play
from tests.oracle.producers import PROTOCOLS
from tests.oracle.scripts import SCRIPTS
from tests.oracle.sharing import SHARE_SCRIPTS, play_sharing
from tests.support.ports import free_ports
from tests.support.waiting import until

from logmq.client.address import Address

RECORDING = Path(__file__).with_name("kafka_answers.json")
SHARE_RECORDING = Path(__file__).with_name("kafka_share_answers.json")

_SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "100",
    "log.index.size.max.bytes": "4096",
    # By default Kafka computes assignments in the background, so that the answer to a heartbeat depends on its timing.
    "group.consumer.assignment.interval.ms": "0",
    "group.consumer.assignor.offload.enable": "false",
    "group.share.assignment.interval.ms": "0",
    "group.share.assignor.offload.enable": "false",
    "group.share.min.record.lock.duration.ms": "1000",
    "share.coordinator.state.topic.num.partitions": "1",
}
_ID = "A" * 21 + "w"
_SMALL = ["-Xms128m", "-Xmx512m", "-XX:TieredStopAtLevel=1"]
_CONCURRENT_SCRIPTS = 6
"""Most of a script's time is spent waiting for Kafka."""


@contextmanager
def running_kafka(
    directory: Path, version: str = apache.VERSION, settings: Mapping[str, str] | None = None
) -> Iterator[int]:
    """A single node, with further `settings`; yields its port. Raises: FileNotFoundError without Java or Maven."""
    address = Address("127.0.0.1", *free_ports(1))
    command = apache.command(directory, address, {**_SETTINGS, **(settings or {})}, version)
    server = ServerProcess(_made_small(command), address, directory / "output")
    try:
        yield address.port
    finally:
        server.kill()


def _made_small(command: list[str]) -> list[str]:
    after_flags = command.index("-cp")
    return [*command[:after_flags], *_SMALL, *command[after_flags:]]


class KafkaCluster:
    """Three brokers. Broker 0 is also the controller, so it has to keep running."""

    def __init__(self, directory: Path, offsets_replica_count: int) -> None:
        controller_port, *self.ports = free_ports(4)
        self._directories = [directory / f"kafka-{node}" for node in range(3)]
        self._commands = []
        self._servers: dict[int, ServerProcess] = {}
        for node, port in enumerate(self.ports):
            controller = f",CONTROLLER://127.0.0.1:{controller_port}"
            settings = _SETTINGS | {
                "node.id": str(node),
                "process.roles": "broker" if node else "broker,controller",
                "listeners": f"PLAINTEXT://127.0.0.1:{port}" + ("" if node else controller),
                "controller.quorum.voters": f"0@127.0.0.1:{controller_port}",
                "offsets.topic.num.partitions": "6",
                "offsets.topic.replication.factor": str(offsets_replica_count),
            }
            self._directories[node].mkdir()
            command = apache.command(self._directories[node], Address("127.0.0.1", port), settings, cluster_id=_ID)
            self._commands.append(_made_small(command))

    def start(self, node: int) -> None:
        address = Address("127.0.0.1", self.ports[node])
        self._servers[node] = ServerProcess(self._commands[node], address, self._directories[node] / "output")

    def stop(self, node: int) -> None:
        """Let a broker hand over what it leads, and exit."""
        self._servers.pop(node).stop()

    def __enter__(self) -> Self:
        try:
            for node in range(3):
                self.start(node)
            admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{self.ports[0]}", "log_level": 0})
            until(lambda: len(admin.list_topics(timeout=60).brokers) == 3)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *details: object) -> None:
        for server in self._servers.values():
            server.kill()


def play_all(scripts: Collection[Script], port: int) -> list[list[str]]:
    """The answers to each script.

    Only scripts of one protocol run together: Kafka verifies concurrent transactional writes in one batch, and can then
    answer a client with the error code that is meant for another version.
    """
    answers: dict[Script, list[str]] = {}
    with ThreadPoolExecutor(_CONCURRENT_SCRIPTS) as pool:
        for protocol in PROTOCOLS:
            those = [script for script in scripts if script.protocol == protocol]
            answers.update(zip(those, pool.map(lambda script: play(script, port), those), strict=True))
    return [answers[script] for script in scripts]


def play_all_sharing(port: int) -> dict[str, list[str]]:
    """The answers to the scripts for share groups, by name."""
    with ThreadPoolExecutor(_CONCURRENT_SCRIPTS) as pool:
        answers = pool.map(lambda text: play_sharing(text, port), SHARE_SCRIPTS.values())
        return dict(zip(SHARE_SCRIPTS, answers, strict=True))


def recorded_answers(recording: Path = RECORDING) -> dict[str, list[str]]:
    """Kafka's answers, by the name of the script."""
    return json.loads(recording.read_text())


def _record() -> None:
    with tempfile.TemporaryDirectory() as directory, running_kafka(Path(directory)) as port:
        _write(RECORDING, dict(zip(SCRIPTS, play_all(SCRIPTS.values(), port), strict=True)))
        _write(SHARE_RECORDING, play_all_sharing(port))


def _write(recording: Path, answers: dict[str, list[str]]) -> None:
    lines = [f"{json.dumps(name)}: {json.dumps(those)}" for name, those in answers.items()]
    recording.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    _record()
