"""`subscribe(job=...)` on a blocking client. tests/simulation/product/test_job_output.py has the other cases."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa

import logmq
from logmq.sqlalchemy import Outbox


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address) as client:
        yield client


@pytest.fixture
def read(mq):
    @mq.task(name="read")
    def read() -> None:
        for page in range(3):
            mq.topic("output", int).send(page, key=logmq.current_job().uuid)

    return read


def test_a_job_is_followed_from_its_outbox_to_its_end(mq, read, tmp_path):
    engine, metadata = sa.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sa.NullPool), sa.MetaData()
    outbox = Outbox(mq, engine, metadata)
    metadata.create_all(engine)
    with engine.begin() as connection:
        uuid = outbox.enqueue(connection, read).uuid

    with ThreadPoolExecutor() as pool, mq.topic("output", int).subscribe(job=read.job(uuid)) as messages:
        batches = pool.submit(list, messages.batches(wait=600))
        mq.work(timeout=0)
        assert [[message.value for message in batch] for batch in batches.result(90)] == [[0, 1, 2]]
        assert messages.job_state == "done"


def test_a_job_whose_record_has_expired_still_has_its_output(logmq_own_broker, mq, read):
    job = read.enqueue()
    mq.work(timeout=0)
    logmq_own_broker.move_time(3 * 86_400)
    for handle in (job, mq.job(job.uuid)):
        with mq.topic("output", int).subscribe(job=handle) as messages:
            assert ([message.value for message in messages], messages.job_state) == ([0, 1, 2], "finished")


def test_wrong_arguments_are_refused(mq, read):
    job, output = read.enqueue(), mq.topic("output")
    for wrong in ({"job": job.uuid}, {"job": job, "after": logmq.Receipt(0, 1)}):
        with pytest.raises(TypeError, match="must be"):
            output.subscribe(**wrong)
    for other in ({"group": "g"}, {"key": "k"}, {"partition": 0}, {"start": 5}):
        with pytest.raises(ValueError, match="job="):
            output.subscribe(job=job, **other)
