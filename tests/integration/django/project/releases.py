"""Today's code beside the web processes and the workers of the last release, whose sources are in `$EARLIER`."""

import itertools
import os
import subprocess
import sys
from datetime import timedelta
from unittest import mock

import jobs
from django.core.management import call_command
from django.test import SimpleTestCase

import logmq.testing

NUMBERS = itertools.count()
EARLIER = {**os.environ, "PYTHONPATH": f"{os.environ['EARLIER']}{os.pathsep}{os.environ['PYTHONPATH']}"}
OLD_PROGRAM = """
import django, settings
settings.TASKS["default"]["OPTIONS"].update({options})
django.setup()

import jobs
from django.core.management import call_command
from django.tasks import default_task_backend as backend
def work():
    call_command("logmq_worker", timeout=0, verbosity=0)
{code}
"""


def work():
    call_command("logmq_worker", timeout=0, verbosity=0)


class Releases(SimpleTestCase):
    def use(self, address, **options):
        name = f"app{next(NUMBERS)}"
        self.options = {"URL": f"logmq://{address}/{name}", **options}
        self.enterContext(
            self.settings(TASKS={"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": self.options}})
        )
        self.log = self.enterContext(logmq.Client(address))
        self.queue = self.log.queue(name, f"{name}.queue.default")

    def old_program(self, code):
        command = [sys.executable, "-c", OLD_PROGRAM.format(options=self.options, code=code)]
        done = subprocess.run(command, env=EARLIER, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.strip()

    def work_without_double(self):
        with mock.patch.object(jobs, "double", None), self.assertLogs("logmq", "WARNING"):
            work()

    def test_old_and_new_workers_pass_a_task_to_each_other(self):
        broker = self.enterContext(logmq.testing.Broker())
        self.use(broker.address, PERIODIC={"jobs.urgent": {"every": 86_400}})
        id = self.old_program("print(jobs.double.enqueue(4).id)")
        self.work_without_double()
        broker.move_time(timedelta(minutes=1))
        status = self.old_program(f"del jobs.double; work(); print(backend.get_result({id!r}).status)")
        self.assertEqual((status, jobs.double.get_result(id).status), ("READY", "READY"))

        broker.move_time(timedelta(minutes=1))
        work()
        self.assertEqual(self.old_program(f"print(jobs.double.get_result({id!r}).return_value)"), "8")
        self.assertEqual(jobs.double.get_result(id).attempts, 1)
        self.assertEqual([one.name for one in self.log.topic(self.queue.topic).schedules()], ["PERIODIC:jobs.urgent"])

    def test_an_old_web_process_sees_how_new_tasks_have_ended(self):
        self.use(self.enterContext(logmq.testing.Broker()).address)
        cancelled, done = jobs.double.enqueue(1), jobs.double.enqueue(2)
        self.queue.cancel(cancelled.id)
        work()
        code = f"print(*[backend.get_result(id).status for id in {[cancelled.id, done.id]}])"
        self.assertEqual(self.old_program(code), "FAILED SUCCESSFUL")
