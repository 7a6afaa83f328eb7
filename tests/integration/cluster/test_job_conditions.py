"""Jobs with conditions on a cluster, and together with the brokers and workers of an earlier release."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import sqlalchemy as sa
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.releases import WITHOUT_FEATURES, WITHOUT_RECORDS, earlier  # noqa: F401 - a fixture
from tests.integration.outbox.shop import new_shop, relay_batch
from tests.support.waiting import until

import logmq
import logmq.testing

pytestmark = pytest.mark.slow
without_conditions = pytest.mark.parametrize("earlier", [WITHOUT_RECORDS], indirect=True, ids=["23754b51"])

TOPIC = "tasks.queue.default"
TOO_OLD = "the broker is too old to run jobs with after="
WORKER = """
import sys, logmq
with logmq.Client(sys.argv[1]) as log:
    log.task(name="say")(lambda word: print(word))
    log.work(timeout=0)
"""


def queues_on_every_broker(log: logmq.Client, brokers: Brokers) -> list[str]:
    """Create queues until each broker leads one. Where a topic is placed differs from run to run."""
    by_port: dict[int, str] = {}
    for number in range(100):
        topic = f"tasks.queue.q{number}"
        log.create_topic(topic)
        by_port.setdefault(brokers.leader(topic).port, f"q{number}")
        if by_port.keys() == set(brokers.ports):
            return list(by_port.values())
    pytest.fail("one broker leads all topics")


def test_a_job_gets_the_results_of_parents_on_every_broker_after_one_has_left(etcd: Etcd, tmp_path: Path) -> None:
    with Brokers(tmp_path, etcd.address) as brokers:
        leaving, _ = brokers.start_some(2)
        with logmq.Client(brokers.servers, timeout=120) as log:
            queues = queues_on_every_broker(log, brokers)
            square = log.task(name="square", other_queues=queues)(lambda number: number**2)
            collect = log.task(name="collect")(lambda: [job.result() for job in square.parents()])
            parents = [square.using(queue=queue).enqueue(number) for number, queue in enumerate(queues, 2)]
            child = collect.using(after=parents).enqueue()

            log.work(queues=["default", *queues[1:]], timeout=0)
            assert child.status().state == "waiting"
            leaving.stop()
            until(lambda: log.work(timeout=0) or child.status().state == "done", 120)
            assert child.result(60) == [4, 9]


@pytest.mark.needs("git-history")
@without_conditions
def test_an_older_broker_gets_no_job_with_conditions(
    tmp_path: Path,
    earlier: dict[str, str],  # noqa: F811
    caplog: pytest.LogCaptureFixture,
) -> None:
    """It would ignore them. The job comes from `enqueue`, `enqueue_many`, an outbox or a schedule."""
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    with (
        BrokerProcess(tmp_path / "data", variables=earlier) as broker,
        logmq.Client(f"127.0.0.1:{broker.port}") as log,
    ):
        shop = new_shop(log, engine)
        parent = shop.ship.enqueue(1)
        for options in ({"after": parent}, {"unique": True}, {"exclusive": "key"}, {"expires": 60}):
            with pytest.raises(logmq.RequestError, match=TOO_OLD):
                shop.ship.using(**options).enqueue(2)
        with pytest.raises(logmq.RequestError, match=TOO_OLD):
            log.enqueue_many([shop.ship.bind(3), shop.ship.using(after=parent).bind(4)])

        with engine.begin() as connection:
            shop.outbox.enqueue(connection, shop.ship.using(after=parent), 5)
        relay_batch(shop)
        assert (TOO_OLD in caplog.text, shop.row_count()) == (True, 1)

        log.task(name="sweep", every=60, unique=True)(lambda: None)
        with pytest.raises(logmq.RequestError, match=TOO_OLD):
            log.work(timeout=0)
        assert (len(list(log.topic(TOPIC).read())), log.topic(TOPIC).schedules()) == (1, [])
    engine.dispose()


@pytest.mark.needs("git-history")
@without_conditions
def test_an_older_worker_runs_no_job_early(logmq_own_broker: logmq.testing.Broker, earlier: dict[str, str]) -> None:  # noqa: F811
    def work() -> list[str]:
        command = [sys.executable, "-c", WORKER, logmq_own_broker.address]
        return subprocess.check_output(command, env=environment() | earlier, text=True, timeout=120).split()

    say = logmq_own_broker.remote_task("say")
    say.using(after=say.using(delay=3600).enqueue("parent")).enqueue("child")
    for _ in range(2):
        say.using(unique="key").enqueue("once")
    assert work() == ["once"]

    logmq_own_broker.move_time(3600)
    assert work() == ["parent", "child"]


@pytest.mark.needs("git-history")
@pytest.mark.parametrize("earlier", [WITHOUT_FEATURES], indirect=True, ids=["b8659af1"])
def test_max_per_key_is_refused_until_the_end_of_a_rolling_upgrade(
    etcd: Etcd,
    tmp_path: Path,
    earlier: dict[str, str],  # noqa: F811
) -> None:
    """By clients of the older broker and of the newer one. Both go on to use it without a restart."""

    def is_accepted(log: logmq.Client, max_per_key: int) -> bool:
        try:
            log.remote_task("sync").using(exclusive="all", max_per_key=max_per_key).enqueue()
        except logmq.RequestError as error:
            if "too old to run jobs with max_per_key=" not in str(error):
                raise
            return False
        return True

    with Brokers(tmp_path, etcd.address) as brokers:
        old = brokers.start(variables=earlier)
        old.await_ready()
        new = brokers.start()
        brokers.await_share(old, new)
        with (
            logmq.Client(f"127.0.0.1:{old.port}", timeout=120) as of_old,
            logmq.Client(f"127.0.0.1:{new.port}", timeout=120) as of_new,
        ):
            for log in (of_old, of_new):
                assert (is_accepted(log, 1), is_accepted(log, 2)) == (True, False)

            brokers.upgrade(old.port)
            until(lambda: is_accepted(of_old, 2) and is_accepted(of_new, 2), 120)
