"""The share consumers of confluent-kafka, Java and franz-go, on a single broker and in a cluster."""

import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.kafka.java_program import JavaProgram
from tests.oracle.routing import Coordinator, Leader, Router
from tests.oracle.wire import poll
from tests.support.ports import free_ports
from tests.unit.protocols.kafka.kafka_session import batch, fetch_fields, produce_fields

from logmq.wire.jobs import records_of

HERE = Path(__file__).parent
PARTITION_COUNT = 3
NUMBERS = [str(number) for number in range(300)]

Command = Callable[[str, str], list[str]]
"""The command line of a worker, for the brokers' addresses and the name of its group and topic."""


@pytest.fixture(
    scope="module",
    params=[
        "confluent-kafka",
        pytest.param("batch_optimized", marks=[pytest.mark.long, pytest.mark.needs("java-jars")]),
        pytest.param("record_limit", marks=[pytest.mark.long, pytest.mark.needs("java-jars")]),
        pytest.param("franz-go", marks=[pytest.mark.long, pytest.mark.needs("go")]),
    ],
)
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Command:
    """Java's worker runs in both acquire modes."""
    directory = tmp_path_factory.mktemp("worker")
    if request.param == "confluent-kafka":
        return lambda *arguments: [sys.executable, str(HERE / "share_worker.py"), *arguments]
    if request.param != "franz-go":
        java = JavaProgram("java", "ShareWorker", directory)
        return lambda *arguments: java.command(*arguments, request.param)
    subprocess.run(["go", "build", "-o", directory / "worker", "."], cwd=HERE / "franz_go", check=True)
    return lambda *arguments: [str(directory / "worker"), *arguments]


class Jobs:
    """A topic and a group of the same name, which starts at the earliest record and keeps its dead letters."""

    def __init__(self, port: int, name: str) -> None:
        self.port, self.name = port, name
        settings = {"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": f"{name}.dead"}
        configs = [{"name": key, "config_operation": 0, "value": value} for key, value in settings.items()]
        resource = {"resource_type": 32, "resource_name": name, "configs": configs}
        with closing(Router(port)) as router:
            for topic, count in ((name, PARTITION_COUNT), (f"{name}.dead", 1)):
                new = {
                    "name": topic,
                    "num_partitions": count,
                    "replication_factor": 1,
                    "assignments": (),
                    "configs": (),
                }
                router.ask(None, "create_topics", 7, topics=[new])
            wire = router.connect(Coordinator(name, 0))
            wire.ask("incremental_alter_configs", 1, resources=[resource], validate_only=False)

    def send(self, values: Sequence[str]) -> None:
        """Spread values over the partitions, one batch for each."""
        with closing(Router(self.port)) as router:
            for index in range(min(PARTITION_COUNT, len(values))):
                fields = produce_fields(self.name, batch(*[value.encode() for value in values[index::PARTITION_COUNT]]))
                fields["topic_data"][0]["partition_data"][0]["index"] = index
                assert not router.ask(Leader(self.name, index), "produce", 9, **fields).error_code

    def await_done(self) -> None:
        """Wait until the group has a queue without unfinished jobs."""
        with closing(Router(self.port)) as router:

            def lags() -> set[int]:
                with closing(router.connect(Coordinator(self.name, 0))) as wire:
                    request = [{"group_id": self.name, "topics": None}]
                    (group,) = wire.ask("describe_share_group_offsets", 1, groups=request).groups
                return {one.lag for topic in group.topics for one in topic.partitions}

            poll(lags, lambda found: found == {0}, 0.1)

    def dead_letters(self) -> list[bytes | None]:
        with closing(Router(self.port)) as router:
            fields = fetch_fields(f"{self.name}.dead", {0: 0})
            return [
                one.value
                for one in records_of(router.ask(Leader(f"{self.name}.dead", 0), "fetch", 12, **fields).records)
            ]

    @contextmanager
    def worked_on(self, command: list[str]) -> Iterator[list[str]]:
        """Run a worker until everything is done. The list then has the lines that it printed before `stop`."""
        lines: list[str] = []
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as worker:
            try:
                yield lines
                self.await_done()
                self.send(["stop"])
                lines += [
                    line for line in worker.communicate(timeout=60)[0].splitlines() if not line.startswith("stop")
                ]
                assert worker.returncode == 0
            finally:
                worker.kill()


def check_outcomes(jobs: Jobs, command: list[str]) -> None:
    with jobs.worked_on(command) as lines:
        jobs.send([*NUMBERS[:100], "release", "reject", "renew", *NUMBERS[100:]])
    assert Counter(lines) == Counter(
        [f"{value} 1" for value in (*NUMBERS, "release", "reject", "renew")] + ["release 2"]
    )
    assert jobs.dead_letters() == [b"reject"]


def check_interruption(jobs: Jobs, command: list[str], interrupt: Callable[[], None]) -> None:
    with jobs.worked_on(command) as lines:
        jobs.send(NUMBERS[:150])
        jobs.await_done()
        interrupt()
        jobs.send(NUMBERS[150:])
    counts = Counter(line.split()[0] for line in lines)
    assert [counts[value] for value in NUMBERS[:150]] == [1] * 150
    assert set(counts) >= set(NUMBERS)


@pytest.mark.parametrize("format", ["batch", "plain"])
def test_a_worker_accepts_releases_and_rejects(command: Command, broker: BrokerProcess, topic_name: str, format: str):
    """It gets each record once and the released one twice, sees no error, and the rejected one is a dead letter."""
    broker.ask(f"CREATE {topic_name} {PARTITION_COUNT} format={format}".encode())
    check_outcomes(Jobs(broker.port, topic_name), command(f"127.0.0.1:{broker.port}", topic_name))


@pytest.mark.long
def test_a_worker_carries_on_after_a_restart(command: Command, tmp_path: Path) -> None:
    """It joins again and opens a new session. What it had finished does not come back."""
    (port,) = free_ports(1)
    with ExitStack() as stack:
        first = stack.enter_context(BrokerProcess(tmp_path, f"--port={port}"))

        def restart() -> None:
            first.stop()
            stack.enter_context(BrokerProcess(tmp_path, f"--port={port}"))

        check_interruption(Jobs(port, "jobs"), command(f"127.0.0.1:{port}", "jobs"), restart)


@pytest.mark.long
@pytest.mark.needs("etcd")
def test_a_worker_in_a_cluster(command: Command, tmp_path: Path) -> None:
    """The partitions, the group and its queue are on different brokers, two of which then leave."""
    (tmp_path / "etcd").mkdir()
    with Etcd(tmp_path / "etcd") as etcd, Brokers(tmp_path, etcd.address) as brokers:
        staying, killed, stopped = brokers.start_some(3)
        check_outcomes(Jobs(staying.port, "outcomes"), command(brokers.servers, "outcomes"))

        def shrink() -> None:
            stopped.stop()
            killed.kill()
            brokers.await_share(staying)

        check_interruption(Jobs(staying.port, "jobs"), command(brokers.servers, "jobs"), shrink)
