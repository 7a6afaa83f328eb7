"""On a real disk that is full, workers and consumers finish their backlog without an operator."""

from contextlib import suppress

import httpx2
import pytest
from tests.faults.small_disk import fill, small_blocks, small_disk
from tests.integration.broker import KIB, MIB, BrokerProcess
from tests.integration.broker import logmq as command
from tests.integration.celery.project import Project
from tests.support.waiting import until

import logmq
from logmq.wire.follow_ups import is_in_job

pytestmark = pytest.mark.slow


@pytest.fixture(
    params=[
        pytest.param((small_disk, 12 * MIB), marks=pytest.mark.needs("tmpfs"), id="tmpfs"),
        pytest.param((small_blocks, 15 * MIB), marks=[pytest.mark.needs("ext4"), pytest.mark.long], id="ext4"),
    ]
)
def disk(request, tmp_path):
    """A disk on which a broker has about 3 MiB for messages."""
    make, size = request.param
    with make(tmp_path / "disk", size) as disk:
        yield disk


def broker_on(disk, *flags):
    """Thousands of syncs would take minutes on a loop device, and no test here cuts the power."""
    return BrokerProcess(disk / "data", "--sync=never", *flags)


def client_of(broker, **options):
    return logmq.Client(f"127.0.0.1:{broker.port}", **options)


def get(broker, path):
    return httpx2.get(f"http://127.0.0.1:{broker.port}{path}", verify=False, timeout=60)


def is_full(broker):
    return any("the disk is full" in problem for problem in get(broker, "/broker").json()["problems"])


def produce_until_full(broker, topic=b"filler"):
    """Returns the number of messages."""
    count = 0
    with broker.client() as client:
        for size in (30 * KIB, 100):
            while (answer := client.ask(b"PRODUCE %b %b" % (topic, b"x" * size))).startswith(b"OK"):
                count += 1
            assert answer.startswith(b"ERR DISK_FULL")
    return count


def double(number: int) -> int:
    return 2 * number


@pytest.mark.parametrize("is_shared", [pytest.param(False, marks=pytest.mark.long), True])
def test_a_backlog_of_tasks_drains_after_a_restart(disk, is_shared):
    """Every job keeps its result, even if another program has taken what was left of the disk."""
    with broker_on(disk) as broker, client_of(broker, timeout=1) as mq:
        task = mq.task(double)
        while not is_full(broker):
            with suppress(logmq.SendError, logmq.TimedOut):
                last = mq.enqueue_many(task.bind(21) for _ in range(100))[-1]
        broker.kill()
    if is_shared:
        fill(disk / "other")

    with broker_on(disk) as broker, client_of(broker) as mq:
        task = mq.task(double)
        mq.work(concurrency=16, timeout=0, raise_errors=True)
        assert task.job(last.id).result(timeout=60) == 42

        (topic,) = [name for name in mq.topics() if not name.startswith("results.")]
        (results,) = [name for name in mq.topics() if name.startswith("results.")]
        count = sum(1 for _ in mq.topic(topic).read())
        assert count > 3000
        until(lambda: sum(one.value == b"42" for one in mq.topic(results).read()) == count, pause_s=0.3)


def test_a_backlog_of_celery_drains(disk):
    """Its worker starts, and stores results, while new tasks are refused."""
    with broker_on(disk) as broker, Project(f"logmq://127.0.0.1:{broker.port}") as project:
        results = [project.task("add").delay(number, 1) for number in range(300)]
        produce_until_full(broker)
        fill(disk / "other")

        project.worker("one", "--task-events", mingle=True)
        assert [result.get(timeout=90) for result in results] == list(range(1, 301))


def test_jobs_can_enqueue_others(disk):
    with broker_on(disk) as broker, client_of(broker) as mq:
        child = mq.task(double)
        children = []

        @mq.task(name="parent")
        def parent() -> None:
            children.append(child.enqueue(21))
            children.extend(mq.enqueue_many([child.bind(21)]))

        mq.enqueue_many(parent.bind() for _ in range(50))
        produce_until_full(broker)
        mq.work(timeout=0, raise_errors=True)
        mq.work(timeout=0, raise_errors=True)
        assert [job.result(timeout=60) for job in children] == [42] * 100
        assert not is_in_job.get()


def test_the_chains_of_celery_drain(disk):
    with broker_on(disk) as broker, Project(f"logmq://127.0.0.1:{broker.port}") as project:
        add = project.task("add")
        results = [(add.s(number, 1) | add.s(1)).delay() for number in range(100)]
        produce_until_full(broker)

        project.worker("one")
        assert [result.get(timeout=90) for result in results] == list(range(2, 102))


def test_a_group_commits_its_offsets(disk):
    """Meanwhile the command line and the metrics show the problem."""
    with broker_on(disk) as broker, client_of(broker) as mq:
        count = produce_until_full(broker, b"orders")
        fill(disk / "other")
        with mq.topic("orders").subscribe(group="billing") as messages:
            for _ in range(count):
                next(messages)
                messages.commit()

        assert "the disk is full" in command("top", "--interval=200ms", f"--server={broker.port}")[1]
        assert 'logmq_problems{kind="disk_space"} 1' in get(broker, "/metrics").text
        broker.kill()
    with broker_on(disk) as broker, client_of(broker) as mq:
        assert list(mq.topic("orders").subscribe(group="billing", timeout=0)) == []


def test_a_lower_retention_frees_a_full_disk(disk):
    with broker_on(disk, "--retention-check-interval-ms=100") as broker, client_of(broker) as mq:
        produce_until_full(broker, b"orders")
        fill(disk / "other")
        mq.alter_topic("orders", settings={"retention.bytes": "1MiB"})
        until(lambda: not get(broker, "/broker").json()["problems"], pause_s=0.2)
        assert broker.ask(b"PRODUCE orders " + b"x" * (500 * KIB))[0].startswith(b"OK")


def test_the_advice_for_a_segment_that_cannot_be_cut_works(disk):
    """Without a reserve, as in earlier releases, one segment fills the whole disk."""
    with broker_on(disk, "--disk-reserve=false") as broker:
        produce_until_full(broker, b"orders")
    flags = "--retention-check-interval-ms=100", "--checkpoint-interval-ms=1000"
    with broker_on(disk, *flags) as broker, client_of(broker) as mq:
        mq.alter_topic("orders", settings={"retention.bytes": "1MiB"})
        until(lambda: "`logmq topic empty orders`" in get(broker, "/broker").text, pause_s=0.2)
        assert command("topic", "empty", "orders", "--yes", f"--server={broker.port}")[0] == 0
        until(lambda: broker.ask(b"PRODUCE orders " + b"x" * (500 * KIB))[0].startswith(b"OK"), pause_s=0.2)
