"""The sources: a LogMQ broker for every commit, and Apache Kafka before a release."""

from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest
from bench.kafka import apache
from tests.integration.broker import BrokerProcess
from tests.integration.from_kafka.cluster import Cluster
from tests.integration.from_kafka.move import Move
from tests.oracle.kafka import running_kafka

_REAL = [pytest.mark.release, pytest.mark.needs("java", "mvn")]
_SOURCES = [
    pytest.param(None, id="logmq", marks=pytest.mark.slow),
    *(pytest.param(version, id=f"kafka-{version}", marks=_REAL) for version in (apache.VERSION_3, apache.VERSION)),
]
_KAFKA_SETTINGS = {
    "log.retention.hours": "72",
    "message.max.bytes": "3000000",
    "log.cleaner.backoff.ms": "100",
    "log.cleaner.dedupe.buffer.size": "4000000",
}
_LOGMQ_FLAGS = ("--retention-ms=72h", "--message-size-max-bytes=3000000", "--retention-check-interval-ms=100")


@pytest.fixture(scope="module", params=_SOURCES)
def kafka_version(request: pytest.FixtureRequest) -> str | None:
    """None if the source is a LogMQ broker."""
    return request.param


@pytest.fixture(scope="module")
def source(kafka_version: str | None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Its topics inherit a retention of three days and a size limit of 3 MB."""
    directory = tmp_path_factory.mktemp("source")
    if kafka_version is None:
        with BrokerProcess(directory / "data", *_LOGMQ_FLAGS) as broker:
            yield Cluster(broker.port)
    else:
        with running_kafka(directory, kafka_version, _KAFKA_SETTINGS) as port:
            yield Cluster(port)


@pytest.fixture
def name() -> str:
    """For the topics and groups of one test."""
    return f"t{uuid4().hex[:8]}"


@pytest.fixture
def move(source: Cluster, name: str, tmp_path: Path) -> Move:
    return Move(source, name, tmp_path / "copy")
