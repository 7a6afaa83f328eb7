"""The cases that depend on the database's locks, and on Django's `TestCase`."""

import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from unittest import mock, skipIf, skipUnless

from django.core.management import CommandError, call_command
from django.db import IntegrityError, connection, connections, transaction
from django.db.models.signals import post_init
from django.tasks import default_task_backend
from django.test import TestCase, TransactionTestCase
from orders import count_down, ship, shipped

import logmq.testing
from logmq.api.task_queue.outboxes import NewRow
from logmq.api.worker.databases.django import JobThreads
from logmq.django.outbox.models import OutboxJob
from logmq.django.outbox.table import OutboxRows

IS_SQLITE = connection.vendor == "sqlite"
IS_IN_MEMORY = IS_SQLITE and not connection.settings_dict["TEST"]["NAME"]


def work(*arguments):
    call_command("logmq_worker", *arguments, timeout=0, verbosity=0)
    return shipped


def relay_batch():
    return default_task_backend._outbox.relay().relay_batch()


def new_rows(count):
    return [NewRow(f"{number:032x}", "orders", bytes([0, 39, 37, 92, 255, number])) for number in range(count)]


class WithBroker:
    def setUp(self):
        self.broker = self.enterContext(logmq.testing.Broker())
        self.configure()
        shipped.clear()

    def configure(self, queues=("default",), **options):
        options = {"URL": f"logmq://{self.broker.address}", "OUTBOX": "default", **options}
        backend = {"BACKEND": "logmq.django.TaskBackend", "QUEUES": queues, "OPTIONS": options}
        self.enterContext(self.settings(TASKS={"default": backend}))

    def in_thread(self, function):
        def run():
            try:
                return function()
            finally:
                connections.close_all()

        return self.enterContext(ThreadPoolExecutor()).submit(run)

    def test_what_tasks_enqueue_is_run_too(self):
        with suppress(KeyError), transaction.atomic():
            ship.enqueue("rolled back")
            raise KeyError
        result = count_down.enqueue(3)
        self.assertEqual(work(), [3, 2, 1, 0])
        self.assertEqual(count_down.get_result(result.id).status, "SUCCESSFUL")
        self.assertFalse(OutboxJob.objects.exists())


class RolledBack(WithBroker, TestCase):
    pass


class Committed(WithBroker, TransactionTestCase):
    def test_a_job_costs_one_query_and_no_model_instance(self):
        instances = []

        def note_instance(instance, **_):
            instances.append(instance)

        post_init.connect(note_instance, OutboxJob)
        self.addCleanup(post_init.disconnect, note_instance, OutboxJob)
        with self.assertNumQueries(1):
            ship.enqueue(1)
        self.assertEqual(instances, [])

    def test_many_rows_cost_a_query_for_each_hundred_and_get_the_defaults_of_the_model(self):
        rows = new_rows(250)
        with transaction.atomic(), self.assertNumQueries(3):
            OutboxRows("@shop", "default").add(rows)

        stored = list(OutboxJob.objects.order_by("id"))
        self.assertEqual([(one.result_id, one.topic, bytes(one.message)) for one in stored], rows)
        for field in OutboxJob._meta.fields:
            if field.has_default() or field.null:
                self.assertEqual({getattr(one, field.name) for one in stored}, {field.get_default()})

    def test_outside_a_transaction_many_rows_are_inserted_all_or_none(self):
        rows = new_rows(150)
        with self.assertRaises(IntegrityError):
            OutboxRows("@shop", "default").add([*rows, rows[0]])
        self.assertFalse(OutboxJob.objects.exists())

    def test_a_queue_that_has_left_the_settings_is_drained_and_loses_its_schedules(self):
        self.configure(["default", "old"])
        ship.using(queue_name="old").enqueue(1)
        relay_batch()
        self.broker.topic("django.queue.old").schedule("PERIODIC:orders.ship", b"{}", every=3600)

        self.configure()
        self.assertEqual(work(), [])
        self.assertEqual(self.broker.topic("django.queue.old").schedules(), [])
        self.assertEqual(work("--queue=old"), [1])
        with self.assertRaisesMessage(CommandError, "unknown queue 'typo'"):
            work("--queue=typo")

    def test_a_worker_that_ends_leaves_the_connections_of_another_alone(self):
        def other_worker():
            with closing(JobThreads()) as threads:
                with threads.job():
                    OutboxJob.objects.count()
                self.in_thread(work).result()
                return connection.connection

        with mock.patch.dict(connections.settings["default"], CONN_MAX_AGE=None):
            self.assertIsNotNone(self.in_thread(other_worker).result())

    @skipIf(IS_SQLITE, "it has one writer at a time")
    def test_an_open_transaction_neither_runs_nor_holds_up_others(self):
        with transaction.atomic():
            ship.enqueue("open")
            self.in_thread(lambda: [ship.enqueue(order) for order in range(50)]).result()
            ship.enqueue("open")
            self.assertEqual(self.in_thread(work).result(), list(range(50)))
            self.assertEqual(OutboxJob.objects.filter(try_count__gt=0).count(), 0)
        self.assertEqual(work()[50:], ["open", "open"])

    @skipIf(IS_IN_MEMORY, "its connection is never closed")
    def test_a_relay_follows_conn_max_age(self):
        def is_replaced():
            relay = default_task_backend._outbox.relay()
            with mock.patch("logmq.django.outbox.connection.monotonic", return_value=0) as clock:
                relay.relay_batch()
                first = connection.connection
                clock.return_value = 100
                relay.relay_batch()
            return connection.connection is not first

        for age_s, expected in [(60, True), (600, False), (None, False), (0, False)]:
            with self.subTest(age_s), mock.patch.dict(connections.settings["default"], CONN_MAX_AGE=age_s):
                self.assertEqual(self.in_thread(is_replaced).result(), expected)

    @skipIf(IS_SQLITE, "it has no server")
    def test_a_connection_that_the_server_has_closed_is_replaced_without_an_error(self):
        ship.enqueue(1)
        if connection.vendor == "postgresql":
            kill = f"SELECT pg_terminate_backend({connection.connection.info.backend_pid}, 60000)"
        else:
            kill = f"KILL {connection.connection.thread_id()}"
        self.in_thread(lambda: connection.cursor().execute(kill)).result()
        self.assertTrue(relay_batch())
        self.assertEqual(work(), [1])

    def test_an_overtaken_relay_stores_nothing_and_spares_a_row_with_a_reused_id(self):
        def take_over_and_send(*arguments):
            OutboxJob.objects.update(claimed_until_ms=0)
            self.assertTrue(relay_batch())
            ship.enqueue(2)
            OutboxJob.objects.update(id=row_id)
            return send(*arguments)

        row_id = OutboxJob.objects.get(result_id=ship.enqueue(1).id).id
        slow = default_task_backend._outbox.relay()
        send, slow._send = slow._send, take_over_and_send
        slow.relay_batch()
        self.assertEqual(work(), [1, 2])
        self.assertEqual(len(list(self.broker.topic("django.queue.default").read())), 2)

    @skipIf(IS_SQLITE, "its locks end with their process")
    def test_a_frozen_relay_holds_no_locks(self):
        for statement in ("UPDATE", "DELETE"):
            with self.subTest(statement):
                self.check_frozen_after(statement)

    def check_frozen_after(self, statement):
        frozen, thawed = threading.Event(), threading.Event()

        def freeze(execute, sql, *arguments):
            result = execute(sql, *arguments)
            if sql.startswith(statement):
                frozen.set()
                thawed.wait(20)
            return result

        def relay():
            with connection.execute_wrapper(freeze):
                relay_batch()

        ship.enqueue(statement)
        relayed = self.in_thread(relay)
        frozen.wait(60)
        with transaction.atomic():
            list(OutboxJob.objects.select_for_update(nowait=True))
        thawed.set()
        relayed.result()

    @skipUnless(IS_SQLITE and not IS_IN_MEMORY, "only a file has these locks")
    def test_a_request_can_write_after_it_has_read(self):
        is_writing = threading.Event()

        def note(execute, sql, *arguments):
            if sql.startswith(("BEGIN", "UPDATE")):
                is_writing.set()
            return execute(sql, *arguments)

        def relay():
            with connection.execute_wrapper(note):
                return relay_batch()

        ship.enqueue(1)
        with transaction.atomic():
            OutboxJob.objects.count()
            relayed = self.in_thread(relay)
            is_writing.wait(60)
            time.sleep(0.1)  # in which an ordinary write would reserve the database
            ship.enqueue(2)
        self.assertTrue(relayed.result())
        self.assertEqual(work(), [1, 2])

    @skipUnless(IS_SQLITE and not IS_IN_MEMORY, "only a file has these locks")
    def test_a_request_outlasts_the_moment_in_which_a_relay_tries_to_begin(self):
        def give_way(execute, *arguments):
            try:
                return execute(*arguments)
            finally:
                relay.rollback()

        relay = self.enterContext(closing(sqlite3.connect("test.db")))
        with transaction.atomic():
            OutboxJob.objects.count()
            relay.execute("BEGIN IMMEDIATE")
            with connection.execute_wrapper(give_way):
                ship.enqueue(1)
        self.assertEqual(work(), [1])
