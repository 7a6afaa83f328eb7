"""The cases for tasks that save bookmarks as they advance."""

from asgiref.sync import sync_to_async
from cases import WithBroker, finished
from django.db import transaction
from django.tasks import task
from django.test import TransactionTestCase

import logmq


@task
def stumble(count):
    job = logmq.current_job()
    job.save_bookmark(job.attempt)
    if job.attempt < count:
        raise OSError("503")


@task
async def save_in_transaction():
    job = logmq.current_job()
    await sync_to_async(transaction.atomic(job.save_bookmark))(7)
    return job.bookmark(int)


class Saves(WithBroker, TransactionTestCase):
    def test_the_attempts_of_a_resumable_task_count_from_its_last_progress(self):
        self.configure(MAX_ATTEMPTS=2, RESUMABLE=["resumable_cases.stumble"])
        self.queue.configure(backoff=0)
        self.assertEqual(finished(stumble.enqueue(12)).status, "SUCCESSFUL")

    def test_a_save_within_atomic_is_logged(self):
        with self.assertLogs("logmq.jobs", "WARNING") as logs:
            self.assertEqual(finished(save_in_transaction.enqueue()).return_value, 7)
        self.assertIn("inside a database transaction", logs.output[0])
