"""Worker processes with what real applications have: connections, buffers, locks and programs. Only the public API."""

import re
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from tests.integration.broker import environment, run
from tests.integration.python.programs import script
from tests.integration.python.queues import counts, filled
from tests.support.waiting import until

from logmq.testing import Broker

pytestmark = pytest.mark.slow
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="it needs /proc")

ROOT = Path(__file__).parents[4]
WAIT_S = 30
METHODS = [None, "spawn"]
"""The start methods that a program sets. By default it sets none, and its children are forked."""
PRELUDE = """
import asyncio, atexit, logging, multiprocessing, os, signal, subprocess, sys, threading, time, logmq
from contextlib import contextmanager, suppress
from pathlib import Path
sys.path.append({root!r})
from tests.support.waiting import until

def say(*words):
    os.write(1, " ".join(map(str, words)).encode() + b"\\n")

def work(handler, client=logmq.Client, **options):
    multiprocessing.set_start_method({method!r}, force=True)
    return client({address!r}).topic({name!r}).work(handler, {name!r}, **dict(processes=1, timeout=0) | options)
"""


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def app(broker: Broker, name: str, tmp_path: Path) -> Callable[..., list[str]]:
    """Makes the command for a program with this text, and `main` as its main part."""

    def make(text: str, main: str, method: str | None = None) -> list[str]:
        prelude = PRELUDE.format(root=str(ROOT), method=method, address=broker.address, name=name)
        return script(tmp_path, f"{prelude}{textwrap.dedent(text)}\nif __name__ == '__main__':\n    {main}")

    return make


def lines_of(command: list[str], code: int = 0) -> list[str]:
    """The output of a program. This also waits for all processes that it leaves behind, since they share its pipe."""
    found_code, output = run(command, cwd=Path(command[-1]).parent)
    assert found_code == code, output
    return output.splitlines()


# -- what a child inherits ---------------------------------------------------------------------------------------------


def test_a_thread_that_a_fork_handler_starts_does_not_get_the_workers_signals(
    broker: Broker, name: str, app: Any
) -> None:
    filled(broker, name, b"a")
    text = """
    def restart_exporter():
        threading.Thread(target=threading.Event().wait, daemon=True).start()
        if os.getppid() == worker_id:
            os.kill(os.getpid(), signal.SIGIO)  # as each request to the process that starts the children does

    worker_id = os.getpid()
    os.register_at_fork(after_in_child=restart_exporter)
    """
    assert lines_of(app(text, "work(lambda job: say(job.value))")) == ["b'a'"]


def test_no_child_inherits_what_the_parent_has_opened_since_the_call(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b", b"c")
    text = """
        pool = ["before"]
        fork = multiprocessing.get_context("fork")
        has_started, has_opened = fork.Event(), fork.Event()
        def other_worker():
            has_started.wait()
            pool.append("after")
            has_opened.set()
        def handle(job):
            has_started.set()
            has_opened.wait()
            say(*pool)
        threading.Thread(target=other_worker).start()
    """
    assert lines_of(app(text, "work(handle, max_jobs_per_process=1)")) == ["before"] * 3


@pytest.mark.parametrize("client", ["Client", "AsyncClient"])
def test_no_child_inherits_what_the_relay_of_an_outbox_opens(broker: Broker, name: str, app: Any, client: str) -> None:
    text = f"""
        from types import SimpleNamespace
        connections = []
        @contextmanager
        def running(**options):
            connections.append("relay")
            yield
        log = logmq.{client}({broker.address!r})
        log._tasks.relays = lambda _: [SimpleNamespace(running=running, flush=lambda: asyncio.sleep(0))]
        @log.task(name="{name}", queue="{name}")
        def show():
            say(connections)
        options = dict(processes=1, max_jobs_per_process=1, timeout=0)
        def main_Client():
            show.enqueue(), show.enqueue(), log.work(**options)
        async def run():
            await show.enqueue(), await show.enqueue(), await log.work(**options)
        def main_AsyncClient():
            asyncio.run(run())
    """
    main = f"main_{client}(); say(connections)"
    assert lines_of(app(text, main)) == ["[]", "[]", "['relay']"]


@linux_only
@pytest.mark.parametrize("buffering", [0, 4])
def test_each_child_has_its_own_position_in_a_file_that_is_open_for_reading(
    broker: Broker, name: str, app: Any, buffering: int
) -> None:
    """The file is deleted, and both the parent and each child read on from where the program was at the call."""
    filled(broker, name, b"a", b"b", b"c")
    text = f"""
        Path("table").write_text("0123456789")
        table = open("table", "rb", buffering={buffering})
        os.remove("table")
        table.read(2)
        has_parent_read = multiprocessing.get_context("fork").Event()
        is_working = multiprocessing.get_context("fork").Event()
        def read_in_parent():
            is_working.wait()
            say(table.read())
            has_parent_read.set()
        def handle(job):
            is_working.set()
            has_parent_read.wait()
            say(table.read(), os.get_inheritable(table.fileno()))
        threading.Thread(target=read_in_parent).start()
    """
    assert lines_of(app(text, "work(handle, max_jobs_per_process=1)")) == ["b'23456789'"] + ["b'23456789' False"] * 3


@linux_only
@pytest.mark.parametrize("mode", ["r", "a"])
def test_a_lock_on_an_inherited_file_excludes_other_processes(broker: Broker, name: str, app: Any, mode: str) -> None:
    filled(broker, name, b"a")
    text = f"""
        import fcntl
        Path("lock").touch()
        lock = open("lock", {mode!r})
        def handle(job):
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                say("excluded")
    """
    assert lines_of(app(text, "fcntl.flock(lock, fcntl.LOCK_EX); work(handle)")) == ["excluded"]


def test_the_parent_and_its_children_do_not_overwrite_each_others_lines(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"1", b"2")
    text = """
        files = [open(mode, mode, buffering=0) for mode in ("wb", "ab")]
        def write(line):
            for file in files:
                file.write(line)
        def main():
            write(b"0")
            work(lambda job: write(job.value), max_jobs_per_process=1)
            write(b"3")
            say(*[Path(file.name).read_text() for file in files])
    """
    assert lines_of(app(text, "main()")) == ["0123 0123"]


def test_children_draw_different_numbers_from_the_global_generators(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b", b"c")
    text = """
        import random
        from numpy.random import bytes as numpy_bytes
        def handle(job):
            say(random.randbytes(16).hex(), numpy_bytes(16).hex())
    """
    numbers = " ".join(lines_of(app(text, "work(handle, max_jobs_per_process=1)"))).split()
    assert len(set(numbers)) == 6


def test_a_lifespan_can_seed_the_global_generators(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b")
    text = """
        import random, numpy.random
        @contextmanager
        def seeded():
            random.seed(1)
            numpy.random.seed(1)
            yield
        def handle(job):
            say(random.random(), numpy.random.random())
        def main():
            work(handle, max_jobs_per_process=1, lifespan=seeded)
            say(random.Random(1).random(), numpy.random.RandomState(1).random())
    """
    first, second, expected = lines_of(app(text, "main()"))
    assert first == second == expected


def test_a_forked_child_can_use_multiprocessing(broker: Broker, name: str, app: Any) -> None:
    """The queue's thread, which the parent has started, is started again, and is waited for at the exit."""
    filled(broker, name, b"a")
    text = """
        results = multiprocessing.get_context("fork").Queue()
        results.put("parent")
        def handle(job):
            with multiprocessing.Pool(1) as pool:
                results.put((pool.apply(abs, [-1]), multiprocessing.parent_process().is_alive()))
    """
    assert lines_of(app(text, "work(handle); say(results.get(), results.get(timeout=30))")) == ["parent (1, True)"]


@linux_only
def test_only_a_childs_own_memory_counts_and_recycling_is_logged(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"small", b"small", b"leak", b"small")
    text = """
        model = b"x" * 100_000_000
        leaked = []
        def handle(job):
            leaked.append(b"x" * 70_000_000 if job.value == b"leak" else model.count(b"y"))
            say(len(leaked))
    """
    *first, warning, last = lines_of(app(text, "work(handle, max_memory_per_process=60_000_000)"))
    assert [*first, last] == ["1", "2", "3", "1"]
    assert re.fullmatch(r"replacing worker process \d+: it uses \d+ bytes .* max_memory_per_process=60000000", warning)


# -- buffers -----------------------------------------------------------------------------------------------------------

BUFFERS = {
    "QueueListener": """
        import logging.handlers, queue
        records = queue.Queue()
        logging.root.addHandler(logging.handlers.QueueHandler(records))
        listener = logging.handlers.QueueListener(records, logging.StreamHandler())
        listener.start()
        atexit.register(listener.stop)
        def write(line):
            logging.warning(line, extra=dict(lock=threading.Lock()))
    """,
    "MemoryHandler": """
        import logging.handlers
        logging.root.addHandler(logging.handlers.MemoryHandler(1000, 100, logging.StreamHandler()))
        write = logging.warning
    """,
    "atexit": """
        unsent = []
        def write(line):
            if not unsent:
                atexit.register(lambda: [say(line) for line in unsent])
            unsent.append(line)
    """,
}


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("kind", BUFFERS)
def test_what_a_child_has_buffered_arrives_once(broker: Broker, name: str, app: Any, kind: str, method: str) -> None:
    filled(broker, name, b"1", b"2", b"3", b"fail", b"hang", max_attempts=1)
    text = f"""{BUFFERS[kind]}
        def handle(job):
            write("line " + job.value.decode())
            time.sleep(600 * (job.value == b"hang"))
            assert job.value != b"fail"
    """
    before = "" if kind == "atexit" else "write('line 0'); "
    lines = lines_of(app(text, f"{before}work(handle, max_jobs_per_process=2, time_limit=1)", method))
    expected = ["0"] * bool(before) + ["1", "2", "3", "fail", "hang"]
    assert sorted(line.removeprefix("line ") for line in lines if line.startswith("line ")) == expected
    assert lines.count("AssertionError") == 1


EXPORTERS = """
    import sentry_sdk
    from opentelemetry import _logs, metrics, trace
    from opentelemetry.sdk._logs import LoggerProvider, export as log_export
    from opentelemetry.sdk.metrics import MeterProvider, export as metric_export
    from opentelemetry.sdk.trace import TracerProvider, export as span_export

    class Printer(sentry_sdk.Transport):
        unsent = 0
        def capture_envelope(self, _):
            self.unsent += 1
        def flush(self, *_, **__):
            for _ in range(self.unsent):
                say("event")
            self.unsent = 0
    sentry_sdk.init("http://key@127.0.0.1/1", transport=Printer, default_integrations=False)

    NEVER = dict(schedule_delay_millis=600_000)
    trace.set_tracer_provider(TracerProvider())
    spans = span_export.ConsoleSpanExporter(formatter=lambda _: "span\\n")
    trace.get_tracer_provider().add_span_processor(span_export.BatchSpanProcessor(spans, **NEVER))
    _logs.set_logger_provider(LoggerProvider())
    logs = log_export.ConsoleLogRecordExporter(formatter=lambda _: "log\\n")
    _logs.get_logger_provider().add_log_record_processor(log_export.BatchLogRecordProcessor(logs, **NEVER))
    points = metric_export.ConsoleMetricExporter(formatter=lambda _: "metric\\n")
    metrics.set_meter_provider(MeterProvider([metric_export.PeriodicExportingMetricReader(points)]))

    def handle(job):
        sentry_sdk.capture_message("hello")
        trace.get_tracer("app").start_span("step").end()
        _logs.get_logger("app").emit(body="hello")
        metrics.get_meter("app").create_counter("jobs").add(1)
        atexit.register(print, "output")
"""


@pytest.mark.parametrize("method", METHODS)
def test_telemetry_arrives_from_recycled_children(broker: Broker, name: str, app: Any, method: str) -> None:
    filled(broker, name, b"a", b"b")
    lines = lines_of(app(EXPORTERS, "work(handle, max_jobs_per_process=1)", method))
    assert [lines.count(kind) for kind in ("event", "span", "log", "output")] == [2] * 4
    assert lines.count("metric") >= 2  # each flush exports the total


@pytest.mark.parametrize("method", METHODS)
def test_open_files_and_buffered_messages_are_flushed(broker: Broker, name: str, app: Any, method: str) -> None:
    filled(broker, name, b"1", b"2")
    text = f"""
        early = open("early", "a")
        log = logmq.Client({broker.address!r})
        kept = []
        def handle(job):
            early.write(job.value.decode())
            kept.extend([open("late", "ab"), log.topic("{name}.out").buffered()])
            kept[0].write(job.value)
            kept[1].send(job.value)
    """
    command = app(text, "early.write('0'); work(handle, max_jobs_per_process=1)", method)
    lines_of(command)
    directory = Path(command[-1]).parent
    assert (directory / "early").read_text() == ("012" if method is None else "120")
    assert (directory / "late").read_text() == "12"
    assert [record.value for record in broker.topic(f"{name}.out").read()] == [b"1", b"2"]


def test_a_forked_child_completes_its_compressed_files(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"1", b"2")
    text = """
        import atexit, bz2, gzip, lzma, zipfile
        inherited = gzip.open(f"inherited-{os.getpid()}", "wb")
        atexit.register(inherited.close)
        kept = []
        def handle(job):
            for module in (bz2, gzip, lzma):
                kept.append(module.open(module.__name__, "at"))
                kept[-1].write(job.value.decode())
            kept.append(zipfile.ZipFile("zip", "a"))
            kept[-1].writestr(job.value.decode(), "")
        def main():
            inherited.write(b"0")
            work(handle, max_jobs_per_process=1)
            inherited.close()
            say(*[module.decompress(Path(module.__name__).read_bytes()) for module in (bz2, gzip, lzma)])
            say(*zipfile.ZipFile("zip").namelist(), gzip.decompress(Path(inherited.name).read_bytes()))
    """
    assert lines_of(app(text, "main()")) == ["b'12' b'12' b'12'", "1 2 b'0'"]


def test_a_child_whose_log_handler_hangs_after_a_failure_is_replaced(broker: Broker, name: str, app: Any) -> None:
    """A handler does that if it waits for a thread that the fork has left behind."""
    _, queue = filled(broker, name, b"fail", b"next", max_attempts=1)
    text = """
        class Hanging(logging.StreamHandler):
            def emit(self, record):
                say(record.getMessage())
            def flush(self):
                time.sleep(600 * has_failed)
        has_failed = False
        logging.root.addHandler(Hanging())
        def handle(job):
            global has_failed
            has_failed = job.value == b"fail"
            assert not has_failed
    """
    warning = lines_of(app(text, "work(handle)"))[-1]
    assert re.fullmatch(r"worker process \d+ was killed, since it had not flushed its logs .* after 10 s", warning)
    assert counts(queue) == (0, 0, 0, 1)


def test_no_child_repeats_what_a_thread_of_the_parent_writes_at_the_fork(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b")
    text = """
        busy = open("busy", "w")
        worker = os.getpid()
        os.register_at_fork(before=lambda: os.getpid() == worker and busy.write("x"))
    """
    main = "work(repr, max_jobs_per_process=1); busy.close(); say(Path('busy').read_text())"
    assert lines_of(app(text, main)) == ["x"]


@pytest.mark.parametrize("method", METHODS)
def test_the_exit_handlers_of_a_lazy_import_run(broker: Broker, name: str, app: Any, method: str) -> None:
    filled(broker, name, b"a")
    text = """
        def handle(job):
            Path("lazy.py").write_text(
                "import atexit, weakref\\natexit.register(print, 'handler')\\nweakref.finalize(int, print, 'finalizer')"
            )
            import lazy
    """
    assert sorted(lines_of(app(text, "work(handle)", method))) == ["finalizer", "handler"]


def test_a_forked_child_does_not_run_inherited_exit_handlers(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b")
    text = """
        atexit.register(lambda: multiprocessing.current_process().name == "logmq-worker" and say("clean-up"))
        def handle(job):
            atexit.register(say, "own")
    """
    assert lines_of(app(text, "work(handle, max_jobs_per_process=1)")) == ["own"] * 2


def test_a_childs_exit_handlers_delete_only_its_own_files(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b")
    text = """
        import tempfile
        directory = tempfile.TemporaryDirectory(dir=".")
        Path("pid").touch()
        atexit.register(os.remove, "pid")
        def handle(job):
            say(Path(directory.name).exists(), Path("pid").exists(), Path("own").exists())
            Path("own").touch()
            atexit.register(os.remove, "own")
    """
    assert lines_of(app(text, "work(handle, max_jobs_per_process=1)")) == ["True True False"] * 2


def test_a_childs_exit_handlers_do_not_end_the_parents_session(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a")
    text = """
        import socket
        server = socket.create_server(("127.0.0.1", 0))
        session = socket.create_connection(server.getsockname())
        @atexit.register
        def log_out():
            with suppress(OSError):
                session.sendall(b"quit")
    """
    assert lines_of(app(text, "work(repr); session.sendall(b'mine'); say(server.accept()[0].recv(4))")) == ["b'mine'"]


@pytest.mark.parametrize(("last", "expected"), [(b"hang", ["UNSET"] * 2 + ["ERROR"]), (b"stubborn", ["UNSET"] * 2)])
def test_spans_arrive_at_the_time_limit(broker: Broker, name: str, app: Any, last: bytes, expected: Any) -> None:
    filled(broker, name, b"a", b"b", last, max_attempts=1)
    text = """
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
        import logmq.opentelemetry
        logging.disable()
        provider = TracerProvider(shutdown_on_exit=False)
        exporter = ConsoleSpanExporter(formatter=lambda span: span.status.status_code.name + "\\n")
        provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
        logmq.opentelemetry.LogMQInstrumentor().instrument(tracer_provider=provider)
        def handle(job):
            while job.value == b"stubborn":
                with suppress(BaseException):
                    time.sleep(600)
            time.sleep(600 * (job.value == b"hang"))
    """
    assert lines_of(app(text, "work(handle, time_limit=1)"))[: len(expected)] == expected


# -- interruptions -----------------------------------------------------------------------------------------------------

LOCKING_JOBS = """
    logging.disable()
    lock = multiprocessing.get_context("fork").Lock()
    def handle(job):
        with lock:
            with suppress(Exception):
                time.sleep(600 * (job.attempt == 1))
            say("attempt", job.attempt)
    async def awaiting(job):
        with lock:
            await asyncio.sleep(600 * (job.attempt == 1))
            say("attempt", job.attempt)
    async def blocking(job):
        handle(job)
"""


@pytest.mark.parametrize("handler", ["handle", "awaiting", "blocking"])
def test_a_job_releases_its_lock_at_the_time_limit(broker: Broker, name: str, app: Any, handler: str) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=2, backoff=0)
    main = "work(handle, time_limit=1)"
    if handler != "handle":
        main = f"asyncio.run(work({handler}, logmq.AsyncClient, time_limit=1))"
    assert lines_of(app(LOCKING_JOBS, main)) == ["attempt 2"]
    assert counts(queue) == (0, 0, 0, 0)


@pytest.mark.parametrize("reaction", ["return", "pass"])
def test_a_job_that_ignores_the_exception_still_fails(broker: Broker, name: str, app: Any, reaction: str) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = f"""
        def stubborn(job):
            while True:
                try:
                    time.sleep(600)
                except BaseException:
                    {reaction}
    """
    lines_of(app(text, "work(stubborn, time_limit=0.5)"))
    (dead,) = queue.list_jobs("failed")
    assert dead.error.startswith("TimeoutError: the job exceeded the time limit of 0.5 s\n")
    assert "in stubborn" in dead.error


def test_a_released_job_cleans_up_and_its_child_tears_down(broker: Broker, name: str, app: Any) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = """
        logging.disable()
        stop = multiprocessing.get_context("fork").Event()
        @contextmanager
        def lifespan():
            yield
            say("down")
        def handle(job):
            try:
                stop.set()
                time.sleep(600)
            finally:
                say("finally")
    """
    assert lines_of(app(text, "work(handle, stop=stop, grace_period=0.1, lifespan=lifespan)")) == ["finally", "down"]
    assert counts(queue) == (1, 0, 0, 0)


@pytest.mark.parametrize("processes", [None, 1])
def test_sigterm_to_all_processes_makes_no_dead_letter(broker: Broker, name: str, app: Any, processes: Any) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = """
        worker = os.getpid()
        def handle(job):
            subprocess.run(f"kill {worker} {os.getpid() if os.getpid() != worker else ''} $$", shell=True, check=True)
    """
    lines = lines_of(app(text, f"work(handle, processes={processes})"))
    assert any("the attempt does not count" in line for line in lines)
    assert counts(queue) == (1, 0, 0, 0)


FAILURES_DURING_A_STOP = {
    "own error": ("raise ValueError('charged, but the receipt failed')", False),
    "exit code": ("subprocess.run('exit 3', shell=True, check=True)", False),
    "group with an own error": ("raise ExceptionGroup('', [ended_program(), ValueError()])", False),
    "cause": ("raise ValueError from ended_program()", True),
    "group": ("raise ExceptionGroup('', [ended_program()])", True),
    "process pool": ("ProcessPoolExecutor(1).submit(signal.raise_signal, signal.SIGTERM).result()", True),
}


@pytest.mark.parametrize("processes", [None, 1])
@pytest.mark.parametrize("kind", FAILURES_DURING_A_STOP)
def test_a_last_attempt_runs_again_only_if_the_stop_has_caused_its_failure(
    broker: Broker, name: str, app: Any, kind: str, processes: Any
) -> None:
    failure, runs_again = FAILURES_DURING_A_STOP[kind]
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = f"""
        from concurrent.futures import ProcessPoolExecutor
        worker = os.getpid()
        def ended_program():
            return subprocess.CalledProcessError(-signal.SIGTERM, "convert")
        def handle(job):
            for process in {{worker, os.getpid()}}:
                os.kill(process, signal.SIGTERM)
            until(lambda: job.is_stopping)
            {failure}
    """
    lines_of(app(text, f"work(handle, processes={processes})"))
    assert counts(queue) == ((1, 0, 0, 0) if runs_again else (0, 0, 0, 1))


@pytest.mark.parametrize(("end", "expected"), [("SIGTERM", (1, 0, 0, 0)), ("SIGKILL", (0, 0, 0, 1))])
def test_a_child_that_dies_during_a_stop_is_excused_only_by_that_signal(
    broker: Broker, name: str, app: Any, end: str, expected: Any
) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = f"""
        worker = os.getpid()
        def handle(job):
            os.kill(worker, signal.SIGTERM)
            until(lambda: job.is_stopping)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.raise_signal(signal.{end})
    """
    lines_of(app(text, "work(handle)"))
    assert counts(queue) == expected


def test_a_job_ends_although_sigterm_reaches_its_childs_parent(broker: Broker, name: str, app: Any) -> None:
    """That is the template, to which systemd sends the signal too."""
    _, queue = filled(broker, name, b"a")
    text = """
        def handle(job):
            os.kill(int(os.environ["WORKER"]), signal.SIGTERM)
            os.kill(os.getppid(), signal.SIGTERM)
            time.sleep(1.5)
    """
    lines_of(app(text, "os.environ['WORKER'] = str(os.getpid()); work(handle, timeout=None)"))
    assert counts(queue) == (0, 0, 0, 0)


@linux_only
@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("number", ["SIGTERM", "SIGINT"])
def test_a_job_stops_its_worker_with_a_signal_to_its_parent(
    broker: Broker, name: str, app: Any, number: str, method: str
) -> None:
    _, queue = filled(broker, name, b"a", b"b")
    text = f"""
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell may have started this in the background
        def handle(job):
            os.kill(os.getppid(), signal.{number})
            until(lambda: job.is_stopping)
    """
    lines_of(app(text, "work(handle, timeout=None)", method))
    assert counts(queue) == (1, 0, 0, 0)


@linux_only
@pytest.mark.parametrize("number", ["SIGTERM", "SIGUSR1"])
def test_the_programs_handler_gets_only_a_jobs_signals_from_the_template(
    broker: Broker, name: str, app: Any, number: str
) -> None:
    """Any other sender has reached the worker too."""
    filled(broker, name, b"a")
    text = f"""
        stop = multiprocessing.get_context("fork").Event()
        def on_signal(number, _):
            say(signal.Signals(number).name, multiprocessing.current_process().name)
            threading.Thread(target=stop.set).start()
        for number in (signal.SIGHUP, signal.{number}):
            signal.signal(number, on_signal)
        def handle(job):
            subprocess.run(f"kill -HUP {{os.getppid()}}", shell=True, start_new_session=True)
            os.kill(os.getppid(), signal.{number})
    """
    assert lines_of(app(text, "work(handle, timeout=None, stop=stop)")) == [f"{number} MainProcess"]


def test_a_forked_child_knows_its_worker_and_blocks_no_signals(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a", b"b")
    text = """
        worker = os.getpid()
        def handle(job):
            blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [])
            say(multiprocessing.parent_process().pid == worker, len(blocked), multiprocessing.Process().name)
    """
    assert lines_of(app(text, "work(handle, max_jobs_per_process=1)")) == ["True 0 Process-1:1", "True 0 Process-2:1"]


@pytest.mark.parametrize("how", ["ctypes.string_at(0)", "sum(range(10**12))"], ids=["crash", "kill"])
def test_sentry_gets_the_frames_of_a_dead_child(broker: Broker, name: str, app: Any, how: str) -> None:
    """This also fails if `faulthandler` changes its format."""
    filled(broker, name, b"a", max_attempts=1)
    text = f"""
        import ctypes, sentry_sdk
        class Printer(sentry_sdk.Transport):
            def capture_envelope(self, envelope):
                frames = envelope.get_event()["exception"]["values"][-1]["stacktrace"]["frames"]
                say(*[frame["function"] for frame in frames[:2]])
        sentry_sdk.init("http://key@127.0.0.1/1", transport=Printer, default_integrations=False)
        logging.disable()
        def die():
            {how}
        def handle(job):
            die()
    """
    assert lines_of(app(text, "work(handle, time_limit=1)")) == ["handle die"]


# -- starting ----------------------------------------------------------------------------------------------------------

FAILING_STARTS = {
    None: "@contextmanager\ndef lifespan():\n    fail()\n    yield",
    "spawn": "lifespan = None\nif __name__ != '__main__':\n    fail()",
}


@pytest.mark.parametrize("method", FAILING_STARTS)
def test_a_child_that_fails_to_start_is_tried_again(broker: Broker, name: str, app: Any, method: str) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    text = """
        def fail():
            if not Path("failed").exists():
                Path("failed").touch()
                raise ConnectionError("the database is away")
    """
    lines = lines_of(app(textwrap.dedent(text) + FAILING_STARTS[method], "work(repr, lifespan=lifespan)", method))
    assert "ConnectionError: the database is away" in lines
    assert sum("trying again" in line for line in lines) == 1
    assert counts(queue) == (0, 0, 0, 0)


def fast_stopwatch(factor: int) -> str:
    """Code that makes the time of a child's start pass so many times faster."""
    return f"""
    from logmq.api.worker.slots.process import starting
    starting.Start.elapsed_s = property(lambda start: {factor} * (time.monotonic() - start.began_s))
"""


def test_a_child_that_hangs_while_it_starts_is_reported_and_replaced(broker: Broker, name: str, app: Any) -> None:
    _, queue = filled(broker, name, b"a", b"b")
    text = f"""{fast_stopwatch(40)}
    @contextmanager
    def connect():
        with open("starts", "a") as starts:
            starts.write("x")
        time.sleep(600 * (Path("starts").read_text() == "xx"))
        yield
    """
    output = "\n".join(lines_of(app(text, "work(repr, lifespan=connect, max_jobs_per_process=1)")))
    assert re.search(r"(?s)is still starting after .* was killed, since it was not ready after .* in connect", output)
    assert counts(queue) == (0, 0, 0, 0)


def test_a_worker_that_waits_for_a_fork_reports_that_and_gives_up(broker: Broker, name: str, app: Any) -> None:
    _, queue = filled(broker, name, b"a")
    text = f"""{fast_stopwatch(900)}
    starting._FIRST_ROUNDS_MAX = 1
    def hang():
        until(Path("ended").exists)
        os._exit(0)
    atexit.register(Path("ended").touch)
    """
    lines = lines_of(app(text, "os.register_at_fork(after_in_child=hang); work(repr)"), code=1)
    assert lines[0].startswith("a worker process is still starting after")
    assert "RuntimeError: cannot start a worker process: it was not ready after 1800 s" in lines
    assert counts(queue) == (1, 0, 0, 0)


def test_every_child_that_has_set_up_also_tears_down(broker: Broker, name: str, app: Any) -> None:
    """Most of them are still starting when the worker ends."""
    filled(broker, name)
    text = """
        @contextmanager
        def lifespan():
            say("up")
            yield
            say("down")
    """
    assert sorted(lines_of(app(text, "work(repr, processes=8, lifespan=lifespan)"))) == ["down"] * 8 + ["up"] * 8


def test_a_worker_that_cannot_start_any_child_raises_the_reason(broker: Broker, name: str, app: Any) -> None:
    _, queue = filled(broker, name, b"a", max_attempts=1)
    lines = lines_of(app("", "work(repr, processes=3, lifespan=lambda: {}['DATABASE_URL'])"), code=1)
    assert re.fullmatch(
        r"RuntimeError: worker process \d+ raised KeyError\('DATABASE_URL'\) while it started", lines[-1]
    )
    assert counts(queue) == (1, 0, 0, 0)


def test_a_worker_whose_template_is_killed_raises(broker: Broker, name: str, app: Any) -> None:
    _, queue = filled(broker, name, b"a")
    main = "work(lambda _: os.kill(os.getppid(), signal.SIGKILL), timeout=None)"
    assert "has been killed; restart the worker" in lines_of(app("", main), code=1)[-1]
    assert counts(queue) == (0, 0, 0, 0)


# -- the programs of a job ---------------------------------------------------------------------------------------------

PROGRAMS = """
    logging.disable()
    def handle(job):
        subprocess.Popen(["sleep", "600"], env={})
        if sys.platform == "linux":
            subprocess.Popen(["sleep", "600"], start_new_session=True)
            subprocess.run("sleep 600 &", shell=True, start_new_session=True)
        say("started")
        if job.value == b"crash":
            os._exit(1)
        time.sleep(600)
"""
"""Its programs sleep for longer than `lines_of` waits, so that one that survives fails the test."""


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("value", [b"crash", b"hang"])
def test_a_jobs_programs_end_with_its_child(broker: Broker, name: str, app: Any, value: bytes, method: str) -> None:
    filled(broker, name, value, max_attempts=1)
    assert lines_of(app(PROGRAMS, "work(handle, time_limit=1)", method)) == ["started"]


def test_a_jobs_programs_end_with_a_killed_worker(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"hang")
    with subprocess.Popen(app(PROGRAMS, "work(handle)"), stdout=subprocess.PIPE, env=environment()) as worker:
        assert worker.stdout.readline() == b"started\n"
        worker.kill()
        worker.communicate(timeout=WAIT_S)


def test_a_daemon_that_a_successful_job_has_started_goes_on(broker: Broker, name: str, app: Any) -> None:
    filled(broker, name, b"a")
    text = """
        def handle(job):
            subprocess.Popen("until [ -e ended ]; do sleep 0.05; done; echo alive", shell=True, start_new_session=True)
    """
    assert lines_of(app(text, "work(handle); Path('ended').touch()")) == ["alive"]


SERVICES = """
    logging.disable()
    def start(word, **options):
        script = f"until [ -e ended ]; do sleep 0.05; done; echo {word}"
        program = subprocess.Popen(script, shell=True, start_new_session=True, **options)
        with open("programs", "a") as programs:
            print(program.pid, file=programs)
    def handle(job):
        if job.value == b"service":
            start("alive")
            start("alive", env={})
            return
        start("leaked")
        if job.value == b"crash":
            os._exit(1)
        if job.value != b"hang":
            time.sleep(0.05)
            start("leaked", env={})
            say("started")
        while job.value == b"stubborn":
            with suppress(BaseException):
                time.sleep(600)
        time.sleep(600)
"""


@linux_only
@pytest.mark.parametrize("value", [b"hang", b"crash", b"stubborn"])
def test_the_service_of_an_earlier_job_outlives_a_failed_one(broker: Broker, name: str, app: Any, value: bytes) -> None:
    filled(broker, name, b"service", value, max_attempts=1)
    lines = lines_of(app(SERVICES, "work(handle, time_limit=2); Path('ended').touch()"))
    assert [line for line in lines if line != "started"] == ["alive"] * 2


@linux_only
def test_the_service_of_an_earlier_job_outlives_a_killed_worker(
    broker: Broker, name: str, app: Any, tmp_path: Path
) -> None:
    filled(broker, name, b"service", b"wait")
    command = app(SERVICES, "work(handle)")
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, env=environment()) as worker:
        try:
            assert worker.stdout.readline() == b"started\n"
            worker.kill()
            until(lambda: not is_running_in(tmp_path, b"echo leaked"))
        finally:
            (tmp_path / "ended").touch()
        assert worker.communicate(timeout=WAIT_S)[0] == b"alive\n" * 2


def is_running_in(directory: Path, text: bytes) -> bool:
    """Whether one of the programs whose ids are in the directory's file `programs` has this text in its command."""
    for process_id in (directory / "programs").read_text().split():
        with suppress(OSError):
            if text in Path(f"/proc/{process_id}/cmdline").read_bytes():
                return True
    return False


CONTAINER = ["setsid", "unshare", "--pid", "--kill-child"]
"""In our session, its end could orphan our process group, and send SIGHUP to a broker that another test has frozen."""


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("mount", [["--mount-proc"], []], ids=["own /proc", "outer /proc"])
def test_logmq_work_reaps_all_orphans_and_keeps_the_exit_codes(broker: Broker, name: str, mount: list[str]) -> None:
    """As a container's first process. One of the orphans leads a session, and has ended before the time limit."""
    hang = b"(setsid true &); sleep 100 & sleep 100 & wait"
    _, queue = filled(broker, name, *[hang, *[b"(setsid true &); exit 3"] * 10] * 2, max_attempts=1)
    options = ["--group", name, "--server", broker.address, "--job-timeout", "2s", "--concurrency", "4"]
    command = [sys.executable, "-m", "logmq", "work", name, *options, "--", "sh"]
    with subprocess.Popen([*CONTAINER, *mount, *command], env=environment()) as container:
        try:
            until(lambda: counts(queue) == (0, 0, 0, 22))
            until(lambda: all(state != "Z" for _, state in descendants(container.pid)))
        finally:
            container.kill()
    assert {job.error for job in queue.list_jobs("failed")} == {"exit code 3", "timed out after 2s"}


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("kind", ["python", "command"])
def test_a_containers_first_process_leaves_no_zombies(broker: Broker, name: str, app: Any, kind: str) -> None:
    def has_only_its_helpers() -> bool:
        processes = descendants(container.pid)
        return all(state != "Z" and program != "sleep" for program, state in processes) and bool(processes)

    _, queue = filled(broker, name, b"hang", b"hang", max_attempts=1)
    command = app(PROGRAMS, "work(handle, time_limit=1, timeout=None)")
    if kind == "command":
        options = ["--group", name, "--server", broker.address, "--job-timeout", "1s"]
        command = [sys.executable, "-m", "logmq", "work", name, *options, "--", "sh", "-c"]
        command.append("sleep 100 & setsid sleep 100 & (setsid sleep 100 &); wait")
    with subprocess.Popen([*CONTAINER, "--mount-proc", *command], env=environment()) as container:
        try:
            until(lambda: counts(queue) == (0, 0, 0, 2))
            until(has_only_its_helpers)
        finally:
            container.kill()


def descendants(pid: int) -> list[tuple[str, str]]:
    """The name and the state of each."""
    table = subprocess.check_output(["ps", "-eo", "pid=,ppid=,state=,comm="], text=True)
    rows = [line.split()[:4] for line in table.splitlines()]
    found = {str(pid)}
    while children := {child for child, parent, *_ in rows if parent in found} - found:
        found |= children
    return [(program, state) for child, _, state, program in rows if child in found - {str(pid)}]
