"""A backup under faults, with real processes: `kill -9` under load, and an S3 server that refuses or is away."""

import subprocess
import sys
import threading
import time
from contextlib import suppress
from random import Random

import httpx2
import pytest
from tests.integration.backup.backup_state import QUICK, backup_of, values, wait_until
from tests.integration.broker import MIB, BrokerProcess, environment, logmq, run, serve_command
from tests.integration.cluster.processes import Seaweed
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.support.waiting import until

from logmq import Broker


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory):
    with Seaweed(tmp_path_factory.mktemp("seaweed") / "s3", volume_size_mb=512) as seaweed:
        seaweed.await_ready()
        yield seaweed


def with_s3(variables: dict[str, str], *arguments: str) -> tuple[int, str]:
    return run([sys.executable, "-m", "logmq", *arguments], variables=variables)


def transact_until_cut_off(port: int, acknowledged: list[float]) -> None:
    """Write each number to two topics and commit it as a group's offset, all in one transaction."""
    with suppress(httpx2.TransportError), httpx2.Client(base_url=f"http://127.0.0.1:{port}") as http:
        while True:
            number = len(acknowledged)
            records = [{"topic": topic, "key": "k", "value": str(number)} for topic in ("a", "b")]
            offsets = [{"group": "g", "topic": "a", "partition": 0, "offset": number + 1}]
            response = http.post("/transactions", json={"records": records, "offsets": offsets})
            assert response.status_code == 200, response.text
            acknowledged.append(time.time())


def transaction_count(path) -> int:
    """How many of those transactions a directory has. Each must be whole."""
    with Broker(path) as log:
        a, b = ([one.value for one in log.topic(name, type=str).read()] for name in "ab")
        assert a == b == list(map(str, range(len(a))))
        assert not a or log.describe_group("g").partitions[0].offset == len(a)
        return len(a)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 20))])
def test_after_kill_9_under_load_the_backup_and_a_one_off_copy_have_whole_transactions(tmp_path, seed):
    rng, backup, acknowledged = Random(seed), str(tmp_path / "backup"), []
    with BrokerProcess(tmp_path / "data", "--backup", backup, QUICK) as broker:
        broker.ask(b"CREATE a format=batch", b"CREATE b format=batch")
        client = threading.Thread(target=transact_until_cut_off, args=(broker.port, acknowledged))
        client.start()
        until(lambda: acknowledged)
        assert logmq("backup", "--to", str(tmp_path / "copy"), f"--server={broker.port}")[0] == 0
        promised = len(acknowledged)
        wait_until(broker)
        time.sleep(rng.uniform(0, 0.1))
        broker.kill()
        client.join()
    for name in ("copy", "backup"):
        assert logmq("restore", "--from", str(tmp_path / name), "--data-dir", str(tmp_path / f"from-{name}"))[0] == 0
    assert transaction_count(tmp_path / "from-copy") > 0
    assert transaction_count(tmp_path / "from-backup") >= promised
    BrokerProcess(tmp_path / "data", "--backup", backup).stop()  # the same machine continues the backup
    assert logmq("restore", "--from", backup, "--data-dir", str(tmp_path / "last"))[0] == 0
    assert transaction_count(tmp_path / "last") >= len(acknowledged)


def test_queues_are_restored_with_their_finished_and_delayed_jobs(tmp_path):
    settings, queue = {"backup": tmp_path / "backup", "backup_restore": True}, "/groups/mailers/queues/emails"
    jobs = [{"value": "done"}, {"value": "waiting"}, {"value": "later", "delay_ms": 3_600_000}]
    with Broker(**settings) as log, httpx2.Client(base_url=f"http://{log.address}") as http:
        http.post("/topics/emails/records", json={"records": jobs}).raise_for_status()
        (job,) = http.post(f"{queue}/take?timeout_ms=30000").json()["jobs"]
        http.post(f"{queue}/done", json={"receipt": job["receipt"]}).raise_for_status()
        http.patch(
            "/groups/mailers/settings", json={"settings": {"share.delivery.count.limit": "3"}}
        ).raise_for_status()
    with Broker(**settings) as log, httpx2.Client(base_url=f"http://{log.address}") as http:
        (job,) = http.post(f"{queue}/take?count=10&timeout_ms=30000").json()["jobs"]
        assert (job["record"]["value"], job["attempts_max"]) == ("waiting", 3)
        (job,) = http.get(f"{queue}/jobs?state=delayed").json()["jobs"]
        assert job["record"]["value"] == "later"


@pytest.mark.long
def test_a_restore_that_is_killed_again_and_again_finishes(tmp_path):
    with BrokerProcess(tmp_path / "data", "--backup", str(tmp_path / "backup")) as broker:
        broker.ask(*[b"PRODUCE t %d" % number + b"x" * 1_000_000 for number in range(200)])
    command = [sys.executable, "-m", "logmq", "restore", "--from", str(tmp_path / "backup")]
    command += ["--data-dir", str(tmp_path / "new")]
    restored = tmp_path / "new" / "t.log"
    for size in (0, 40 * MIB, 100 * MIB):
        with subprocess.Popen(command, env=environment()) as process:
            until(lambda size=size: restored.exists() and restored.stat().st_size >= size, pause_s=0.001)
            process.kill()
        assert (tmp_path / "new" / "restoring").exists()
    assert run(command)[0] == 0
    assert restored.read_bytes() == (tmp_path / "data" / "t.log").read_bytes()
    assert logmq("verify", "--data-dir", str(tmp_path / "new"))[0] == 0


def test_with_s3_wrong_credentials_prevent_the_start_and_an_outage_does_not(tmp_path, seaweed):
    url = "s3://test/credentials"
    with TcpProxy(seaweed.endpoint.removeprefix("http://")) as proxy:
        variables = seaweed.variables | {"AWS_ENDPOINT": f"http://{proxy.address}"}
        with BrokerProcess(tmp_path / "data", "--backup", url, variables=variables) as broker:
            broker.ask(b"PRODUCE t before")
        reader = {"AWS_ACCESS_KEY_ID": "reader", "AWS_SECRET_ACCESS_KEY": "reader"}
        for wrong, advice in (({"AWS_SECRET_ACCESS_KEY": "wrong"}, "check AWS_SECRET"), (reader, "access denied")):
            code, output = run(serve_command(tmp_path / "data", "--backup", url), variables=variables | wrong)
            assert (code, advice in output) == (1, True), output
        proxy.cut()
        code, output = run(serve_command(tmp_path / "empty", "--backup", url, "--backup-restore"), variables=variables)
        assert (code, "cannot be used" in output) == (1, True), output
        with BrokerProcess(tmp_path / "data", "--backup", url, QUICK, variables=variables) as broker:
            assert broker.ask(b"PRODUCE t during") == [b"OK 10"]
            broker.output.wait_for("the backup is not working")
            wait_until(broker, "failing")
            proxy.mend()
            wait_until(broker)
            broker.kill()
    code, output = with_s3(seaweed.variables | reader, "restore", "--from", url, "--data-dir", str(tmp_path / "new"))
    assert code == 0, output
    assert values(tmp_path / "new", "t") == ["before", "during"]


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("fault", ["cut", "freeze"])
def test_an_s3_outage_neither_grows_memory_nor_stops_retention(tmp_path, seaweed, fault):
    url, message = f"s3://test/{fault}", b"x" * 1_000_000
    with TcpProxy(seaweed.endpoint.removeprefix("http://")) as proxy:
        variables = seaweed.variables | {"AWS_ENDPOINT": f"http://{proxy.address}"}
        flags = ("--backup", url, QUICK, "--retention-check-interval-ms=100")
        with BrokerProcess(tmp_path / "data", *flags, variables=variables) as broker:
            broker.ask(b"CREATE t retention.bytes=40MB", *[b"PRODUCE t " + message] * 20)
            wait_until(broker)
            before = broker.memory_bytes()
            getattr(proxy, fault)()
            assert all(answer.startswith(b"OK") for answer in broker.ask(*[b"PRODUCE t " + message] * 500))
            time.sleep(1)
            assert broker.memory_bytes() - before < 64 * MIB
            assert backup_of(broker)["lag_s"] > 1
            assert not (tmp_path / "data" / "t.log").exists()
            proxy.mend()
            wait_until(broker)
            broker.kill()
    assert with_s3(seaweed.variables, "backup", "verify", "--from", url)[0] == 0
    assert with_s3(seaweed.variables, "restore", "--from", url, "--data-dir", str(tmp_path / "new"))[0] == 0
    original, restored = (
        {one.name: one.read_bytes() for one in (tmp_path / name).glob("t*.log")} for name in ("data", "new")
    )
    assert restored == original
