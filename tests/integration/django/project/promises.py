"""Projects that were written for earlier releases of the worker, and real deployments. Only the public API."""

import asyncio
import decimal
import functools
import itertools
import os
import subprocess
import sys
import threading
import time
from contextlib import asynccontextmanager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx2
from asgiref.sync import async_to_sync, sync_to_async
from django.core.management import CommandError, call_command
from django.tasks import task
from django.test import SimpleTestCase

import logmq.testing

NUMBERS = itertools.count()
WAIT_S = 30
MANAGE = """
import multiprocessing, os, settings, edited
from django.core.management import execute_from_command_line

settings.TASKS["default"]["OPTIONS"]["LIFESPAN"] = os.environ.get("LIFESPAN")
import promises  # on a busy machine, importing it in the first task would use up a short time limit

if __name__ == "__main__":
    if os.environ.get("METHOD"):
        multiprocessing.set_start_method(os.environ["METHOD"])
    execute_from_command_line()
"""

client = httpx2.AsyncClient(trust_env=False, verify=False, timeout=WAIT_S)
together = threading.Barrier(4, timeout=WAIT_S)
one_at_a_time = asyncio.Semaphore()
both_have_started = asyncio.Barrier(2)
thread = threading.local()


async def meet():
    together.wait()


@task
async def meet_in_async_task():
    await meet()


@task
def meet_in_async_to_sync():
    async_to_sync(meet)()


@task
async def await_and_block():
    await asyncio.sleep(0.3)
    time.sleep(1)  # noqa: ASYNC251


@task
async def fetch(url, block_s=0):
    await client.get(url)
    time.sleep(block_s)  # noqa: ASYNC251
    return (await client.get(url)).status_code


async def status_of(url):
    return (await client.get(url)).status_code


@task
async def block_and_fetch(url):
    time.sleep(0.6)  # noqa: ASYNC251
    return await status_of(url)


@task
async def block_in_turn():
    async with one_at_a_time:
        await asyncio.sleep(0.1)
        time.sleep(0.6)  # noqa: ASYNC251


@functools.cache
def cached_semaphore():
    return asyncio.Semaphore()


@task
async def block_with_cached_semaphore():
    async with cached_semaphore():
        await asyncio.sleep(0.05)
        time.sleep(0.6)  # noqa: ASYNC251


@task
def block_under_async_to_sync():
    """After `sync_to_async`, asgiref sends this thread's coroutines straight to the same loop."""
    async_to_sync(sync_to_async(int))()
    async_to_sync(block_with_cached_semaphore.func)()


@task
async def block_briefly_and_often():
    for _ in range(30):
        time.sleep(0.02)  # noqa: ASYNC251
        await asyncio.sleep(0)


@task
async def block_or_wait(blocks):
    """Both have started before one of them blocks."""
    await both_have_started.wait()
    if blocks:
        await asyncio.sleep(0.05)
        time.sleep(8)  # noqa: ASYNC251
    else:
        await asyncio.sleep(0.2)


@task
async def block_for_ever():
    threading.Event().wait()


@task
def fetch_with_async_to_sync(url):
    return async_to_sync(client.get)(url).status_code


@task
async def is_on_the_clients_loop():
    return id(asyncio.get_running_loop()) == getattr(client, "loop_id", None)


@task
def price():
    if not hasattr(thread, "is_set_up"):
        decimal.setcontext(decimal.Context(rounding=decimal.ROUND_HALF_UP))
        thread.is_set_up = True
    return str(decimal.Decimal("2.665").quantize(decimal.Decimal("0.01")))


@task
def run_program():
    """Its program sends SIGTERM to all processes of the worker, as systemd does."""
    if "WORKER" not in os.environ:
        return "done"
    processes = {os.getpid(), int(Path("worker.pid").read_text())}
    return subprocess.run(f"kill {' '.join(map(str, processes))} $$", shell=True, check=True)


@task
def fail_during_a_stop():
    processes = {os.getpid(), int(Path("worker.pid").read_text())}
    subprocess.run(f"kill {' '.join(map(str, processes))}; sleep 0.3", shell=True, check=True)
    raise ValueError("charged, but the receipt failed")


class Unprintable(Exception):
    def __getattr__(self, name):
        raise KeyError(name)


@task
def raise_unprintable():
    raise Unprintable


@task
def nest(depth):
    value = []
    for _ in range(depth):
        value = [value]
    return value


@task
def outlast_a_reload():
    Path("edited.py").write_text("open('checked', 'w').close()")
    while not Path("checked").exists():
        Path("edited.py").touch()  # the reloader may not have taken its first look yet
        time.sleep(0.2)
    time.sleep(3)


@task
async def clean_up_at_the_time_limit():
    try:
        await asyncio.sleep(600)
    finally:
        await asyncio.sleep(0)
        print("cleaned up", flush=True)


@asynccontextmanager
async def async_lifespan():
    client.loop_id = id(asyncio.get_running_loop())
    yield
    print("torn down", flush=True)


class Answering(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


class Promises(SimpleTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.broker = cls.enterClassContext(logmq.testing.Broker())
        server = cls.enterClassContext(ThreadingHTTPServer(("127.0.0.1", 0), Answering))
        threading.Thread(target=server.serve_forever).start()
        cls.addClassCleanup(server.shutdown)
        cls.page = f"http://127.0.0.1:{server.server_port}"

    def setUp(self):
        self.url = f"logmq://{self.broker.address}/app{next(NUMBERS)}"
        self.configure()

    def configure(self, **options):
        backend = {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": self.url, **options}}
        self.enterContext(self.settings(TASKS={"default": backend}))

    @contextmanager
    def worker(self, *flags, **variables):
        Path("manage.py").write_text(MANAGE)
        Path("edited.py").write_text("")
        command = ["sh", "-c", 'echo $$ > worker.pid; exec "$@"', "sh", sys.executable, "-B", "manage.py"]
        variables = {**os.environ, "URL": self.url, **variables}
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with subprocess.Popen([*command, "logmq_worker", *flags], env=variables, **output) as worker:
            try:
                yield worker
            finally:
                worker.kill()

    def work(self, *flags, **variables):
        """Run a worker in a process of its own, and return its output."""
        with self.worker("--timeout=0", *flags, **variables) as worker:
            output, _ = worker.communicate(timeout=2 * WAIT_S)
        self.assertEqual(worker.returncode, 0, output)
        return output

    def assert_succeed(self, results, *flags, **variables):
        output = self.work(*flags, **variables)
        for result in results:
            result.refresh()
        self.assertEqual({(result.status, result.attempts) for result in results}, {("SUCCESSFUL", 1)}, output)
        return output

    def test_tasks_that_block_run_side_by_side_on_their_own_loops(self):
        for blocking in (meet_in_async_task, meet_in_async_to_sync):
            with self.subTest(blocking.name):
                self.assert_succeed([blocking.enqueue() for _ in range(8)], "--concurrency=4", "--event-loop=own")

    def test_tasks_that_block_keep_their_loop_and_their_time_and_are_logged_once(self):
        for blocking, flag in [
            (block_with_cached_semaphore, "-v1"),
            (block_under_async_to_sync, "--event-loop=shared"),
        ]:
            with self.subTest(blocking.name):
                results = [blocking.enqueue() for _ in range(8)]
                output = self.assert_succeed(results, "--concurrency=7", "--time-limit=4", flag)
                self.assertEqual(output.count(f"task {blocking.module_path} blocks the event loop"), 1)
                self.assertIn("--event-loop own", output)

    def test_many_short_blocking_calls_of_other_tasks_do_not_count(self):
        self.assert_succeed([block_briefly_and_often.enqueue() for _ in range(8)], "--concurrency=8", "--time-limit=4")

    def test_a_task_waits_for_one_that_blocks_beyond_its_limit(self):
        blocker = block_or_wait.enqueue(blocks=True)
        self.assert_succeed([block_or_wait.enqueue(blocks=False)], "--concurrency=2", "--time-limit=2")
        blocker.refresh()
        self.assertEqual([error.exception_class for error in blocker.errors], [TimeoutError])

    def test_the_time_for_which_another_task_blocks_does_not_count(self):
        self.assert_succeed([await_and_block.enqueue() for _ in range(4)], "--concurrency=4", "--time-limit=4")

    def test_a_client_at_the_top_of_a_module_works_beside_tasks_that_block(self):
        tasks = [fetch, await_and_block, fetch_with_async_to_sync, *[fetch, fetch_with_async_to_sync] * 6]
        results = [one.enqueue() if one is await_and_block else one.enqueue(self.page) for one in tasks]
        results += [fetch.enqueue(self.page, block_s=0.6) for _ in range(5)]
        self.assertIn("holds up other tasks", self.assert_succeed(results, "--concurrency=4"))

    def test_a_task_that_blocks_before_its_first_request_can_use_a_shared_client(self):
        self.assert_succeed([block_and_fetch.enqueue(self.page) for _ in range(6)], "--concurrency=3")

    def test_a_task_that_blocks_can_use_a_shared_semaphore(self):
        self.assert_succeed([block_in_turn.enqueue() for _ in range(5)], "--concurrency=3")

    def test_a_thread_keeps_the_settings_of_decimal(self):
        results = [price.enqueue(), price.enqueue()]
        self.assert_succeed(results)
        self.assertEqual([result.return_value for result in results], ["2.67", "2.67"])

    def test_a_task_runs_again_after_sigterm_to_all_processes(self):
        for flag in ("--concurrency=1", "--processes=1"):
            with self.subTest(flag):
                result = run_program.enqueue()
                self.assertIn("so it runs again", self.work(flag, WORKER="1"))
                call_command("logmq_worker", timeout=0, verbosity=0)
                result.refresh()
                self.assertEqual((result.status, result.errors), ("SUCCESSFUL", []))

    def test_a_task_that_raises_its_own_error_after_sigterm_runs_once(self):
        for flag in ("--concurrency=1", "--processes=1"):
            with self.subTest(flag):
                result = fail_during_a_stop.enqueue()
                self.work(flag)
                result.refresh()
                self.assertEqual((result.status, result.attempts), ("FAILED", 1))

    def test_an_outcome_that_cannot_be_stored_fails_only_its_own_task(self):
        for flag in ("--concurrency=1", "--processes=1"):
            with self.subTest(flag):
                results = [raise_unprintable.enqueue(), nest.enqueue(20_000), nest.enqueue(1)]
                borderline = [nest.enqueue(depth) for depth in range(400, 1000, 25)]
                self.work(flag)
                for result in [*results, *borderline]:
                    result.refresh()
                self.assertEqual([result.status for result in results], ["FAILED", "FAILED", "SUCCESSFUL"])
                self.assertIn("in raise_unprintable", results[0].errors[0].traceback)
                self.assertEqual({(result.is_finished, result.attempts) for result in borderline}, {(True, 1)})

    def test_a_reload_waits_for_a_running_task(self):
        result = outlast_a_reload.enqueue()
        with self.worker("--grace-period=0", DEBUG="1") as worker:
            for _ in range(2):
                self.assertTrue(any("Working on" in line for line in worker.stdout))
        result.refresh()
        self.assertEqual((result.status, result.attempts), ("SUCCESSFUL", 1))

    def test_an_async_task_in_a_child_is_cancelled_before_it_is_killed(self):
        result = clean_up_at_the_time_limit.enqueue()
        self.assertIn("cleaned up", self.work("--processes=1", "--time-limit=2"))
        result.refresh()
        self.assertEqual([error.exception_class for error in result.errors], [TimeoutError])

    def test_tasks_run_within_the_lifespan_and_on_its_event_loop(self):
        for flag, method in [("--concurrency=2", ""), ("--processes=1", ""), ("--processes=1", "spawn")]:
            with self.subTest(flag, method=method):
                result = is_on_the_clients_loop.enqueue()
                output = self.assert_succeed([result], flag, LIFESPAN="promises.async_lifespan", METHOD=method)
                self.assertEqual((result.return_value, output.count("torn down")), (True, 1))

    def test_a_worker_exits_although_the_loop_of_its_lifespan_is_blocked(self):
        block_for_ever.enqueue()
        self.assertIn(
            "tear-down of LIFESPAN is skipped", self.work("--time-limit=2", LIFESPAN="promises.async_lifespan")
        )

    def test_each_task_can_have_its_own_event_loop(self):
        result = is_on_the_clients_loop.enqueue()
        self.assert_succeed([result], "--event-loop=own", LIFESPAN="promises.async_lifespan")
        self.assertIs(result.return_value, False)

    def test_a_lifespan_that_cannot_be_imported_is_refused(self):
        self.configure(LIFESPAN="promises.typo")
        self.assertRaisesMessage(CommandError, "LIFESPAN", call_command, "logmq_worker", timeout=0)
