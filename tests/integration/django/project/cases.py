"""The cases, for Django's test runner. Each has a namespace of its own on one broker."""

import itertools
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from unittest import mock

import jobs
from asgiref.sync import sync_to_async
from django.core.management import CommandError, call_command
from django.db import connections
from django.tasks import TaskResultStatus, default_task_backend, task_backends
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist, TaskResultMismatch
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.test import SimpleTestCase, TransactionTestCase, tag
from django.utils import timezone

import logmq.testing
from logmq.api.task_queue.declared import check_all
from logmq.api.worker.machine import Machine
from logmq.django.declared import Declarations

NUMBERS = itertools.count()
DAY = timedelta(days=1)

MANAGE = """
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    {}
    execute_from_command_line()
"""


def work(*flags):
    call_command("logmq_worker", "--timeout=0", *flags, verbosity=0)


def finished(result, *flags):
    work(*flags)
    result.refresh()
    return result


def events(output):
    """What `local_sentry` has printed."""
    return {line.removeprefix("event: ") for line in output.splitlines() if line.startswith("event: ")}


def until(is_so):
    deadline = time.monotonic() + 90
    while not is_so():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def time_out_after_start(machine, attempt, now_s, time_out=Machine._time_out):
    """Put a timeout off until its task has started. On a busy machine, that takes longer than a short limit."""
    if jobs.seen:
        time_out(machine, attempt, now_s)
    else:
        machine.on_timed(attempt, now_s, is_timed=True)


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
        (group,) = self.broker.list_failures(group=self.name)
        self.assertEqual((group.task, group.exception, group.retryable), ("jobs.succeed_in", "ValueError", 1))
        self.assertRegex(group.place, r"^jobs.py:\d+ in succeed_in$")
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", ValueError))
        self.assertTrue(result.errors[0].traceback.endswith("ValueError: attempt 1\n"))
        self.assertIn("ValueError: attempt 1\nTraceback", self.queue.list_jobs("failed")[0].error)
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
        self.configure(DEPLOYMENT_WAIT=0)
        topic = self.broker.topic(f"{self.name}.queue.default")
        topic.send_many([b'{"task": "jobs.not_a_task"}', b'{"task": "gone.task"}', b'{"args": 1}', b"\xff"])
        work()
        reasons = [job.error for job in self.queue.list_jobs("failed")]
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
        with mock.patch.object(Machine, "_time_out", time_out_after_start):
            result = finished(jobs.wait_for_gate.enqueue(), "--time-limit=0.05")
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", TimeoutError))
        self.assertIn("exceeded the time limit of 0.05 s\nTraceback", self.queue.list_jobs("failed")[0].error)

    def test_the_time_limit_cancels_an_async_task(self):
        with mock.patch.object(Machine, "_time_out", time_out_after_start):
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
        command, pipe = [sys.executable, "-m", "django", "logmq_worker", "--log-level=warning"], subprocess.PIPE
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

    def test_check_reports_bad_options(self):
        for part, options in {
            "unknown option 'url'": {"url": ""},
            "cannot import the task jobs.typo": {"MAX_ATTEMPTS": {"jobs.typo": 2}},
            "unknown queue": {"LIMITS": {"typo": {}}},
            "rate_limit is 0": {"LIMITS": {"default": {"rate_limit": 0}}},
            "either 'cron' or 'every'": {"PERIODIC": {"jobs.echo": {}}},
            "61 * * * *": {"PERIODIC": {"jobs.echo": {"cron": "61 * * * *"}}},
            "'number'": {"PERIODIC": {"jobs.double": {"every": 5}}},
        }.items():
            self.configure(**options)
            self.assertRaisesMessage(CommandError, part, call_command, "check")
            self.assertRaisesMessage(CommandError, part, work)

    def test_tasks_share_a_limit(self):
        crm = logmq.Limit("crm", key=lambda call: call.arguments.get("number", 1), rate=0.001)
        self.configure(TASK_LIMITS={"jobs.echo": crm, "jobs.double": crm})
        results = [jobs.echo.enqueue(), jobs.double.enqueue(1), jobs.double.enqueue(2)]
        statuses = [finished(result).status for result in results]
        self.assertEqual(statuses, [TaskResultStatus.SUCCESSFUL, TaskResultStatus.READY, TaskResultStatus.SUCCESSFUL])

    def test_async_tasks_share_an_event_loop_that_stays_open(self):
        for _ in range(2):
            finished(jobs.note_loop.enqueue(), "--concurrency=2")
        self.assertIs(jobs.seen[0], jobs.seen[1])
        self.assertTrue(jobs.seen[0].is_running())

    def test_attempts_for_a_single_task_can_exceed_the_groups_default(self):
        self.configure(MAX_ATTEMPTS={"jobs.succeed_in": 12})
        self.queue.configure(backoff=0)
        self.assertEqual(finished(jobs.succeed_in.enqueue(12)).status, "SUCCESSFUL")
        self.assertEqual(finished(jobs.misbehave.enqueue("exit")).attempts, 1)

    def test_a_cancelled_task_has_failed(self):
        for task in (jobs.echo, jobs.echo.using(run_after=timezone.now() + DAY)):
            result = task.enqueue()
            self.queue.cancel_all()
            result.refresh()
            self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", CancelledError))

    def test_the_id_of_a_result_is_the_uuid_of_its_job(self):
        result = finished(jobs.double.enqueue(4))
        self.assertRegex(result.id, "^[0-9a-f]{12}7[0-9a-f]{19}$")
        job = self.queue.job(result.id)
        self.assertEqual((job.task, job.ended.outcome, [job.ended.worker]), ("jobs.double", "done", result.worker_ids))

    def test_a_cancelled_task_is_noticed_by_its_uuid(self):
        result = jobs.echo.enqueue()
        results = default_task_backend._store.namespace.topic("results")
        self.assertEqual([one.key for one in results.read() if result.id in one.key], [result.id])
        self.assertEqual(jobs.echo.get_result(result.id).status, "READY")
        self.queue.cancel(result.id)
        result.refresh()
        self.assertEqual((result.status, result.finished_at), ("FAILED", self.queue.job(result.id).ended.finished))

    def test_a_task_that_has_failed_without_a_dead_letter_was_not_cancelled(self):
        result = jobs.echo.enqueue()
        self.queue.configure(max_attempts=1, dead_letter_topic="")
        with self.broker.worker(self.name) as worker:
            (job,) = worker.take(topics=[self.queue.topic])
            job.retry(reason="out of memory")
        result.refresh()
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", RuntimeError))
        self.assertIn("out of memory", result.errors[0].traceback)

    def test_a_task_does_not_take_the_state_of_the_job_that_has_got_its_place(self):
        lost = jobs.echo.enqueue()
        self.broker.delete_topic(self.queue.topic)
        self.queue.create()
        other = jobs.echo.enqueue()
        self.assertEqual(self.queue.job(other.id).id, "0-0")
        self.assertEqual(jobs.echo.get_result(lost.id).status, "FAILED")

    def test_a_running_async_task_is_cancelled_with_its_job(self):
        result = jobs.hang.enqueue()
        with ThreadPoolExecutor(1) as pool:
            worker = pool.submit(work)
            until(lambda: jobs.seen)
            self.queue.cancel("0-0", running=True)
            worker.result()
        result.refresh()
        self.assertEqual((jobs.seen, result.errors[0].exception_class), (["waiting", "cancelled"], CancelledError))

    def test_a_task_whose_workers_died_has_failed_until_it_is_retried(self):
        result = self.release(jobs.fail_after_gate)
        self.assertEqual(result.status, "READY")
        self.queue.configure(max_attempts=1)
        with self.broker.worker(self.name) as worker:
            held = worker.take(topics=[self.queue.topic])
            self.broker.expire_locks()
        result.refresh()
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", RuntimeError))
        self.queue.retry(*held)
        result.refresh()
        self.assertEqual(result.status, "READY")

    def lose_worker_of(self, result):
        with self.broker.worker(self.name) as worker:
            held = worker.take(topics=[self.queue.topic])
            self.broker.expire_locks()
        self.assertEqual(len(held), 1)
        return result

    def test_a_lost_worker_uses_an_attempt_only_with_max_attempts(self):
        first = jobs.echo.enqueue()
        self.queue.configure(backoff=0)
        self.assertEqual(finished(self.lose_worker_of(first)).status, "SUCCESSFUL")

        self.configure(MAX_ATTEMPTS={"jobs.echo": 1})
        limited = finished(self.lose_worker_of(jobs.echo.enqueue()))
        self.assertEqual((limited.status, limited.attempts), ("FAILED", 0))
        self.assertIn("its worker was lost", limited.errors[0].traceback)

    def test_a_stop_fails_a_task_whose_max_attempts_is_1(self):
        self.configure(MAX_ATTEMPTS=1)
        result = self.release(jobs.hang)
        self.assertEqual((result.status, self.queue.info().ready), ("FAILED", 0))

    def test_topics_that_already_exist_get_their_settings(self):
        self.broker.topic(self.queue.topic, type=dict).schedule("early", {"task": "jobs.echo"}, every=DAY)
        self.broker.create_topic(f"{self.name}.results")
        finished(jobs.echo.enqueue())
        self.assertEqual(self.broker.describe_topic(self.queue.topic).settings["retention.ms"], "1d")
        results = self.broker.describe_topic(f"{self.name}.results").settings
        self.assertEqual((results["retention.ms"], results["cleanup.policy"]), ("7d", "compact,delete"))


class Deployments(WithBroker, SimpleTestCase):
    def work_for_minutes(self, count):
        for _ in range(count):
            work()
            self.broker.move_time(60)

    def test_a_new_task_waits_for_a_new_worker_without_using_up_attempts(self):
        self.queue.configure(max_attempts=1)
        result = jobs.urgent.enqueue()
        with mock.patch.dict(vars(jobs)):
            del jobs.urgent
            self.work_for_minutes(3)
            found = default_task_backend.get_result(result.id)
            self.assertEqual((found.status, found.task.module_path), ("READY", "jobs.urgent"))
        (job,) = self.queue.list_jobs("ready")
        self.assertEqual((job.id, job.message.headers["logmq-job-priority"]), ("0-0", "7"))
        self.assertEqual((finished(result).status, result.attempts, result.errors), ("SUCCESSFUL", 1, []))

    def test_a_task_with_a_new_argument_waits_too(self):
        result = jobs.echo.enqueue(1, new=True)
        with mock.patch.object(jobs, "echo", jobs.double):
            self.work_for_minutes(1)
        self.assertEqual(finished(result).return_value, [[1], {"new": True}])

    def test_a_call_that_was_wrong_for_its_sender_fails_at_once(self):
        self.assertEqual(finished(jobs.double.enqueue(1, 2)).errors[0].exception_class, TypeError)

    def test_the_wait_is_bounded(self):
        self.configure(DEPLOYMENT_WAIT=2)
        result = jobs.echo.enqueue()
        with mock.patch.object(jobs, "echo", None):
            self.work_for_minutes(3)
        self.assertEqual((finished(result).status, result.errors[0].exception_class), ("FAILED", InvalidTask))

    def test_a_backlog_that_waits_for_other_code_is_parked_and_fails_in_time(self):
        self.configure(DEPLOYMENT_WAIT=2)
        results, ends = [jobs.echo.enqueue(number, new=True) for number in range(10)], []
        self.listen(task_finished, lambda task_result, **_: ends.append(task_result.status))
        with mock.patch.object(jobs, "echo", jobs.double):
            work()
            last = self.queue.job("0-9")
            self.assertEqual(last.state, "ready")
            self.assertIn("does not take these arguments", last.snooze_reason)
            self.broker.move_time(60)
            self.work_for_minutes(3)
        self.assertEqual(ends, ["FAILED"] * len(results))

    def test_periodic_tasks_follow_the_settings_and_other_schedules_stay(self):
        daily = {"daily": {"task": "jobs.echo", "args": [1], "cron": "0 3 * * *"}}
        self.configure(PERIODIC={**daily, "jobs.urgent": {"every": DAY}})
        work()
        self.broker.move_time(2 * DAY)
        work()
        self.assertEqual(jobs.seen, ["urgent", (1,)])

        topic = self.broker.topic(self.queue.topic)
        topic.schedule("manual", b"{}", every=DAY)
        self.configure(PERIODIC=daily)
        work()
        zones = {one.name: one.timezone for one in topic.schedules()}
        self.assertEqual(zones, {"PERIODIC:daily": "America/Chicago", "manual": None})

    def test_projects_with_queues_of_their_own_keep_their_schedules_and_limits(self):
        def start(*queues, **options):
            backend = {"BACKEND": "logmq.django.TaskBackend", "QUEUES": queues, "OPTIONS": {"URL": self.url, **options}}
            with self.settings(TASKS={"default": backend}):
                work()
            return len(self.broker.topic(self.queue.topic).schedules()), self.queue.settings().rate_limit

        start("default", "shop", PERIODIC={"jobs.echo": {"every": DAY}}, LIMITS={"default": {"rate_limit": 5}})
        with self.assertLogs("logmq.django", "WARNING"):
            self.assertEqual(start("blog"), (1, 5))
        self.assertEqual(start("shop"), (0, None))

    def declarations(self, rate_limit):
        self.configure(LIMITS={"default": {"rate_limit": rate_limit}})
        return Declarations(task_backends["default"])

    def rate_limits_while_running(self, *workers):
        seen = []
        for worker in workers * 8:
            check_all([worker], threading.Event())
            seen.append(self.queue.settings().rate_limit)
        return [limit for limit, _ in itertools.groupby(seen)]

    def test_periodic_tasks_and_limits_come_back_with_a_deleted_topic(self):
        self.configure(PERIODIC={"jobs.echo": {"every": DAY}}, LIMITS={"default": {"rate_limit": 5}})
        worker = Declarations(task_backends["default"])
        worker.start()
        check_all([worker], threading.Event())

        self.broker.delete_topic(self.queue.topic)
        jobs.echo.enqueue()
        with self.assertLogs("logmq.django", "WARNING"):
            check_all([worker], threading.Event())
        self.assertEqual(len(self.broker.topic(self.queue.topic).schedules()), 1)
        self.assertEqual(self.queue.settings().rate_limit, 5)

    def test_the_settings_of_the_last_start_hold_while_a_worker_has_them(self):
        first, second, twin = map(self.declarations, (1, 2, 2))
        for worker in (twin, first, second):
            worker.apply()
        self.assertEqual(self.rate_limits_while_running(first, twin), [2])
        self.assertEqual(self.rate_limits_while_running(first), [2, 1])
        self.queue.set_limits(rate_limit=9)  # an operator
        self.assertEqual(self.rate_limits_while_running(first), [9])

    def test_settings_that_were_applied_at_the_same_time_are_applied_again(self):
        first, second = map(self.declarations, (1, 2))
        with mock.patch.object(first, "_apply_schedules", second.apply):
            first.apply()
        self.assertEqual(self.rate_limits_while_running(first), [2, 1])

    def test_limits_follow_the_settings_and_those_of_an_operator_stay(self):
        self.configure(LIMITS={"e-mails €": {"rate_limit": 0.01}})
        self.queue.set_limits(max_in_progress=5)
        for _ in range(3):
            jobs.echo.using(queue_name="e-mails €").enqueue("mail")
            jobs.echo.enqueue("other")
        work()
        self.assertCountEqual(jobs.seen, [("mail",), *[("other",)] * 3])
        self.configure()
        work()
        self.assertEqual((len(jobs.seen), self.queue.settings().max_in_progress), (6, 5))


@tag("slow")
class Processes(WithBroker, SimpleTestCase):
    @contextmanager
    def worker(self, *flags, set_up="", **variables):
        """Run the command through a `manage.py`, which first runs the code in `set_up`."""
        Path("manage.py").write_text(MANAGE.format(set_up))
        command = [sys.executable, "-B", "manage.py", "logmq_worker", *flags]
        variables = {**os.environ, "URL": self.url, **variables}
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with subprocess.Popen(command, env=variables, **output) as worker:
            try:
                yield worker
            finally:
                worker.kill()

    def output_of(self, *flags, **options):
        with self.worker("--timeout=0", *flags, **options) as worker:
            output, _ = worker.communicate(timeout=150)
        self.assertEqual(worker.returncode, 0, output)
        return output

    def test_a_failure_is_printed_once_with_and_without_debug(self):
        for variables in ({}, {"DEBUG": "1"}):
            jobs.succeed_in.enqueue(2)
            self.assertEqual(self.output_of(**variables).count("\nValueError: attempt 1"), 1)

    def test_sentry_gets_one_event_without_the_user_of_an_earlier_task(self):
        jobs.set_sentry_user.enqueue()
        jobs.succeed_in.enqueue(2)
        output = self.output_of(set_up="import local_sentry")
        self.assertEqual(events(output), {"jobs.succeed_in ValueError ['succeed_in'] None"})
        self.assertEqual(output.count("event:"), 1)

    def test_a_timeout_is_reported_once_with_the_frames_of_its_task(self):
        for flag in ("--concurrency=3", "--processes=3"):
            with self.subTest(flag):
                for task in (jobs.wait_for_gate, jobs.hang, jobs.wait_on_thread):
                    task.enqueue()
                # The gate stays shut for longer than the worker may run, so the worker must not wait for its threads.
                output = self.output_of(flag, "--time-limit=5", set_up="import local_sentry", GATE_S="600")
                expected = {
                    "jobs.wait_for_gate TimeoutError ['wait_for_gate'] None",
                    "jobs.hang TimeoutError ['hang'] None",
                    "jobs.wait_on_thread TimeoutError ['wait_on_thread', 'wait_for_gate'] None",
                }
                counts = [output.count(part) for part in ("Traceback", "in hang", "of 10", "ignored")]
                self.assertEqual((events(output), counts), (expected, [3, 1, 0, 0]), output)

    def test_a_crash_does_not_lose_the_sentry_event_of_the_task_before(self):
        jobs.succeed_in.enqueue(2)
        jobs.crash_once.enqueue()
        output = self.output_of("--processes=1", set_up="import local_sentry")
        self.assertEqual({event.split()[1] for event in events(output)}, {"ValueError", "ChildProcessError"})

    def test_waiting_for_the_broker_does_not_count_against_the_time_limit(self):
        slow_broker = (
            "import time; from logmq.django.store import TaskStore; save = TaskStore.save;"
            "TaskStore.save = lambda self, result: (save(self, result), time.sleep(2.5 * (result.status == 'RUNNING')))"
        )
        result = jobs.echo.enqueue()
        self.output_of("--processes=1", "--time-limit=2", set_up=slow_broker)
        result.refresh()
        self.assertEqual((result.status, result.attempts), ("SUCCESSFUL", 1))

    def test_an_async_task_that_blocks_the_event_loop_fails_alone(self):
        def wait_for_blocker(task_result, **_):
            if task_result.id != blocker.id:
                until(lambda: jobs.seen)

        self.queue.configure(backoff=0)
        self.listen(task_started, wait_for_blocker)
        blocker = jobs.block_loop.enqueue()
        beside = jobs.double.enqueue(1)
        later = jobs.double.enqueue(2)
        work("--concurrency=2", "--time-limit=2")
        self.assertEqual([finished(one).status for one in (blocker, beside, later)], ["FAILED", *["SUCCESSFUL"] * 2])
        self.assertIn("in wait_for_gate", blocker.errors[0].traceback)
        jobs.gate.set()
        until(lambda: [thread.name for thread in threading.enumerate()].count("async-tasks") == 1)

    def test_a_new_worker_restores_what_a_restarted_old_one_has_removed(self):
        topic = self.broker.topic(self.queue.topic)
        new_code = (
            "import settings; settings.TASKS['default']['OPTIONS'].update(PERIODIC={'jobs.echo': {'every': 600}})"
        )
        with self.worker(set_up=new_code) as worker:
            self.assertIn("Working on", worker.stdout.readline())
            work()
            until(topic.schedules)

    def test_children_are_recycled_replaced_and_killed(self):
        self.queue.configure(backoff=0)
        for method in (None, "spawn"):
            tasks = [jobs.wait_for_gate, jobs.crash_once, jobs.process_id, jobs.process_id, jobs.query_async]
            results = [task.enqueue() for task in tasks]
            set_up = f"import multiprocessing; multiprocessing.set_start_method({method!r}, force=True)"
            output = self.output_of("--processes=2", "--max-jobs-per-process=1", "--time-limit=4", set_up=set_up)
            for result in results:
                result.refresh()
            self.assertEqual([result.status for result in results], ["FAILED", *["SUCCESSFUL"] * 4], output)
            hung, crashed, first, second, _ = results
            self.assertIn("in wait_for_gate", hung.errors[0].traceback)
            self.assertIn("SIGKILL", crashed.errors[0].traceback)
            self.assertNotEqual(first.return_value, second.return_value)

    def test_the_worker_reloads_with_debug_and_survives_a_syntax_error(self):
        def read_until(text):
            self.assertTrue(any(text in line for line in worker.stdout))

        def edit():
            """Repeats the change, since the reloader may not have taken its first look yet."""
            module.write_text("print(")
            while not noticed.wait(0.2):
                module.touch()  # writing it again would leave it empty, and so valid, for a moment

        noticed = threading.Event()
        module = Path("edited.py")
        module.write_text("")
        with self.worker(set_up="import edited", DEBUG="1") as worker, ThreadPoolExecutor(1) as pool:
            read_until("Working on")
            editing = pool.submit(edit)
            try:
                read_until("SyntaxError")
            finally:
                noticed.set()
            editing.result()
            module.write_text("print('new code')")
            read_until("new code")
            read_until("Working on")


class Databases(WithBroker, TransactionTestCase):
    def test_connections_are_closed_after_each_task(self):
        for task in (jobs.query, jobs.query_async):
            self.assertEqual(finished(task.enqueue()).status, "SUCCESSFUL")
        self.assertEqual([one.connection for one in jobs.seen], [None, None])

    def test_persistent_connections_are_reused_and_closed_when_the_worker_ends(self):
        with mock.patch.dict(connections.settings["default"], CONN_MAX_AGE=600):
            jobs.query.enqueue()
            finished(jobs.query_async.enqueue())
        self.assertIs(jobs.seen[0], jobs.seen[1])
        self.assertIsNone(jobs.seen[0].connection)


class Bookmarks(WithBroker, SimpleTestCase):
    def test_a_task_stops_at_its_bookmark_and_resumes_there(self):
        for task in (jobs.resume, jobs.resume_async, jobs.resume_swallowing):
            result = finished(task.enqueue())
            assert (result.status, result.errors) == (TaskResultStatus.READY, [])
            assert finished(result).return_value == 7
