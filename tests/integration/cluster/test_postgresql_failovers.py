"""Applications on two brokers, while those and real PostgreSQL servers die, restart and fail over."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from decimal import Decimal
from pathlib import Path
from shutil import copytree, rmtree

import httpx2
import pytest
from confluent_kafka import KafkaException, Producer
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster.kafka_load import CLIENT, KafkaLoad
from tests.integration.cluster.on_postgresql import brokers_on, command, rejoining, url_of
from tests.integration.python import bank
from tests.needs import ROOT
from tests.support.pgbouncer import pgbouncer_before
from tests.support.postgresql import programs
from tests.support.postgresql_fixtures import run_sql
from tests.support.standbys import postgresql_servers
from tests.support.waiting import until

import logmq
from logmq.storage.cluster.services.postgresql.kv import PostgresKV

pytestmark = pytest.mark.needs("postgresql")


@pytest.fixture
def servers():
    with postgresql_servers() as servers:
        yield servers


@contextmanager
def shop_at_work(database: str, brokers: str):
    """Yields a function that counts the invoices. In the end, exactly the committed orders must have one."""
    variables = {"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_HOST": database, "LOGMQ_SERVER": brokers}
    options = {"cwd": Path(__file__).with_name("shop_project"), "env": environment(variables)}
    manage = [sys.executable, "-m", "django"]
    subprocess.run([*manage, "migrate", "--run-syncdb", "--verbosity=0"], check=True, **options)

    def invoices():
        return run_sql(database, "select order_number from shop_invoice order by 1")

    with ExitStack() as stack:
        worker = stack.enter_context(subprocess.Popen([*manage, "logmq_worker", "--log-level=error"], **options))
        stack.callback(worker.kill)
        customers = stack.enter_context(subprocess.Popen([*manage, "shell", "-c", "import shop.customers"], **options))
        stack.callback(customers.kill)
        yield lambda: len(invoices())
        customers.kill()
        until(lambda: invoices() == run_sql(database, "select id from shop_order order by 1"), pause_s=0.2)


@contextmanager
def bank_at_work(directory: Path, mq: logmq.Client, brokers: str):
    """Yields a function that counts the operations. In the end, the books must balance."""
    copytree(ROOT / "examples" / "bank", directory / "bank")
    mq.create_topic("rates", settings={"cleanup.policy": "compact"})
    rates = mq.topic("rates", Decimal)
    rates.send(Decimal(1), key="EUR")
    rates.send(bank.DOLLAR_RATES[0], key="USD")
    customers = bank.Customers(pause_s=0.1)

    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        tellers = [stack.enter_context(closing(bank.Program(bank.TELLER, directory, brokers))) for _ in range(2)]
        stack.enter_context(closing(bank.Program(bank.WORKER, directory, brokers)))
        stack.callback(customers.have_left.set)
        visits = [threads.submit(customers.visit, teller, f"t{number}") for number, teller in enumerate(tellers)]
        until(lambda: len(customers.outcomes) >= 50)
        until(customers.have_exchanged)
        rates.send(bank.DOLLAR_RATES[1], key="USD")
        yield lambda: len(customers.outcomes)

        customers.have_left.set()
        for visit in visits:
            visit.result()
        until(lambda: bank.has_handled_all(mq), pause_s=0.2)
        bank.check_books(bank.read_histories(mq), customers.outcomes, bank.read_balances(directory))


def begin_transfer(brokers: str) -> Producer:
    """A Kafka producer whose open transaction has a debit in the topic `ledger`."""
    settings = {"transactional.id": "teller", "transaction.timeout.ms": 300_000, **CLIENT}
    producer = Producer({"bootstrap.servers": brokers, **settings})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("ledger", b"debit")
    assert producer.flush(60) == 0
    return producer


@pytest.mark.release
@pytest.mark.timeout(900)
def test_applications_keep_their_books(servers, tmp_path):
    """Through kill -9, a rolling restart, a restart of PostgreSQL and the promotion of a synchronous standby.

    CI runs these applications on one broker, and these faults in simulation/product/test_database_failovers.py.
    """
    url = url_of(servers.address)
    standby = servers.synchronous_standby()
    short_locks = "--share-record-lock-duration-ms=3s"
    with brokers_on(url, tmp_path, short_locks) as brokers, logmq.Client(brokers.servers) as mq:
        with (
            shop_at_work(servers.address, brokers.servers) as invoice_count,
            bank_at_work(tmp_path, mq, brokers.servers) as operation_count,
            KafkaLoad(brokers.servers, interval_s=0.05) as load,
        ):

            def await_progress():
                invoices, operations = invoice_count(), operation_count()
                load.await_more(12, timeout_s=90)
                until(lambda: invoice_count() > invoices + 3 and operation_count() > operations + 15, pause_s=0.2)

            await_progress()
            brokers.busiest().kill()
            await_progress()
            brokers.revive()
            brokers.await_share(*brokers.running.values())

            for port in brokers.ports:
                brokers.upgrade(port).await_ready()
            brokers.await_share(*brokers.running.values())
            await_progress()

            producer = begin_transfer(brokers.servers)
            with rejoining(brokers):
                servers.restart()
            await_progress()

            with rejoining(brokers):
                servers.fail_over(standby)
            await_progress()

        load.audit()
        producer.produce("ledger", b"credit")
        producer.commit_transaction(60)
        until(lambda: [message.value for message in mq.topic("ledger").read()] == [b"debit", b"credit"])
        assert not mq.describe_topic("accounts").loss_epoch
        assert "confirm" not in command(url, "cluster", "status", code=None)


@pytest.mark.needs("pgbouncer")
def test_the_promotion_of_a_lagging_standby_is_a_loss(servers, tmp_path):
    """Behind PgBouncer too. The reader skips nothing, and the rest of an open transaction cannot be committed."""
    with (
        pgbouncer_before(servers.address) as pooler,
        brokers_on(url := url_of(pooler), tmp_path) as brokers,
        logmq.Client(brokers.servers, timeout=120) as mq,
    ):
        topic = mq.topic("t")
        topic.send(b"kept")
        producer = begin_transfer(brokers.servers)

        standby = servers.lagging_standby()
        producer.produce("ledger", b"credit")
        assert producer.flush(60) == 0
        topic.send(b"lost")
        with topic.subscribe() as messages:
            assert [next(messages).value for _ in range(2)] == [b"kept", b"lost"]
            with rejoining(brokers):
                servers.fail_over(standby)
            topic.send(b"new")
            topic.send(b"newer")
            assert next(messages).value == b"new"

        with pytest.raises(KafkaException, match="fenced"):
            producer.commit_transaction(60)
        assert list(mq.topic("ledger").read()) == []
        assert "the database has gone back in time" in command(url, "cluster", "status", code=1)
        command(url, "cluster", "confirm")
        until(lambda: "gone back" not in command(url, "cluster", "status", code=None))


@pytest.mark.long
def test_an_absent_standby_is_named(servers, tmp_path):
    """Meanwhile the broker answers health checks."""
    url, standby = url_of(servers.address), servers.synchronous_standby()
    with brokers_on(url, tmp_path, "--cluster-lease-ms=6s", count=1) as brokers:
        (broker,) = brokers.running.values()
        with rejoining(brokers), servers.stopped(standby):
            broker.output.wait_for("waiting for its synchronous standby")
            for path, status in {"healthz": 200, "readyz": 503, "metrics": 503}.items():
                assert httpx2.get(f"http://{brokers.servers}/{path}", verify=False, timeout=60).status_code == status
            assert "waiting for its synchronous standby" in command(url, "cluster", "status", code=1)


def test_a_former_primary_is_reported_and_not_used(servers, tmp_path):
    """Not after a reset of the connections, nor while its successor is away, nor by a broker that starts."""
    former, standby = servers.primary, servers.synchronous_standby()
    run_sql(former, "alter system reset synchronous_standby_names")  # from its next start on
    url = url_of(f"{former},{standby}")
    with brokers_on(url, tmp_path, "--cluster-lease-ms=6s", count=1) as brokers:
        (broker,) = brokers.running.values()
        with servers.stopped(former), rejoining(brokers):
            servers.fail_over(standby)
        with logmq.Client(brokers.servers, timeout=120) as mq:
            mq.topic("t").send(b"a")
            run_sql(standby, "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'")
            mq.topic("t").send(b"b")
        assert command(url, "cluster", "status", code=1).count("servers accept writes") == 1

        with rejoining(brokers), servers.stopped(standby):
            broker.output.wait_for("is a former primary")
        broker.output.wait_for("servers accept writes")

        with (
            BrokerProcess(tmp_path, f"--cluster={url}") as started,
            logmq.Client(f"127.0.0.1:{started.port}", timeout=120) as mq,
        ):
            assert [message.value for message in mq.topic("t").read()] == [b"a", b"b"]
            assert not mq.describe_topic("t").loss_epoch


@pytest.mark.long
def test_a_bucket_makes_up_for_a_lagging_standby(servers, seaweed, tmp_path, monkeypatch):
    """G13: nothing is lost, and no epoch begins. The bucket is even enough for an empty database."""
    for name, value in seaweed.variables.items():
        monkeypatch.setenv(name, value)
    with (
        brokers_on(url_of(servers.address), tmp_path, objects="s3://test/lagging") as brokers,
        logmq.Client(brokers.servers) as mq,
    ):
        standby = servers.lagging_standby()
        mq.topic("t").send(b"only in the bucket")
        with rejoining(brokers):
            servers.fail_over(standby)
        assert [message.value for message in mq.topic("t").read()] == [b"only in the bucket"]
        assert not mq.describe_topic("t").loss_epoch

    empty = url_of(servers.address)
    assert "new epoch" not in command(empty, "cluster", "recover", f"--objects={brokers.objects}")
    with brokers_on(empty, tmp_path, count=1, objects=brokers.objects) as moved, logmq.Client(moved.servers) as mq:
        assert [message.value for message in mq.topic("t").read()] == [b"only in the bucket"]


@pytest.mark.long
def test_a_dump_is_restored_under_running_brokers(servers, tmp_path):
    """While their schema is missing, they wait, and do not create an empty one."""
    url = url_of(servers.address, "logmq")
    login = ["--host", servers.address, "--username", "app", "--dbname", "app"]
    with brokers_on(url, tmp_path, "--cluster-lease-ms=6s") as brokers, logmq.Client(brokers.servers) as mq:
        mq.topic("t").send(b"kept")
        dump = subprocess.check_output([programs() / "pg_dump", *login, "--format=custom"])
        mq.topic("t").send(b"lost")
        with rejoining(brokers):
            run_sql(servers.address, "alter schema logmq rename to former")
            for broker in brokers.running.values():
                broker.output.wait_for("cannot rejoin the cluster yet")
                broker.output.wait_for("If the schema was dropped")
                assert "cannot use its cluster" in httpx2.get(f"http://127.0.0.1:{broker.port}", verify=False).text
            subprocess.run([programs() / "pg_restore", *login, "--single-transaction"], input=dump, check=True)
        assert [message.value for message in mq.topic("t").read()] == [b"kept"]
        assert "gone back in time" in command(url, "cluster", "status", code=1)


@pytest.mark.parametrize("has_bucket", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_copy_waits_to_be_told_what_it_is(servers, tmp_path, has_bucket):
    """Until then it touches no bucket. Afterwards it is another cluster, which the original's backup refuses."""
    objects, own, backup = [(tmp_path / name).as_uri() for name in ("objects", "own", "backup")]
    url = url_of(servers.address, "logmq")
    theirs, ours = ([f"--objects={objects}"], [f"--objects={own}"]) if has_bucket else ([], [])
    with brokers_on(url, tmp_path, *theirs, count=1) as original, logmq.Client(original.servers) as mq:
        mq.topic("t").send(b"both")
        command(url, "cluster", "backup", *theirs, backup)
        staging = url_of(servers.copy(), "logmq")

        for arguments in (["serve", "--port=0"], ["cluster", "gc"], ["cluster", "recover"]):
            assert "recover --replacement" in command(staging, *arguments, f"--objects={own}", code=1)
        assert not (tmp_path / "own").exists()
        if has_bucket:
            assert "objects of its own" in command(staging, "cluster", "recover", "--copy", *theirs, code=1)
            copytree(tmp_path / "objects", tmp_path / "own")

        command(staging, "cluster", "recover", "--copy", *ours)
        with brokers_on(staging, tmp_path, *ours, count=1) as copy, logmq.Client(copy.servers) as other:
            other.topic("t").send(b"staging")
            assert [message.value for message in other.topic("t").read()] == [b"both", b"staging"]
        assert "another cluster" in command(staging, "cluster", "backup", *ours, backup, code=1)
        assert [message.value for message in mq.topic("t").read()] == [b"both"]


def test_a_broker_that_has_waited_for_a_copy_does_not_probe_the_bucket(servers, tmp_path):
    bucket = tmp_path / "objects"
    objects = f"--objects={bucket.as_uri()}"
    with brokers_on(url_of(servers.address, "logmq"), tmp_path, objects, count=1):
        copy = servers.copy()
    rmtree(bucket)  # any write would create it again

    with ExitStack() as stack:
        with servers.stopped(copy):
            staging = BrokerProcess(tmp_path, f"--cluster={url_of(copy, 'logmq')}", objects, await_ready=False)
            stack.callback(staging.kill)
            staging.output.wait_for("joins the cluster as soon as")
        staging.output.wait_for("recover --copy")
    assert not bucket.exists()


@pytest.mark.release
def test_a_copy_that_inherits_the_cluster_id_leaves_its_original_alone(servers, tmp_path):
    """It starts unasked, with brokers of its own, but may not replace the original's backup."""
    backup = (tmp_path / "backup").as_uri()
    url = url_of(servers.address, "logmq")
    with brokers_on(url, tmp_path, count=1) as original, logmq.Client(original.servers) as mq:
        mq.topic("t").send(b"both")
        command(url, "cluster", "backup", backup)
        cluster_id = httpx2.get(f"http://{original.servers}/broker", verify=False).json()["cluster_id"]
        staging = url_of(servers.copy(), "logmq")

        flags = [f"--cluster-id={cluster_id}", "--cluster-lease-ms=6s"]
        with brokers_on(staging, tmp_path, *flags, count=1) as copy, logmq.Client(copy.servers) as other:
            other.topic("t").send(b"staging")
            assert original.servers not in command(staging, "cluster", "status")
        assert [message.value for message in mq.topic("t").read()] == [b"both"]

    assert "it may be a copy" in command(staging, "cluster", "backup", backup, code=1)
    command(staging, "cluster", "backup", "--replacement", backup)
    command(staging, "cluster", "backup", backup)


async def test_a_promotion_is_told_from_a_restore(servers):
    """Both begin the next timeline."""
    first = await PostgresKV.connect(url_of(servers.address, "logmq"))
    await first.close()
    restored = servers.restored_backup()
    servers.fail_over(servers.synchronous_standby())

    for server in (restored, servers.primary):
        kv = await PostgresKV.connect(url_of(server, "logmq"))
        was_promoted = await kv.was_promoted_from(first.run.timeline)
        await kv.close()
        assert "/00000002/" in kv.run.timeline
        assert was_promoted == (server != restored)
