"""What a project's own tests can do. They run with and without the outbox."""

from contextlib import contextmanager
from io import StringIO
from unittest import skipUnless

from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.core.checks import run_checks
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import close_old_connections, connections, transaction
from django.template import Context, Engine
from django.test import SimpleTestCase, TestCase, TransactionTestCase
from django.utils.translation import gettext_lazy
from library.models import Book
from library.tasks import add_and_save, add_book, async_title_of, cache_identity, echo, leave_open, title_of

import logmq.testing
from logmq.api.outbox.messages import ENQUEUED, decode_message
from logmq.django import mq, outbox
from logmq.django.client import ProjectClient

HAS_OUTBOX = bool(settings.LOGMQ["OUTBOX"])
events = mq.topic("events", type=dict)


def titles():
    return sorted(Book.objects.values_list("title", flat=True))


class WithBroker:
    def setUp(self):
        self.broker = self.enterContext(logmq.testing.Broker())
        self.enterContext(self.broker.attach(mq))


class WithoutBrokerTests(TestCase):
    def test_the_configured_broker_is_never_used(self):
        """Its address refuses connections."""
        job = echo.enqueue("a")
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual(job.result(timeout=30)[0], "a")


class ScheduleTests(SimpleTestCase):
    def test_cron_follows_the_time_zone_of_the_project(self):
        with self.settings(TIME_ZONE="America/Los_Angeles"):
            client = self.enterContext(ProjectClient({}))
        self.enterContext(self.enterContext(logmq.testing.Broker()).attach(client))
        report = client.task(name="report", cron="0 9 * * *")(lambda: None)
        client.task(name="purge", cron="0 9 * * *", timezone="UTC")(lambda: None)
        client.task(name="poll", every=3600)(lambda: None)
        client.work(timeout=0)
        client.schedule("own", report.bind(), cron="0 9 * * *")
        queue = client.topic("tasks.queue.default")
        queue.schedule("plain", b"", cron="0 9 * * *")

        zones = {one.name.removeprefix("task:"): one.timezone for one in queue.schedules()}
        local = dict.fromkeys(["report", "own", "plain"], "America/Los_Angeles")
        self.assertEqual(zones, {**local, "purge": "UTC", "poll": None})


class TransactionTests(WithBroker, TestCase):
    def test_jobs_are_listed_and_see_the_data_of_the_test(self):
        book = Book.objects.create(title="Emma")
        jobs = [title_of.enqueue(book.id), async_title_of.enqueue(book.id)]
        self.assertEqual([job.status().state for job in jobs], ["ready", "ready"])
        self.assertEqual(self.broker.enqueued(title_of), [{"book_id": book.id}])

        call_command("logmq_worker", timeout=0, stdout=(output := StringIO()))
        self.assertEqual([mq.job(job.uuid).result(timeout=30) for job in jobs], ["Emma", "Emma"])
        self.assertIn("Working on default at", output.getvalue())

    async def test_an_async_test_lists_and_runs_jobs(self):
        book = await Book.objects.acreate(title="Emma")
        job = await async_title_of.aenqueue(book.id)
        self.assertEqual(self.broker.enqueued(async_title_of), [{"book_id": book.id}])
        await sync_to_async(mq.work)(timeout=0, raise_errors=True)
        self.assertEqual(await job.result(timeout=30), "Emma")

    def test_time_moves_and_jobs_are_cancelled_without_a_worker(self):
        due = echo.using(delay=3600).enqueue("due")
        self.broker.move_time(3600)
        self.assertEqual(due.status().state, "ready")
        self.assertTrue(echo.enqueue("unwanted").cancel())

    def test_a_job_commits_and_enqueues(self):
        with self.captureOnCommitCallbacks() as callbacks:
            add_book.enqueue("Emma")
            mq.work(timeout=0, raise_errors=True)
        self.assertEqual(callbacks, [])
        self.assertEqual(titles(), ["Emma", "Emma, committed"])
        self.assertEqual(len(mq.search_jobs(task=title_of.name, state="done")), 1)

    def test_the_transaction_of_the_test_prevents_no_bookmark(self):
        add_and_save.enqueue("Emma")
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual(titles(), ["Emma"])

    def test_a_failed_job_keeps_what_it_has_committed(self):
        add_book.enqueue("Emma", then="fail")
        with self.assertLogs("logmq.jobs"):
            mq.work(timeout=0)
        self.assertEqual(titles(), ["Emma", "Emma, committed"])

    def test_a_database_error_in_a_job_spares_the_test(self):
        book = Book.objects.create(title="Ulysses")
        failing = add_book.enqueue("Emma", then="repeat")
        later = title_of.enqueue(book.id)
        with self.assertLogs("logmq.jobs"):
            mq.work(timeout=0)
        self.assertIn("IntegrityError", failing.status().error)
        self.assertEqual(later.result(timeout=30), "Ulysses")

    def test_a_job_cannot_close_the_connection_of_the_test(self):
        class Closing(logmq.Middleware):
            @contextmanager
            def running(self, call):
                close_old_connections()
                yield
                connections.close_all()

        client = self.enterContext(logmq.Client(self.broker.address))
        client.middleware = [Closing()]

        @client.task(name="async_titles")
        async def async_titles():
            await sync_to_async(close_old_connections)()
            return await sync_to_async(titles)()

        Book.objects.create(title="Emma")
        job = client.task(name="titles")(titles).enqueue()
        client.work(timeout=0, raise_errors=True)
        self.assertEqual((job.result(timeout=30), titles()), (["Emma"], ["Emma"]))

        job = async_titles.enqueue()
        client.work(timeout=0, raise_errors=True)
        self.assertEqual((job.result(timeout=30), titles()), (["Emma"], ["Emma"]))

    def test_the_strings_of_django_are_arguments(self):
        rendered = Engine().from_string("<b>{{ name }}</b>").render(Context({"name": "<"}))
        jobs = mq.enqueue_many(echo.bind(text) for text in (rendered, gettext_lazy("Hello")))
        mq.work(timeout=0, raise_errors=True)
        results = [job.result(timeout=30) for job in jobs]
        self.assertEqual(results, [["<b>&lt;</b>", "ProjectClient"], ["Hello", "ProjectClient"]])

    def test_a_thread_keeps_its_own_caches(self):
        self.assertEqual(cache_identity(), 1)
        jobs = [cache_identity.enqueue() for _ in range(2)]
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual([job.result(timeout=30) for job in jobs], [1, 2])


@skipUnless(HAS_OUTBOX, "it is about the outbox")
class OutboxTests(WithBroker, TestCase):
    def test_a_rollback_removes_jobs_and_events(self):
        with transaction.atomic():
            lost = echo.enqueue("lost")
            outbox.send(events, {"n": 1}, key="k")
            transaction.set_rollback(True)
        async_to_sync(echo.aenqueue)("kept")
        async_to_sync(outbox.asend)(events, {"n": 2}, key="k")

        self.assertRaises(logmq.UnknownJob, lost.status)
        self.assertEqual(self.broker.enqueued(echo), [{"text": "kept"}])
        self.assertEqual([(one.key, one.value) for one in events.read()], [("k", {"n": 2})])
        self.assertEqual([queue.topic for queue in mq.queues()], ["library.queue.default"])

    def test_a_job_that_rolls_back_enqueues_nothing(self):
        add_book.enqueue("Emma", then="roll back")
        with self.assertLogs("logmq.jobs"):
            mq.work(timeout=0)
        self.assertEqual((titles(), mq.search_jobs(task=title_of.name)), ([], []))

    def test_delay_and_expiry_count_from_the_enqueue(self):
        from logmq.django.outbox.models import OutboxJob  # noqa: PLC0415 - only a project with an outbox has the app

        with transaction.atomic():
            jobs = [echo.using(expires=3600).enqueue("stale"), echo.using(delay=3600).enqueue("due")]
        for row in OutboxJob.objects.all():  # `move_time` would relay the rows first
            enqueued = dict(decode_message(row.message).headers)[ENQUEUED]
            row.message = bytes(row.message).replace(enqueued, b"%d" % (int(enqueued) - 7_200_000))
            row.save()

        mq.work(timeout=0, raise_errors=True)
        self.assertEqual([job.status().state for job in jobs], ["expired", "done"])

    def test_the_options_of_a_job_pass_through(self):
        first = echo.using(unique="key", delay=60, priority=5).enqueue("first")
        merged = echo.using(unique="key", delay=60).enqueue("merged")
        child = echo.using(after=first).enqueue("child")
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual([job.status().state for job in (first, child)], ["delayed", "waiting"])

        self.broker.move_time(60)
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual([job.result(timeout=30)[0] for job in (first, merged, child)], ["first", "first", "child"])

    def test_jobs_share_a_limit(self):
        limited = echo.using(limit=logmq.Limit("crm", rate=0.01))
        jobs = [limited.enqueue("a"), limited.enqueue("b")]
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual(sorted(job.status().state for job in jobs), ["done", "ready"])

        self.broker.work_until_done(mq, raise_errors=True)
        self.assertEqual([job.status().state for job in jobs], ["done", "done"])

    def test_a_burst_of_calls_is_debounced(self):
        jobs = []
        for _ in range(3):
            jobs.append(echo.using(debounce=3600, exclusive="all", rate_per_key=5).enqueue("a"))
            mq.work(timeout=0, raise_errors=True)
            self.broker.move_time(2400)
        self.assertEqual([job.status().state for job in jobs], ["delayed"] * 3)

        self.broker.move_time(1201)
        mq.work(timeout=0, raise_errors=True)
        self.assertEqual({(job.status().state, job.status().uuid) for job in jobs}, {("done", jobs[0].uuid)})


@skipUnless(HAS_OUTBOX, "it is about the outbox")
class CommitTests(WithBroker, TransactionTestCase):
    def test_a_committed_job_is_found_before_it_is_relayed(self):
        job = echo.using(delay=60).enqueue("a")
        self.assertEqual(mq.job(job.uuid).status().state, "delayed")
        self.assertEqual(self.broker.topics(), [])


class LeakTests(WithBroker, TransactionTestCase):
    def test_a_transaction_that_is_left_open_takes_no_other_job_with_it(self):
        leaking = leave_open.enqueue("Lost")
        add_book.enqueue("Emma")
        with self.assertLogs("logmq.jobs"):
            mq.work(timeout=0)
        self.assertIn("has left an atomic block open", leaking.status().error)
        self.assertEqual(titles(), ["Emma", "Emma, committed"])


class MistakeTests(SimpleTestCase):
    def test_a_wrong_setting_is_named(self):
        for setting, message in [
            ({"URL": "x"}, "unknown option 'URL'; the options are SERVER"),
            ({"APPLICATION": "a.b"}, "application must have"),
            ({"MIDDLEWARE": "a.B"}, "MIDDLEWARE"),
        ]:
            with self.assertRaisesRegex((TypeError, ValueError), message):
                ProjectClient(setting)
        with self.assertRaisesRegex(ImproperlyConfigured, "cannot load MIDDLEWARE"):
            ProjectClient({"MIDDLEWARE": ["library.Missing"]}).middleware  # noqa: B018
        with self.assertRaisesRegex(ImproperlyConfigured, "cannot import LIFESPAN"):
            ProjectClient({"LIFESPAN": "library.missing"})._lifespan  # noqa: B018
        with self.assertRaisesRegex(ImproperlyConfigured, "OUTBOX must be a name in DATABASES"):
            ProjectClient({"OUTBOX": "other"})._outbox.check()

    def test_a_backend_cannot_have_the_name_of_the_application(self):
        backend = {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": "logmq:///library"}}
        self.assertEqual(run_checks(), [])
        with self.settings(TASKS={"default": backend}):
            self.assertEqual([error.id for error in run_checks()], ["logmq.E002"])

    def test_wrong_flags_are_refused(self):
        with self.assertRaisesRegex(CommandError, "no handler has the group 'g'"):
            call_command("logmq_worker", group=["g"])
        with self.assertRaisesRegex(CommandError, "either --backend or --no-backend"):
            call_command("logmq_worker", backend="default", no_backend=True)
