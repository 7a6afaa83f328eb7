"""The cases, for Django's test runner. Each has a namespace of its own on one broker."""

import itertools
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest import mock

import jobs
from asgiref.sync import sync_to_async
from django.core.management import CommandError, call_command
from django.tasks import TaskResultStatus, default_task_backend, task_backends
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist, TaskResultMismatch
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.test import SimpleTestCase, TransactionTestCase
from django.utils import timezone

import logmq.testing
from logmq.django.attempt import _Attempt

NUMBERS = itertools.count()
DAY = timedelta(days=1)


def work(*flags):
    call_command("logmq_worker", "--timeout=0", *flags, verbosity=0)


def finished(result, *flags):
    work(*flags)
    result.refresh()
    return result


def until(is_so):
    deadline = time.monotonic() + 30
    while not is_so():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def time_out_after_start(*arguments, time_out=_Attempt._time_out):
    """Delay a timeout until its task has started."""
    until(lambda: jobs.seen)
    time_out(*arguments)


class WithBroker:
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.broker = cls.enterClassContext(logmq.testing.Broker())
        logging.getLogger().addHandler(logging.NullHandler())

    def setUp(self):
        self.name = f"app{next(NUMBERS)}"
        self.url = f"logmq://{self.broker.address}/{self.name}"
        self.queue = self.broker.queue(self.name, f"{self.name}.queue.default")
        self.configure()
        jobs.seen.clear()
        jobs.gate.clear()
        self.addCleanup(jobs.gate.set)

    def configure(self, **options):
        backend = {"BACKEND": "logmq.django.TaskBackend", "QUEUES": ["default", "e-mails €"]}
        self.enterContext(self.settings(TASKS={"default": {**backend, "OPTIONS": {"URL": self.url, **options}}}))

    def listen(self, event, receiver):
        event.connect(receiver, weak=False)
        self.addCleanup(event.disconnect, receiver)


class Tasks(WithBroker, SimpleTestCase):
    def test_a_task_runs_and_its_result_is_found(self):
        result = jobs.echo.enqueue(1, (2, b"three"), four=float("inf"))
        self.assertEqual(jobs.echo.get_result(result.id), result)
        self.assertEqual((result.status, result.attempts, result.started_at), ("READY", 0, None))
        finished(result)
        self.assertIs(result.status, TaskResultStatus.SUCCESSFUL)
        self.assertEqual(result.return_value, [[1, [2, "three"]], {"four": float("inf")}])
        self.assertTrue(result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at)
        self.assertEqual((result.attempts, result.errors, self.queue.info().ready), (1, [], 0))
        with self.assertRaises(TaskResultMismatch):
            jobs.double.get_result(result.id)

    async def test_the_async_calls_and_an_async_task(self):
        result = await jobs.double.aenqueue(21)
        await sync_to_async(work)()
        await result.arefresh()
        self.assertEqual((await jobs.double.aget_result(result.id)).return_value, 42)
        self.assertEqual(result.return_value, 42)

    def test_higher_priorities_run_first(self):
        for priority in (0, -100, 100, 5.0):
            result = jobs.echo.using(priority=priority).enqueue(priority)
        self.assertEqual(jobs.echo.get_result(result.id).task.priority, 5)
        work()
        self.assertEqual(jobs.seen, [(100,), (5,), (0,), (-100,)])

    def test_a_worker_takes_from_its_queues(self):
        mail, other = jobs.echo.using(queue_name="e-mails €").enqueue(), jobs.echo.enqueue()
        self.assertEqual(finished(mail, "--queue=default").status, "READY")
        self.assertEqual(jobs.echo.get_result(other.id).status, "SUCCESSFUL")
        self.assertEqual(finished(mail).status, "SUCCESSFUL")

    def test_a_deferred_task_waits_and_its_result_outlasts_the_expiry(self):
        """It does not make the broker keep all other results for that long."""
        task = jobs.echo.using(run_after=timezone.now() + 30 * DAY)
        result, other = task.enqueue(), jobs.echo.enqueue()
        self.assertEqual(finished(result).status, "READY")
        with mock.patch("time.time", return_value=time.time() + 8 * 86_400):
            self.assertEqual(jobs.echo.get_result(result.id).task, task)
            self.assertRaises(TaskResultDoesNotExist, other.refresh)
        self.assertEqual(self.broker.describe_topic(f"{self.name}.results").settings["retention.ms"], "7d")
        self.queue.retry_all("delayed")
        self.assertEqual(finished(result).status, "SUCCESSFUL")
        with mock.patch("time.time", return_value=time.time() + 8 * 86_400):
            self.assertRaises(TaskResultDoesNotExist, result.refresh)

    def test_times_are_naive_without_time_zones(self):
        with self.settings(USE_TZ=False):
            result = finished(jobs.echo.using(run_after=timezone.now() - DAY).enqueue())
            self.assertTrue(result.task.run_after < result.enqueued_at < result.finished_at <= timezone.now())

    def test_the_signals(self):
        """A receiver that fails at the end does not make the task run again."""

        def note(signal, sender, task_result, **_):
            events.append((signal, sender, task_result.status, jobs.echo.get_result(task_result.id).status))
            assert signal is not task_finished

        events, states = [], {task_enqueued: "READY", task_started: "RUNNING", task_finished: "SUCCESSFUL"}
        for event in states:
            self.listen(event, note)
        finished(jobs.echo.enqueue())
        sender = type(task_backends["default"])
        self.assertEqual(events, [(event, sender, state, state) for event, state in states.items()])
        self.assertEqual(self.queue.info().delayed, 0)

    def test_a_schedule_can_send_a_task(self):
        topic = self.broker.topic(f"{self.name}.queue.default", type=dict)
        topic.send({"task": "jobs.succeed_in", "args": [1]})
        topic.send({"task": "jobs.succeed_in", "kwargs": {"attempt": 1}})
        results = []
        self.listen(task_finished, lambda task_result, **_: results.append(task_result))
        work()
        self.assertEqual(len({jobs.succeed_in.get_result(one.id).return_value[0] for one in results}), 2)

    def test_a_failed_task_is_a_dead_letter_that_can_be_retried(self):
        result = jobs.succeed_in.enqueue(2)
        with self.assertLogs("django.tasks", "ERROR") as logged:
            finished(result)
        self.assertIn("ValueError: attempt 1", logged.output[0])
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", ValueError))
        self.assertTrue(result.errors[0].traceback.endswith("ValueError: attempt 1\n"))
        self.assertIn("ValueError: attempt 1\nTraceback", self.queue.list_jobs("dead")[0].error)
        self.queue.retry_all()
        self.assertEqual(finished(result).return_value, [result.id, "RUNNING"])
        self.assertEqual((result.attempts, len(result.errors)), (2, 1))

    def test_max_attempts(self):
        self.configure(MAX_ATTEMPTS=3)
        self.queue.configure(backoff=0)
        lucky, unlucky, ends = jobs.succeed_in.enqueue(3), jobs.succeed_in.enqueue(4), []
        self.listen(task_finished, lambda task_result, **_: ends.append(task_result.status))
        self.assertEqual((finished(lucky).status, lucky.attempts, len(lucky.errors)), ("SUCCESSFUL", 3, 2))
        self.assertEqual((finished(unlucky).status, unlucky.attempts, len(unlucky.errors)), ("FAILED", 3, 3))
        self.assertCountEqual(ends, ["SUCCESSFUL", "FAILED"])

    def test_exits_and_return_values_that_cannot_be_stored_fail_only_their_task(self):
        expected = {"exit": SystemExit, "object": TypeError, "large": logmq.MessageTooLarge}
        results = {how: jobs.misbehave.enqueue(how) for how in expected}
        work()
        for how, result in results.items():
            result.refresh()
            self.assertEqual(result.status, "FAILED")
            self.assertTrue(issubclass(result.errors[0].exception_class, expected[how]), result.errors)

    def test_a_job_cannot_call_anything_but_a_task(self):
        topic = self.broker.topic(f"{self.name}.queue.default")
        topic.send_many([b'{"task": "jobs.not_a_task"}', b'{"task": "gone.task"}', b'{"args": 1}', b"\xff"])
        work()
        reasons = [job.error for job in self.queue.list_jobs("dead")]
        parts = ["is not a task", "cannot import", "not a Django", "not a Django"]
        for reason, part in zip(reasons, parts, strict=True):
            self.assertIn(part, reason.splitlines()[0])
        self.assertEqual(jobs.seen, [])

    def test_a_task_that_has_succeeded_does_not_run_again(self):
        """As when its worker died before it could acknowledge the job."""
        finished(jobs.echo.enqueue())
        topic = self.broker.topic(f"{self.name}.queue.default")
        topic.send(next(topic.read()).value)
        work()
        self.assertEqual((len(jobs.seen), self.queue.info().ready), (1, 0))

    def test_the_time_limit_fails_a_task_whatever_it_does_later(self):
        self.listen(task_finished, lambda **_: jobs.gate.set())
        result = finished(jobs.wait_for_gate.enqueue(), "--time-limit=0.05")
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", TimeoutError))
        self.assertIn("exceeded the time limit of 0.05 s\nTraceback", self.queue.list_jobs("dead")[0].error)

    def test_the_time_limit_cancels_an_async_task(self):
        with mock.patch.object(_Attempt, "_time_out", time_out_after_start):
            result = finished(jobs.hang.enqueue(), "--time-limit=0.05")
        self.assertEqual((result.errors[0].exception_class, jobs.seen), (TimeoutError, ["waiting", "cancelled"]))
        self.assertIn("await asyncio.sleep(40)", result.errors[0].traceback)

    def release(self, task):
        """Stop the worker during a task, and let the task's thread end. Returns the task's result."""

        def stop(**_):
            threads.append(threading.current_thread())
            signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)

        result, threads = task.enqueue(), []
        self.listen(task_started, stop)
        work("--grace-period=0")
        jobs.gate.set()
        threads[0].join()
        return task.get_result(result.id)

    def test_a_released_async_task_is_cancelled(self):
        """Otherwise its event loop would keep the process from exiting."""
        result = self.release(jobs.hang)
        self.assertEqual((jobs.seen, result.errors, self.queue.info().ready), (["waiting", "cancelled"], [], 1))

    def test_the_failure_of_a_released_task_is_not_stored(self):
        """It could overwrite the result of the worker that has the task now."""
        result = self.release(jobs.fail_after_gate)
        self.assertEqual((result.is_finished, result.errors, self.queue.info().ready), (False, [], 1))

    def test_a_task_does_not_inherit_the_language_and_time_zone_of_the_last_one(self):
        jobs.localize.enqueue()
        finished(jobs.localize.enqueue())
        self.assertEqual(jobs.seen, [("en-us", "America/Chicago")] * 2)

    def test_a_result_is_stored_after_a_restart_of_the_broker(self):
        result = jobs.wait_for_gate.enqueue()
        with ThreadPoolExecutor(1) as pool:
            worker = pool.submit(work)
            until(lambda: jobs.seen)
            self.broker.restart()
            jobs.gate.set()
            worker.result()
        self.assertEqual((finished(result).status, result.attempts), ("SUCCESSFUL", 1))

    def test_sigterm_lets_the_running_task_finish(self):
        first, second = jobs.read_input.enqueue(), jobs.read_input.enqueue()
        command, pipe = [sys.executable, "-m", "django", "logmq_worker"], subprocess.PIPE
        variables = {**os.environ, "URL": self.url}
        with subprocess.Popen(command, env=variables, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as worker:
            try:
                self.assertEqual(worker.stdout.readline(), f"Working on default at {self.url}\n")
                self.assertEqual(worker.stdout.readline(), "started\n")
                worker.send_signal(signal.SIGTERM)
                self.assertIn("waiting for running jobs", worker.stderr.readline())
                self.assertEqual((worker.communicate("x", 30), worker.returncode), (("", ""), 0))
            finally:
                worker.kill()
        self.assertEqual(jobs.read_input.get_result(first.id).return_value, "x")
        self.assertEqual(jobs.read_input.get_result(second.id).status, "READY")

    def test_bad_input(self):
        for id in ("unknown", "", "x" * 100_000, 123, "\udcff", "../?"):
            self.assertRaises(TaskResultDoesNotExist, default_task_backend.get_result, id)
        self.assertRaises(TypeError, jobs.echo.enqueue, timezone.now())
        self.assertRaises(logmq.MessageTooLarge, jobs.echo.enqueue, "x" * 2_000_000)
        self.assertRaisesMessage(InvalidTask, "not a task", jobs.renamed.enqueue)
        self.assertRaisesMessage(
            InvalidTask, "100 years", jobs.echo.using(run_after=timezone.now() + 10**5 * DAY).enqueue
        )
        self.assertEqual(self.queue.info().ready, 0)
        for flag, part in [("--queue=x", "unknown queue"), ("--concurrency=0", "concurrency"), ("--backend=x", "'x'")]:
            self.assertRaisesMessage(CommandError, part, work, flag)
        for name, value in [("URL", "redis://x"), ("url", ""), ("MAX_ATTEMPTS", 0), ("RESULT_EXPIRES", "1d")]:
            self.configure(**{name: value})
            self.assertRaisesMessage(InvalidTaskBackend, name, jobs.echo.enqueue)


class Databases(WithBroker, TransactionTestCase):
    def test_connections_are_closed_after_each_task(self):
        for task in (jobs.query, jobs.query_async):
            self.assertEqual(finished(task.enqueue()).status, "SUCCESSFUL")
        self.assertEqual([one.connection for one in jobs.seen], [None, None])
