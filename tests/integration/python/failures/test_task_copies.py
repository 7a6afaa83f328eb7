"""A job that is run again or retried has old arguments, so it never takes the place of a newer call."""

import httpx2
import pytest

TOPIC = "tasks.queue.default"


class Documents:
    """A task that is unique by its document, and the versions that it has published."""

    def __init__(self, broker):
        self.broker = broker
        self.queue = broker.queue("tasks", TOPIC)
        self.published = []
        self.is_down = False

        @broker.task(name="publish", unique=lambda call: call.arguments["document"], max_attempts=1)
        def publish(document: str, version: int) -> int:
            if self.is_down:
                raise ConnectionError
            self.published.append(version)
            return version

        self.publish = publish

    def failed(self, version):
        job = self.publish.enqueue("a", version)
        self.is_down = True
        self.broker.work(timeout=0)
        self.is_down = False
        assert job.status().state == "failed"
        return job

    def run_again(self, job):
        httpx2.post(
            f"http://{self.broker.address}/groups/tasks/queues/{TOPIC}/jobs/{job.uuid}/rerun"
        ).raise_for_status()

    def retry(self, job):
        assert self.queue.retry(job.uuid) == 1

    def work(self):
        self.broker.work(timeout=0)
        return self.published


@pytest.fixture
def documents(logmq_own_broker):
    return Documents(logmq_own_broker)


@pytest.fixture(params=["run_again", "retry"])
def repeat(request, documents):
    return getattr(documents, request.param)


@pytest.fixture(params=[False, True], ids=["running", "restarted"])
def maybe_restart(request, logmq_own_broker):
    return logmq_own_broker.restart if request.param else lambda: None


def test_a_delayed_call_still_runs_and_still_takes_later_calls(documents, repeat, maybe_restart):
    old = documents.failed(1)
    waiting = documents.publish.using(delay=60).enqueue("a", 2)
    assert waiting.status().state == "delayed"
    repeat(old)
    maybe_restart()
    merged = documents.publish.using(delay=60).enqueue("a", 3)
    assert documents.work() == [1]
    assert waiting.status().state == "delayed"

    documents.broker.move_time(61)
    assert documents.work() == [1, 2]
    assert (waiting.result(0), merged.result(0)) == (2, 2)


def test_a_call_that_arrives_while_the_old_job_waits_runs_after_it(documents, repeat, maybe_restart):
    repeat(documents.failed(1))
    maybe_restart()
    newer = documents.publish.enqueue("a", 2)
    assert documents.work() == [1, 2]
    assert newer.result(0) == 2


def test_a_failed_job_whose_dead_letter_could_not_be_stored_leaves_a_delayed_call_alone(documents):
    documents.broker.create_topic(f"dlq.{TOPIC}.tasks", settings={"max.message.bytes": 100})
    old = documents.failed(1)
    waiting = documents.publish.using(delay=60).enqueue("a", 2)
    assert waiting.status().state == "delayed"
    assert list(documents.broker.topic(f"dlq.{TOPIC}.tasks").read()) == []
    documents.retry(old)
    assert documents.work() == [1]

    documents.broker.move_time(61)
    assert documents.work() == [1, 2]


def test_a_failed_job_whose_dead_letter_could_not_be_stored_takes_no_later_call(documents, maybe_restart):
    documents.broker.create_topic(f"dlq.{TOPIC}.tasks", settings={"max.message.bytes": 100})
    documents.retry(documents.failed(1))
    maybe_restart()
    newer = documents.publish.enqueue("a", 2)
    assert documents.work() == [1, 2]
    assert newer.result(0) == 2


def test_a_retried_job_is_merged_into_a_call_that_is_ready(documents):
    old = documents.failed(1)
    documents.publish.enqueue("a", 2).status()
    documents.retry(old)
    assert documents.work() == [2]
    assert old.result(0) == 2


def test_jobs_that_are_retried_together_are_merged_only_if_their_arguments_are_equal(documents):
    jobs = [documents.failed(version) for version in (1, 1, 1, 2, 2)]
    assert documents.queue.retry_all() == 5
    assert documents.work() == [1, 2]
    assert [job.result(0) for job in jobs] == [1, 1, 1, 2, 2]
