"""Apache Kafka, and the sinks that stand for no broker at all."""

import sys
from pathlib import Path

import confluent_kafka

from bench.kafka import apache
from bench.peers.peer import Peer
from bench.peers.process import ServerProcess, free_port
from logmq.client.address import Address

CEILING = "the client's ceiling"
BARE_LOOP = "a bare loop that writes and syncs"


class ApacheKafka:
    """One KRaft node: broker and controller in one process."""

    name = "Apache Kafka"

    def version(self) -> str:
        """The version that is fetched."""
        apache.libraries()
        return apache.VERSION

    def start(self, directory: Path) -> ServerProcess:
        """Format its storage and start it."""
        address = Address("127.0.0.1", free_port())
        command = apache.command(directory, address, {})
        return ServerProcess(command, address, directory / "kafka.out")


def warm_up_s(peer: Peer) -> float:
    """How long a load runs before it is measured. A new JVM is slow."""
    return 3 if isinstance(peer, ApacheKafka) else 0.5


class Sink:
    """No broker: answers at once and stores nothing, or writes and syncs without any other work (`sink.py`)."""

    def __init__(self, syncing: bool = False) -> None:
        self.name = BARE_LOOP if syncing else CEILING
        self._syncing = syncing

    def version(self) -> str:
        """That of the client, which is most of what is measured."""
        return f"confluent-kafka {confluent_kafka.__version__} with librdkafka {confluent_kafka.libversion()[0]}"

    def start(self, directory: Path) -> ServerProcess:
        """Start it."""
        address = Address("127.0.0.1", free_port())
        command = [sys.executable, "-m", "bench.kafka.sink", str(address.port)]
        command += [str(directory / "sink.log")] if self._syncing else []
        return ServerProcess(command, address, directory / "sink.out")
