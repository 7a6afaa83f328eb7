"""A new message with an unknown `logmq-job-` header is refused. A stored one stays readable and runnable."""

import asyncio
from contextlib import closing, contextmanager

import httpx2
import pytest
from confluent_kafka import KafkaError, Producer

import logmq
from logmq.cli.copying.rescue import send_topics
from logmq.cli.options.broker import ServerAddress
from logmq.records import job_headers
from logmq.storage.local.files import Directory
from logmq.testing import Broker

MISSPELT = "logmq-job-exclusiv"
HEADERS = {MISSPELT: "a"}
REASON = f"'{MISSPELT}' cannot be 'a': no job header has this name"


@contextmanager
def accepting_any_name():
    """What is stored within the block is what a broker of 0.14 has accepted."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(job_headers, "check_names", lambda _: None)
        yield


def test_every_protocol_refuses_the_message(tmp_path):
    with logmq.Broker(tmp_path, port=0) as broker, logmq.Client(broker.address) as client:
        broker.create_topic("t", 1)
        for log in (broker, client):
            with pytest.raises(logmq.LogMQError, match=REASON):
                log.topic("t").send(b"x", headers=HEADERS)
            with pytest.raises(logmq.LogMQError, match=REASON):
                log.topic("t").send(b"x", key="k", headers=HEADERS, if_last=None)
            with pytest.raises(logmq.LogMQError, match=REASON):
                log.topic("t").schedule("tick", b"x", every=3600, headers=HEADERS)

        record = {"value": "x", "headers": HEADERS}
        answer = httpx2.post(f"http://{broker.address}/topics/t/records", json={"records": [record]}, trust_env=False)
        assert (answer.status_code, answer.json()["code"]) == (400, "INVALID_JOB_HEADER")

        errors = []
        producer = Producer({"bootstrap.servers": broker.address})
        producer.produce("t", b"x", headers=HEADERS, on_delivery=lambda error, _: errors.append(error.code()))
        producer.flush()
        assert errors == [KafkaError.INVALID_RECORD]

        client.topic("t").send(b"fine", headers={"logmq-job-exclusive": "a", "logmq-jobs": "a"})
        assert [one.value for one in client.topic("t").read()] == [b"fine"]


def test_a_stored_job_runs_is_retried_and_is_run_again():
    with Broker() as broker, logmq.Client(broker.address) as mq:
        runs = []

        @mq.task(name="flaky", max_attempts=1)
        def flaky() -> None:
            runs.append(MISSPELT in logmq.current_job().headers)
            assert len(runs) > 1

        mq.work(timeout=0)
        with accepting_any_name():
            receipt = mq.topic("tasks.queue.default").send(b'{"task": "flaky"}', headers=HEADERS)
        mq.work(timeout=0)
        assert mq.retry_jobs("flaky") == 1
        mq.work(timeout=0)

        job = f"groups/tasks/queues/tasks.queue.default/jobs/{receipt.partition}-{receipt.offset}"
        httpx2.post(f"http://{broker.address}/{job}/rerun", trust_env=False).raise_for_status()
        mq.work(timeout=0)
        assert len(runs) == 3


def test_a_stored_schedule_ticks_and_runs_by_hand():
    with Broker() as broker:
        topic = broker.topic("t")
        with accepting_any_name():
            topic.schedule("tick", b"x", every=3600, headers=HEADERS)
        broker.move_time(3600)
        httpx2.post(f"http://{broker.address}/topics/t/schedules/tick/run", trust_env=False).raise_for_status()
        assert [one.headers[MISSPELT] for one in topic.read()] == ["a", "a"]


def test_stored_messages_and_schedules_are_restored_into_a_running_broker(tmp_path):
    with logmq.Broker(tmp_path / "old", port=0) as old, accepting_any_name():
        old.topic("t").send(b"x", headers=HEADERS)
        old.topic("t").send(b"y", headers={"other": "b"})
        old.topic("t").schedule("tick", b"x", every=10**7, headers=HEADERS)

    with logmq.Broker(tmp_path / "new", port=0) as new, closing(Directory(tmp_path / "old", 100)) as directory:
        server = ServerAddress().convert(new.address, None, None)
        asyncio.run(send_topics(directory, ["t"], server, {}, with_schedules=True))
        assert [dict(one.headers) for one in new.topic("t").read()] == [
            {**HEADERS, "logmq-copied": "true"},
            {"other": "b"},
        ]
        assert [one.name for one in new.topic("t").schedules()] == ["tick"]
