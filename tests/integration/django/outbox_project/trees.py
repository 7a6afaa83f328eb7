"""Trees whose members go through the outboxes of `mq` and of a backend, for Django's test runner."""

import json
from functools import partial
from uuid import uuid4

from asgiref.sync import sync_to_async
from django.core.management import call_command
from django.db import transaction
from django.tasks import default_task_backend, task
from django.test import TestCase, TransactionTestCase
from orders import ship, shipped

import logmq.testing
from logmq.django.client import ProjectClient
from logmq.records.job_headers import TREE

TOO_LARGE = "x" * 2_000_000


@task
def order_two():
    with transaction.atomic():
        ship.enqueue("in the transaction")
        transaction.on_commit(partial(ship.enqueue, "after the commit"))


class Members:
    """These cases hold with and without a transaction around the test."""

    def setUp(self):
        self.broker = self.enterContext(logmq.testing.Broker())
        shipped.clear()

    def application(self, **setting):
        mq = self.enterContext(ProjectClient({"APPLICATION": "shop", **setting}))
        self.enterContext(self.broker.attach(mq))
        return mq, mq.task(name="echo")(lambda text: text)

    def test_jobs_of_a_transaction_and_of_its_commit_are_members(self):
        for setting in ({}, {"OUTBOX": "default"}):
            with self.subTest(**setting):
                self.check_members(*self.application(**setting))

    def check_members(self, mq, echo):
        def parent():
            with transaction.atomic():
                echo.enqueue("in the transaction")
                transaction.on_commit(partial(echo.enqueue, "after the commit"))

        async def async_parent():
            await sync_to_async(parent)()

        for one in [mq.task(name=function.__name__)(function) for function in (parent, async_parent)]:
            root = one.using(tree=True).enqueue()
            self.broker.work_until_done(mq)
            status = mq.tree(root).status()
            self.assertEqual((status.state, status.done), ("done", 3), one.name)


class MembersInTransaction(Members, TestCase):
    pass


class Trees(Members, TransactionTestCase):
    def test_a_look_finds_exactly_the_trees_that_have_rows(self):
        mq, echo = self.application(OUTBOX="default")
        refused, waiting, imitated, *absent = [str(uuid4()) for _ in range(1000)]
        echo.using(tree=refused).enqueue(TOO_LARGE)
        mq.work(timeout=0)
        echo.enqueue(imitated)
        mq.enqueue_many([echo.using(tree=waiting, delay=5).bind("é")] * 2)

        (relay,) = mq._tasks.relays(mq)
        found = relay._table.trees_among([refused, waiting, imitated, *absent])
        self.assertEqual(found, {refused: True, waiting: False})

    def test_a_task_of_a_backend_passes_membership_on(self):
        for outbox in ({}, {"OUTBOX": "default"}):
            options = {"URL": f"logmq://{self.broker.address}/blog", **outbox}
            backends = {"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": options}}
            with self.subTest(**outbox), self.settings(TASKS=backends):
                root = str(uuid4())
                call = json.dumps({"task": order_two.module_path, "id": root}).encode()
                default_task_backend._store.queue_topic("default").send(call, headers={TREE: root})
                call_command("logmq_worker", timeout=0, verbosity=0)
                with logmq.Client(self.broker.address, application="blog") as blog:
                    self.assertEqual(blog.tree(root).status().done, 3)
