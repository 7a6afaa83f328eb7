"""What operators do with a cluster on PostgreSQL alone."""

import json
import subprocess
import sys
from uuid import uuid4

import httpx2
import pytest
from tests.integration.broker import BrokerProcess, run
from tests.integration.cluster.on_postgresql import brokers_on, check_words, command, url_of
from tests.support.postgresql import programs
from tests.support.postgresql_fixtures import run_sql
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.needs("postgresql")


def served(url, directory):
    """The values in the topic `t`, and the epoch of the last loss."""
    with BrokerProcess(directory, f"--cluster={url}") as broker, logmq.Client(f"127.0.0.1:{broker.port}") as mq:
        return [message.value for message in mq.topic("t").read()], mq.describe_topic("t").loss_epoch


def write(url, directory):
    with BrokerProcess(directory, f"--cluster={url}") as broker:
        assert broker.ask(b"PRODUCE t one")[0].startswith(b"OK")


def test_status_draining_and_backups(postgresql_directory, tmp_path):
    """None of them needs --objects, or names a price."""
    url, restored = url_of(postgresql_directory), url_of(postgresql_directory)
    backup = (tmp_path / "backup").as_uri()
    assert "no cluster" in command(url, "cluster", "status", code=1)

    with brokers_on(url, tmp_path, "--checkpoint-interval-ms=1s") as brokers:
        port = brokers.ports[0]
        assert brokers.running[port].ask(b"PRODUCE t one")[0].startswith(b"OK")
        status = command(url, "cluster", "status")
        assert "PostgreSQL: " in status and "object store" not in status
        fields = json.loads(command(url, "cluster", "status", "--format=json"))
        assert fields["database"]["used_bytes"] > 0 and "requests" not in fields
        assert "bytes" in command(url, "cluster", "lanes")

        with httpx2.Client(base_url=f"http://127.0.0.1:{port}", verify=False, timeout=60) as http:
            until(lambda: http.get("/cluster").json()["database"]["used_bytes"])
            metrics = http.get("/metrics").text
            assert "logmq_cluster_etcd" not in metrics
            assert "logmq_cluster_database_bytes" in metrics and "object_requests_total{" not in metrics
            check_words(http.get("/broker").text)

        command(url, "cluster", "drain", f"127.0.0.1:{port}", "--wait")
        assert port not in brokers.lanes().values()
        until(lambda: "unreferenced objects" in command(url, "cluster", "gc", code=None), pause_s=1)
        command(url, "cluster", "backup", backup)
        assert "empty cluster" in command(url, "cluster", "recover", f"--from={backup}", code=1)

    assert "a new epoch begins" in command(restored, "cluster", "recover", f"--from={backup}")
    assert "no problems found" in command(restored, "cluster", "verify")
    assert served(restored, tmp_path)[0] == [b"one"]


def test_migrating_in_both_directions(postgresql_directory, tmp_path):
    """Without the drivers for etcd and buckets."""
    url = url_of(postgresql_directory)
    write("none", tmp_path / "from")
    hidden = "import sys; sys.modules.update(dict.fromkeys(['obstore', 'etcd3aio', 'grpc']))"
    program = [sys.executable, "-c", f"{hidden}; from logmq.cli.main import main; main()", "migrate"]
    for direction, name in (("to-cluster", "from"), ("to-local", "to")):
        code, printed = run([*program, direction, f"--cluster={url}", f"--data-dir={tmp_path / name}"])
        assert code == 0, printed
    assert served("none", tmp_path / "to")[0] == [b"one"]


def test_a_declared_loss_and_a_restored_dump(postgresql_directory, tmp_path):
    """Each opens an epoch. Another database is recognised, even if it was created with this one as its template."""
    name = f"d{uuid4().hex}"
    url = url_of(postgresql_directory, name)
    write(url, tmp_path)
    command(url, "cluster", "recover")
    values, declared = served(url, tmp_path)
    assert values == [b"one"] and declared

    login = ["--host", postgresql_directory, "--username", "app"]
    dump = subprocess.check_output([programs() / "pg_dump", *login, "--format=custom", "--schema", name, "app"])
    run_sql(postgresql_directory, f"create database {name} owner app")
    subprocess.run([programs() / "pg_restore", *login, "--dbname", name], input=dump, check=True)
    moved = url.replace("/app?", f"/{name}?")
    assert "recover --replacement" in command(moved, "serve", "--port=0", code=1)
    assert "recover --replacement" in command(moved, "cluster", "status", code=1)
    command(moved, "cluster", "recover", "--replacement")
    values, restored = served(moved, tmp_path)
    assert values == [b"one"] and restored > declared

    run_sql(postgresql_directory, f"create database staging_{name} template {name} owner app")
    assert "recover --copy" in command(url.replace("/app?", f"/staging_{name}?"), "cluster", "verify", code=1)


@pytest.mark.parametrize("has_bucket", [False, True])
def test_the_first_broker_decides_where_messages_are_kept(postgresql_directory, tmp_path, has_bucket):
    """Even before there are any."""
    url, bucket = url_of(postgresql_directory), (tmp_path / "objects").as_uri()
    refusal = f"keeps its messages in {bucket if has_bucket else 'the database'}:"
    with brokers_on(url, tmp_path, count=1, objects=bucket if has_bucket else "none"):
        assert refusal in command(url, "serve", "--port=0", f"--objects={bucket}-other", code=1)
        if has_bucket:
            assert refusal in command(url, "serve", "--port=0", code=1)
            assert refusal in command(url, "cluster", "verify", code=1)
