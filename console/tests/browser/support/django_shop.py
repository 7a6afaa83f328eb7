"""For browser tests: Django's tasks with a worker, on the broker at the given address. Ends with its input.

The first charge of each customer fails, and each reminder is due in a week.
"""

# ruff: noqa: D103

import logging
import os
import sys
import threading
from datetime import timedelta

import django
from django.conf import settings
from django.core.management import call_command
from django.tasks import task
from django.utils import timezone

logging.disable()
settings.configure(
    INSTALLED_APPS=["logmq.django"],
    TASKS={"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": f"logmq://{sys.argv[1]}"}}},
)
django.setup()
declined = set()


@task
def charge(customer: str) -> None:
    if customer not in declined:
        declined.add(customer)
        raise ValueError("declined")


@task
def remind(customer: str) -> None:
    pass


def exit_with_input() -> None:
    sys.stdin.read()
    os._exit(0)


def main() -> None:
    threading.Thread(target=exit_with_input, daemon=True).start()
    for name in "acme", "globex":
        charge.enqueue(customer=name)
        remind.using(run_after=timezone.now() + timedelta(days=7)).enqueue(customer=name)
    call_command("logmq_worker")
