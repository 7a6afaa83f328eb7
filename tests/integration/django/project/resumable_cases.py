"""The cases for tasks that save bookmarks as they advance."""

from asgiref.sync import sync_to_async
from cases import WithBroker, finished
from django.db import transaction
from django.tasks import task
from django.test import TransactionTestCase

import logmq

SHIPMENT = "01a2c019-c21a-786c-8000-000000000007"


@task
def stumble(count):
    job = logmq.current_job()
    job.save_bookmark(job.attempt)
    if job.attempt < count:
        raise OSError("503")


@task
async def save_in_transaction(is_unrelated):
    job = logmq.current_job()
    await sync_to_async(transaction.atomic(job.save_bookmark))(7, unrelated_transaction=is_unrelated)
    return job.bookmark(int)


def enqueue_elsewhere():
    return logmq.Client().remote_task("ship").job(SHIPMENT)


@task
def order():
    return enqueue_elsewhere()


@task
def order_quietly() -> None:
    return enqueue_elsewhere()


@task
def put_off():
    logmq.current_job().snooze(60)


@task
async def turn_down():
    await logmq.current_job().reject("no")


class Outcomes(WithBroker, TransactionTestCase):
    def test_a_task_cannot_give_its_job_an_outcome_that_its_result_would_not_show(self):
        for one in (put_off, turn_down):
            result = finished(one.enqueue())
            self.assertEqual(result.status, "FAILED")
            self.assertIn("end the task by returning", result.errors[0].traceback)


class ReturnedJobs(WithBroker, TransactionTestCase):
    def test_a_returned_job_is_stored_as_its_uuid_unless_the_task_returns_none(self):
        self.assertEqual([finished(one.enqueue()).return_value for one in (order, order_quietly)], [SHIPMENT, None])


class Saves(WithBroker, TransactionTestCase):
    def test_the_attempts_of_a_resumable_task_count_from_its_last_progress(self):
        self.configure(MAX_ATTEMPTS=2, RESUMABLE=["resumable_cases.stumble"])
        self.queue.configure(backoff=0)
        self.assertEqual(finished(stumble.enqueue(12)).status, "SUCCESSFUL")

    def test_a_save_within_atomic_raises_unless_the_transaction_is_unrelated(self):
        self.assertIn("inside a database transaction", finished(save_in_transaction.enqueue(False)).errors[0].traceback)
        self.assertEqual(finished(save_in_transaction.enqueue(True)).return_value, 7)
