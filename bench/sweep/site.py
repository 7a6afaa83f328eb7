"""What one measurement works with: its own topic, application and orders, and a client for each interface."""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Iterable
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from typing import Any

import celery
import django
import httpx2
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.core.management import call_command

import logmq
from bench.sweep.orders import Order, OrderModel, new_orders, with_objects, write_files
from logmq.cli.main import main

PARTITION_COUNT = 4

worker_client: logmq.Client | None = None
"""The client that `logmq worker` finds in this module."""


class Site(ExitStack):
    """`name` is that of its topic, its application and its queue."""

    def __init__(self, addresses: list[str], name: str, count: int, seed: int) -> None:
        super().__init__()
        self.addresses = addresses
        self.name = name
        self.orders = new_orders(count, seed)
        self.rich_orders = [with_objects(order) for order in self.orders]
        self.models = [OrderModel(**order) for order in self.orders]
        self.jobs: list[Any] = []
        self.runs = threading.Semaphore(0)
        """Counts the tasks and handlers that have run."""
        write_files(self.orders, Path())

        self.mq = self.enter_context(logmq.Client(",".join(addresses), application=name))
        self.topic = self.mq.topic(name, dict)
        self.task = self.mq.task(name="ship", max_attempts=1)(self.new_function())

        self.run = self.enter_context(asyncio.Runner()).run
        self.amq = logmq.AsyncClient(",".join(addresses), application=name)
        self.callback(lambda: self.run(self.amq.close()))
        self.atopic = self.amq.topic(name, dict)
        self.atask = self.amq.task(name="ship", max_attempts=1)(self.new_async_function())

        self._http = self.enter_context(httpx2.Client(base_url=f"http://{addresses[0]}", verify=False, timeout=60))

    def new_function(self) -> Any:
        def ship(order: Order) -> str:
            self.runs.release()
            return order["id"]

        return ship

    def new_async_function(self) -> Any:
        async def ship(order: Order) -> str:
            self.runs.release()
            return order["id"]

        return ship

    def run_count(self) -> int:
        """How many tasks and handlers have run since the last call."""
        return sum(1 for _ in iter(lambda: self.runs.acquire(blocking=False), False))

    def in_turn(self, calls: Iterable[Awaitable[Any]]) -> list[Any]:
        """Await one call after the other."""

        async def wait() -> list[Any]:
            return [await call for call in calls]

        return self.run(wait())

    def http(self, method: str, path: str, **options: Any) -> httpx2.Response:
        """Make a request. In the path, `~` stands for the name."""
        return self._http.request(method, path.replace("~", self.name), **options).raise_for_status()

    def command(self, line: str) -> list[bytes]:
        """Run `logmq` in this process, and return the lines of its output. In `line`, `~` stands for the name."""
        global worker_client  # noqa: PLW0603
        worker_client = self.mq
        output = Path("output")  # which is this process's standard output
        start = output.stat().st_size
        try:
            main(line.replace("~", self.name).split())
        except SystemExit as ending:
            if ending.code:
                raise RuntimeError(f"logmq {line} has exited with {ending.code}") from None
        sys.stdout.flush()
        with output.open("rb") as file:
            file.seek(start)
            return file.readlines()

    @cached_property
    def celery_task(self) -> celery.Task:
        url = f"logmq://{','.join(self.addresses)}"
        app = self.enter_context(celery.Celery(self.name, broker=url, backend=url))
        app.conf.task_default_queue = self.name
        return app.task(name=self.name, shared=False)(self.new_function())

    def celery_worker(self) -> int:
        """Run a task for each order, and return their number."""
        with start_worker(self.celery_task.app, pool="solo", perform_ping_check=False, loglevel="error"):
            return sum(self.runs.acquire(timeout=30) for _ in self.orders)

    @cached_property
    def django(self) -> Any:
        """The module `logmq.django`, in a project with an outbox in SQLite."""
        if not settings.configured:
            settings.configure(
                INSTALLED_APPS=["logmq.django", "logmq.django.outbox"],
                DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "project.db"}},
                LOGMQ={"SERVER": ",".join(self.addresses), "APPLICATION": self.name, "OUTBOX": "default"},
            )
            django.setup()
            call_command("migrate", verbosity=0)
        import logmq.django  # noqa: PLC0415 - it reads the settings

        return logmq.django

    @cached_property
    def django_task(self) -> logmq.Task:
        return self.django.mq.task(name=self.name, queue=self.name)(self.new_function())
