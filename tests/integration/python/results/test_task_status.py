"""A task's status in a web view, and a job and its status in a cache."""

import copy
import json
import pickle
from dataclasses import asdict, dataclass

import msgspec
import pydantic
import pytest
from tests.support.ports import refusing_address

import logmq

mq = logmq.Client(refusing_address())


@mq.task
def double(number: int) -> int:
    return 2 * number


@pytest.fixture
def job(logmq_own_broker):
    with logmq_own_broker.attach(mq):
        job = double.enqueue(4)
        mq.work(timeout=0, name="secret-host")
        yield job


def test_the_json_of_a_status_lacks_its_record(job):
    status = job.status()
    text = json.dumps(asdict(status))
    assert status.ended.worker == "secret-host"
    assert "secret-host" not in text
    for encode in (msgspec.json.encode, pydantic.TypeAdapter(logmq.TaskStatus).dump_json):
        assert json.loads(encode(status)) == json.loads(text)

    decoded = msgspec.json.decode(text, type=logmq.TaskStatus[int])
    assert (decoded, decoded.ended) == (status, None)


def test_copies_of_a_status_keep_its_record(job):
    status = job.status()
    for other in (copy.copy(status), copy.deepcopy(status), pickle.loads(pickle.dumps(status))):
        assert (other, other.ended) == (status, status.ended)


def test_copy_replace_keeps_the_record(job):
    status = job.status()
    changed = status.__replace__(result=9)  # what `copy.replace` calls, since Python 3.13
    assert (changed.result, changed.ended) == (9, status.ended)


def test_a_pickled_job_keeps_all_that_it_knows(job):
    assert vars(pickle.loads(pickle.dumps(job))) == vars(job)


def test_a_job_that_was_enqueued_with_options_can_be_pickled(logmq_own_broker):
    with logmq_own_broker.attach(mq):
        task = double.using(queue="other", unique=lambda call: call.arguments)
        first = task.enqueue(4)
        jobs = pickle.loads(pickle.dumps([first, task.enqueue(4), task.job(first.id), task.job(first.uuid)]))
        mq.work(queues=["other"], timeout=0)
        assert [job.result() for job in jobs] == [8] * 4


@dataclass(frozen=True)
class LinkedStatus(logmq.TaskStatus):
    url: str = ""


def test_a_subclass_keeps_its_fields_in_copies_and_pickles():
    status = LinkedStatus("waiting", 0, None, None, None, waits_for="its parents", url="/jobs/7")
    assert copy.copy(status) == copy.deepcopy(status) == pickle.loads(pickle.dumps(status)) == status
