"""The option `max_message_bytes` in the URL of the backend for `django.tasks`."""

from pathlib import Path

import pytest
from tests.integration.django.test_tasks import pytestmark, run_django_tests  # noqa: F401

SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["logmq.django", "logmq.django.outbox"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "TEST": {"NAME": "test-db"}}}
"""
CASES = """
import os
from datetime import timedelta

from django.core.management import call_command
from django.tasks import task
from django.tasks.exceptions import InvalidTaskBackend
from django.test import TransactionTestCase
from django.utils import timezone

import logmq.testing

LARGE = os.urandom(1_500_000).hex()


@task
def echo(value):
    return value


class LargeTasks(TransactionTestCase):
    def use(self, query, **options):
        self.broker = self.enterContext(logmq.testing.Broker())
        options["URL"] = f"logmq://{self.broker.address}?{query}"
        self.enterContext(self.settings(TASKS={"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": options}}))

    def run_large_tasks(self):
        results = [echo.enqueue(LARGE), echo.using(run_after=timezone.now() - timedelta(seconds=1)).enqueue(LARGE)]
        call_command("logmq_worker", timeout=2)
        for result in results:
            result.refresh()
            self.assertTrue(result.return_value == LARGE)

    def test_directly(self):
        self.use("max_message_bytes=16MiB")
        self.run_large_tasks()

    def test_through_the_outbox(self):
        self.use("max_message_bytes=16MiB", OUTBOX="default")
        self.run_large_tasks()

    def test_the_conventions_of_redis_are_refused(self):
        self.use("conventions=redis")
        with self.assertRaisesMessage(InvalidTaskBackend, "only for Celery"):
            echo.enqueue(1)
"""


@pytest.mark.slow
def test_arguments_and_results_may_be_large(tmp_path: Path) -> None:
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "cases.py").write_text(CASES)
    assert run_django_tests(tmp_path, "cases", tmp_path) == 3
