"""What the broker's tools see of the outboxes of `mq` and of a backend, for Django's test runner."""

import json
from unittest.mock import patch
from urllib.request import Request, urlopen
from uuid import UUID

from django.core.management import call_command
from django.tasks import default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import TestCase, TransactionTestCase
from orders import ship, shipped

import logmq.testing
from logmq.django.client import ProjectClient
from logmq.django.outbox.models import OutboxJob
from logmq.limits import OUTBOXES_PER_GROUP_MAX
from logmq.wire.job_records import new_uuid

TOO_LARGE = "x" * 2_000_000


def work():
    call_command("logmq_worker", timeout=0, verbosity=0)
    return shipped


class ClientCases:
    def setUp(self):
        self.broker = self.enterContext(logmq.testing.Broker())
        self.enterContext(patch("logmq.api.outbox.reports._REPORT_TIME_MAX_S", 60))
        shipped.clear()

    def application(self, name):
        mq = self.enterContext(ProjectClient({"APPLICATION": name, "OUTBOX": "default"}))
        self.enterContext(self.broker.attach(mq))
        return mq, mq.task(name="echo")(lambda text: text)

    def test_a_refused_job_is_shown_and_cancelled(self):
        mq, echo = self.application("shop")
        self.application("blog")[1].enqueue("stays")
        job = echo.enqueue(TOO_LARGE)
        mq.work(timeout=0)

        (outbox,) = mq.list_outboxes()
        self.assertEqual((outbox.name, outbox.backlog, outbox.refused), ("default", 0, 1))
        self.assertIn("MESSAGE_TOO_LARGE", job.status().wait_reason)
        self.assertTrue(job.cancel())
        self.assertEqual((job.status().state, OutboxJob.objects.count()), ("cancelled", 1))


class InTransaction(ClientCases, TestCase):
    pass


class Committed(ClientCases, TransactionTestCase):
    def project(self, namespace, broker=None):
        options = {"URL": f"logmq://{(broker or self.broker).address}/{namespace}", "OUTBOX": "default"}
        return self.settings(TASKS={"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": options}})

    def test_backends_with_the_same_alias_keep_to_their_own_rows(self):
        with self.project("blog"):
            work()
            ship.enqueue("blog")
        with self.project("shop"):
            ship.enqueue("shop")
            self.assertEqual(default_task_backend._outbox.relay()._table.survey().backlog_count, 1)
            self.assertEqual((work(), OutboxJob.objects.count()), (["shop"], 1))
        with self.project("blog"):
            self.assertEqual(work(), ["shop", "blog"])

    def test_a_backend_relays_for_a_project_that_is_scaled_to_zero(self):
        with self.project("blog"):
            work()
            result = ship.enqueue("blog")
        self.broker.move_time(31)
        with self.project("shop"):
            self.assertEqual((work(), OutboxJob.objects.count()), ([], 0))
        with self.project("blog"):
            self.assertEqual(ship.get_result(result.id).status, "READY")
            self.assertEqual((work(), ship.get_result(result.id).status), (["blog"], "SUCCESSFUL"))

    def test_the_rows_of_a_project_with_another_broker_stay_and_are_reported(self):
        other = self.enterContext(logmq.testing.Broker())
        self.broker.create_topic("blog.queue.default")
        with self.project("blog", other):
            work()
            ship.enqueue("blog")
        OutboxJob.objects.update(result_id=UUID(new_uuid(1_000)).hex)

        with self.project("shop"), self.assertLogs("logmq.outbox") as logs:
            ship.enqueue("shop")
            self.assertEqual((work(), OutboxJob.objects.count()), (["shop"], 1))
        self.assertIn("old rows for blog.queue.default", logs.output[0])
        with urlopen(f"http://{self.broker.address}/outboxes") as response:
            self.assertEqual(json.load(response)["outboxes"][0]["unrelayed_topic"], "blog.queue.default")

        with self.project("blog", other):
            self.assertEqual(work(), ["shop", "blog"])

    def test_foreign_rows_stay_if_the_broker_refuses_the_reports(self):
        for number in range(OUTBOXES_PER_GROUP_MAX):
            url = f"http://{self.broker.address}/groups/shop/outboxes/{number}"
            urlopen(Request(url, b"{}", {"Content-Type": "application/json"}, method="PUT")).close()
        with self.project("blog"):
            ship.enqueue("blog")
        with self.project("shop"), self.assertLogs("logmq.outbox"):
            ship.enqueue("shop")
            self.assertEqual((work(), OutboxJob.objects.count()), (["shop"], 1))

    def test_an_operator_cancels_a_refused_task_of_a_backend(self):
        with self.project("shop"):
            result = ship.enqueue(TOO_LARGE)
            work()
            with default_task_backend._outbox.relay().running():
                self.assertEqual(self.broker.cancel_refused(result.id, group="shop"), 1)
            self.assertEqual((work(), OutboxJob.objects.count()), ([], 0))
            self.assertRaises(TaskResultDoesNotExist, ship.get_result, result.id)
