"""Workers that hold a job while their broker loses it, and gives its id to a new one."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from tests.integration.output import Output
from tests.integration.restored import RestorableBroker, restorable
from tests.support.waiting import until

import logmq

NAME = "emails"
"""Of the topic and of the group."""


@pytest.fixture(params=[pytest.param("older copy", marks=pytest.mark.long), "empty"])
def broker(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[RestorableBroker]:
    with restorable(tmp_path) as broker:
        with logmq.Client(broker.address) as log:
            log.create_topic(NAME)
        if request.param == "older copy":
            broker.save()
        yield broker


def send(broker: RestorableBroker, *values: bytes) -> None:
    with logmq.Client(broker.address) as log:
        for value in values:
            log.topic(NAME).send(value)


def test_a_python_worker_loses_its_lock_and_carries_on(broker: RestorableBroker) -> None:
    """It creates its topic again, as at its start."""
    send(broker, b"lost-0", b"lost-1")
    with logmq.Client(broker.address) as log:
        worker = log.worker(NAME, [NAME])
        first, second = worker.take(2)
        broker.restore()
        with first:  # which only logs the refusal
            pass
        assert worker.take(timeout=0) == []
        send(broker, b"new-0", b"new-1")
        jobs = worker.take(2)
        assert [(job.id, job.value) for job in jobs] == [(first.id, b"new-0"), (second.id, b"new-1")]
        with pytest.raises(logmq.LockLost):
            second.reject("of the lost job")
        for job in jobs:
            job.done()


def test_old_receipts_are_refused_by_http_and_the_text_protocol(broker: RestorableBroker) -> None:
    take = b"TAKE emails emails worker=w"
    send(broker, b"lost")
    old = broker.process.ask(take)[0].split()[1]
    broker.restore()

    def check_refused() -> None:
        for action in ("done", "retry", "reject", "extend"):
            (answer,) = broker.process.ask(b"%b emails emails %b" % (action.upper().encode(), old))
            assert answer.startswith(b"ERR LOCK_LOST")
            url = f"http://{broker.address}/groups/emails/queues/emails/{action}"
            assert httpx2.post(url, json={"receipt": old.decode()}).json()["code"] == "LOCK_LOST"

    check_refused()
    send(broker, b"new")
    new = broker.process.ask(take)[0].split()[1]
    check_refused()
    assert broker.process.ask(b"DONE emails emails " + new) == [b"OK"]
    check_refused()


@pytest.mark.long
def test_logmq_work_carries_on(broker: RestorableBroker, tmp_path: Path) -> None:
    script = "cat >> ran; while [ ! -e go ]; do sleep 0.05; done"
    command = [sys.executable, "-m", "logmq", "work", NAME, f"--group={NAME}", f"--server={broker.address}"]
    send(broker, b"lost ")
    with subprocess.Popen([*command, "--", "sh", "-c", script], cwd=tmp_path, stderr=subprocess.PIPE) as worker:
        try:
            until((tmp_path / "ran").exists)
            broker.restore()
            (tmp_path / "go").touch()
            Output(worker.stderr).wait_for("no record of this attempt")
            send(broker, b"new")
            until(lambda: (tmp_path / "ran").read_text() == "lost new")
        finally:
            (tmp_path / "go").touch()
            worker.kill()


@pytest.mark.long
def test_a_share_consumer_acknowledges_no_new_job_and_misses_none(broker: RestorableBroker) -> None:
    """Although its group starts at `latest`, and the new jobs were sent before it had joined again."""
    kafka = pytest.importorskip("confluent_kafka")
    settings = {"bootstrap.servers": broker.address, "group.id": NAME, "share.acknowledgement.mode": "explicit"}
    consumer, seen = kafka.ShareConsumer(settings), []
    consumer.subscribe([NAME])

    def poll() -> int:
        for message in consumer.poll(0.2):
            if not message.error():
                seen.append(message.value())
                consumer.acknowledge(message, kafka.AcknowledgeType.ACCEPT)
        return len(seen)

    with logmq.Client(broker.address) as log:
        until(lambda: poll() or log.queues())
    send(broker, b"lost")
    until(poll)
    with broker.losing_data() as log:
        for value in (b"new-0", b"new-1"):
            log.topic(NAME).send(value)
    until(lambda: poll() >= 3)
    consumer.close()
    assert seen == [b"lost", b"new-0", b"new-1"]
