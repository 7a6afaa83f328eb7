"""The cases for a task whose broker is restored while it runs. The test that runs them serves the restores."""

import os
import urllib.request
from unittest import mock

from cases import finished
from django.tasks import task
from django.tasks.signals import task_finished
from django.test import SimpleTestCase

import logmq
from logmq.django.store import TaskStore

mq = logmq.Client(os.environ["BROKER"])
plan = {}


def ask(action):
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{os.environ['CONTROL']}/{action}").close()


def take_step(step):
    if action := plan.pop(step, None):
        ask(action)


@task
def convert():
    job = logmq.current_job()
    for page in range(job.bookmark(int) or 0, 6):
        mq.topic("pages", int).send(page, key=job.uuid)
        job.save_bookmark(page + 1)
        take_step(page)
    return "converted"


class Restores(SimpleTestCase):
    def setUp(self):
        options = {"URL": f"logmq://{os.environ['BROKER']}", "RESUMABLE": ["restored_cases.convert"]}
        self.enterContext(self.settings(TASKS={"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": options}}))

    def pages(self, result):
        return [one.value for one in mq.topic("pages", int).read() if one.key.replace("-", "") == result.id]

    def test_a_restore_after_the_last_save_resumes_the_task(self):
        announced = []

        def note(task_result, **_):
            announced.append((task_result.status, self.pages(task_result)))

        task_finished.connect(note)
        plan.update({2: "save", 5: "restore"})
        result = finished(convert.enqueue())
        self.assertEqual((result.status, result.errors), ("SUCCESSFUL", []))
        self.assertEqual(announced, [("SUCCESSFUL", list(range(6)))])

    def test_so_does_a_restore_while_it_stores_its_success(self):
        def save_late(store, result, save=TaskStore.save):
            take_step(result.status)
            save(store, result)

        plan.update({2: "save", "SUCCESSFUL": "restore"})
        with mock.patch.object(TaskStore, "save", save_late):
            result = finished(convert.enqueue())
        self.assertEqual((result.return_value, self.pages(result)), ("converted", list(range(6))))
