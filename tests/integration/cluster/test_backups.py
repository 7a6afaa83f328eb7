"""Backups and doubtful recoveries of real clusters, and what the commands say when the object store refuses."""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import obstore
import pytest
from obstore.store import S3Store
from tests.integration.backup.s3_server import S3Server
from tests.integration.broker import BrokerProcess, run
from tests.integration.cluster.brokers import LONG_LEASE, Brokers
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.support.waiting import until

from logmq import Client
from logmq.errors import Damaged
from logmq.limits import CLUSTER_TAIL_EXTENTS

PATIENT_STOP = """
import sys
from logmq.cli.main import main
from logmq.storage.cluster import store

store._LAST_CHECKPOINT_TIMEOUT_S *= 100
del sys.argv[1 : sys.argv.index("serve")]
main()
"""
"""Runs a broker that finishes the checkpoint of its stop, which it would give up after a few seconds."""


def logmq(brokers: Brokers, *arguments: str, variables: dict[str, str] | None = None) -> tuple[int, str]:
    addresses = {"LOGMQ_CLUSTER": brokers.cluster, "LOGMQ_OBJECTS": brokers.objects}
    return run([sys.executable, "-m", "logmq", *arguments], variables=brokers.variables | addresses | (variables or {}))


def restarted(brokers: Brokers) -> BrokerProcess:
    brokers.revive()
    broker = brokers.running[brokers.ports[0]]
    broker.await_ready()
    return broker


def await_status(brokers: Brokers, code: int, words: str = "") -> None:
    def is_reached() -> bool:
        found = logmq(brokers, "cluster", "status")
        return found[0] == code and words in found[1]

    until(is_reached, failure=lambda: logmq(brokers, "cluster", "status")[1])


@pytest.fixture
def s3() -> Iterator[S3Server]:
    with S3Server() as server:
        yield server


def test_a_paged_index_on_s3_with_a_lost_page(tmp_path: Path, etcd: Etcd, seaweed: Seaweed) -> None:
    """The cluster loses the page, and then its backup does. No record is lost for good while the page has a copy."""
    bucket = S3Store("test", config=seaweed.variables, client_options={"allow_http": True})
    values = [b"%03d" % number * 90_000 for number in range(4 * CLUSTER_TAIL_EXTENTS + 8)]  # four fill an extent
    target = "s3://test/backup"
    only_at_a_stop = ["--checkpoint-interval-ms=1h"]

    with Brokers(tmp_path, etcd.address, "s3://test/live", seaweed.variables, [*only_at_a_stop, LONG_LEASE]) as live:
        broker = live.start(under=[sys.executable, "-c", PATIENT_STOP])
        live.await_share(broker)
        for of_one_segment in (values[:-4], values[-4:]):
            for value in of_one_segment:
                assert broker.ask(b"PRODUCE t " + value)[0].startswith(b"OK")
            broker.stop()  # its checkpoint writes the segment, and moves the one before it into a page
            broker = restarted(live)
        names = [one["path"].removeprefix("live/") for one in obstore.list(bucket, "live").collect()]
        (page,) = [name for name in names if name.endswith(".index")]
        contents = obstore.get(bucket, f"live/{page}").bytes()
        assert broker.ask(b"PRODUCE t last")[0].startswith(b"OK")
        assert logmq(live, "cluster", "backup", target)[0] == 0

        obstore.delete(bucket, f"live/{page}")
        code, words = logmq(live, "cluster", "backup", target)
        assert code == 1 and page in words
        assert logmq(live, "cluster", "verify", f"--objects={target}")[0] == 0
        obstore.put(bucket, f"live/{page}", contents)

        obstore.delete(bucket, f"backup/{page}")
        code, words = logmq(live, "cluster", "verify", f"--objects={target}")
        assert code == 1 and "t/0" in words and page in words
        assert logmq(live, "cluster", "backup", target)[0] == 0
        assert obstore.get(bucket, f"backup/{page}").bytes() == contents

    obstore.delete(bucket, f"backup/{page}")
    with Brokers(tmp_path, etcd.address, target, seaweed.variables, ["--checkpoint-interval-ms=1000"]) as restored:
        code, words = logmq(restored, "cluster", "recover")
        assert code == 0 and page in words and "logmq cluster confirm" in words
        (broker,) = restored.start_some(1)
        await_status(restored, 1, "logmq cluster confirm")
        code, words = logmq(restored, "cluster", "gc")
        assert code == 0 and "logmq cluster confirm" in words and "0 unreferenced objects" in words
        assert logmq(restored, "cluster", "confirm")[0] == 0
        until(lambda: "logmq cluster confirm" not in logmq(restored, "cluster", "status")[1])
        assert logmq(restored, "cluster", "gc")[0] == 1, "what the page leads to must not count as garbage"

        with Client(f"127.0.0.1:{broker.port}") as client:
            with pytest.raises(Damaged):
                list(client.topic("t").read())
            obstore.put(bucket, f"backup/{page}", contents)
            assert [one.value for one in client.topic("t").read()] == [*values, b"last"]
        assert logmq(restored, "cluster", "verify")[0] == 0


@pytest.mark.long
def test_a_copy_with_an_outdated_catalog(tmp_path: Path, etcd: Etcd) -> None:
    """The old retention deletes nothing, and the records of newer topics of both formats can be read."""
    objects = tmp_path / "objects"
    with Brokers(tmp_path, etcd.address) as live:
        (broker,) = live.start_some(1)
        assert broker.ask(b"CREATE kept 1", b"ALTER kept retention.ms=1000") == [b"OK"] * 2
        shutil.copytree(objects / "catalog", tmp_path / "copy" / "catalog")
        broker.ask(b"ALTER kept retention.ms=7d", b"PRODUCE kept x", b"PRODUCE plain y")
        with Client(f"127.0.0.1:{broker.port}") as client:
            client.topic("batch").send(b"z", key="k")
        broker.kill()
    shutil.copytree(objects, tmp_path / "copy", ignore=shutil.ignore_patterns("catalog"), dirs_exist_ok=True)

    with Brokers(tmp_path, etcd.address, (tmp_path / "copy").as_uri(), flags=["--checkpoint-interval-ms=1000"]) as copy:
        verify = run([sys.executable, "-m", "logmq", "cluster", "verify", f"--objects={copy.objects}"])
        for code, words in (verify, logmq(copy, "cluster", "recover")):
            assert code == 1 and "is older than the data" in words
        assert logmq(copy, "cluster", "recover", "--accept-loss")[0] == 0
        (broker,) = copy.start_some(1)
        await_status(copy, 1, "is older than the data")
        with Client(f"127.0.0.1:{broker.port}") as client:
            found = {one.value for topic in client.topics() for one in client.topic(topic).read()}
        assert found >= {b"x", b"y", b"z"}


def test_commands_name_the_object_that_is_refused(tmp_path: Path, etcd: Etcd, s3: S3Server) -> None:
    """None of them keeps trying, and a broker that starts does not either."""
    with Brokers(tmp_path, etcd.address, "s3://test/live", s3.variables) as brokers:
        (broker,) = brokers.start_some(1)
        assert broker.ask(b"PRODUCE t x") == [b"OK 0"]
        broker.stop()
        backup = ("cluster", "backup", (tmp_path / "backup").as_uri())
        verify = ("cluster", "verify")
        migrate = ("migrate", "to-local", f"--data-dir={tmp_path / 'data'}")

        for kind, commands in [
            ("checkpoints/", [backup, verify, ("cluster", "gc"), ("cluster", "lanes"), ("serve", "--port=0")]),
            ("packs/", [backup, verify, migrate]),
        ]:
            s3.is_denied = lambda method, target, kind=kind: method == "GET" and f"/{kind}" in target
            for command in commands:
                code, words = logmq(brokers, *command)
                assert code == 1 and f"reading {kind}" in words and "access denied" in words, (command, words)
                assert "Traceback" not in words
                assert command != backup or "the backup is incomplete" in words


def test_denied_deletes_show_in_the_status(tmp_path: Path, etcd: Etcd, s3: S3Server) -> None:
    with Brokers(tmp_path, etcd.address, "s3://test/live", s3.variables, ["--checkpoint-interval-ms=1000"]) as brokers:
        (broker,) = brokers.start_some(1)
        s3.is_denied = lambda method, target: method in {"POST", "DELETE"}
        assert broker.ask(b"PRODUCE t x") == [b"OK 0"]
        await_status(brokers, 1, "denies deletes")

        s3.is_denied = lambda method, target: False
        assert broker.ask(b"PRODUCE t y") == [b"OK 5"]
        await_status(brokers, 0)

        orphans = [f"wal/dead/{number:012d}" for number in range(1001)]
        broker.stop()
        assert logmq(brokers, "cluster", "gc")[0] == 0  # the checkpoint of the stop may have left some garbage
        s3.objects |= {f"live/{name}": b"x" for name in orphans}
        code, words = logmq(brokers, "cluster", "gc", "--format=json")
        assert code == 0 and json.loads(words) == {"orphans": orphans, "deleted": 1001}
        assert not any("/dead/" in name for name in s3.objects)


def test_a_full_bucket_is_emptied_without_a_broker(tmp_path: Path, etcd: Etcd, s3: S3Server) -> None:
    """The quota is named, and the missing objects of the deleted topic are not taken for damage."""
    with Brokers(tmp_path, etcd.address, "s3://test/live", s3.variables) as brokers:
        (broker,) = brokers.start_some(1)
        assert broker.ask(b"PRODUCE kept x", b"PRODUCE big " + b"x" * 300_000) == [b"OK 0", b"OK 0"]
        assert broker.ask(b"PRODUCE big " + b"x" * 300_000)[0].startswith(b"OK")
        broker.stop()
        s3.write_error = (403, "QuotaExceeded")
        code, words = logmq(brokers, "serve", "--port=0")
        assert code == 1 and "at its quota" in words

        code, words = logmq(brokers, "cluster", "gc", "--delete-topic=big")
        assert code == 0 and "the latest change is only in etcd so far" in words
        assert sum(map(len, s3.objects.values())) < 100_000
        assert logmq(brokers, "cluster", "verify")[0] == 0
        assert logmq(brokers, "cluster", "backup", (tmp_path / "backup").as_uri())[0] == 0

        s3.write_error = None
        broker = restarted(brokers)
        assert broker.ask(b"CONSUME kept 0") == [b"MESSAGE 0 1 x"]
        until(lambda: broker.ask(b"CREATE big 1") == [b"OK"])
        assert "missing" not in broker.output.text
