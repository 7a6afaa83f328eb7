"""`logmq.Broker` does not disturb the program that it runs in, and the usual test tools do not disturb it."""

import logging
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from textwrap import dedent

import freezegun
import httpx2
import pytest
import time_machine
import uvicorn
from confluent_kafka import Producer
from tests.support.waiting import until
from websockets.sync.client import connect

import logmq
from logmq.errors import DirectoryInUse
from logmq.testing import Broker

Program = Callable[[str], list[str]]


@pytest.fixture
def program(tmp_path: Path) -> Program:
    """Runs a program in a new interpreter and returns the lines that it prints. It must leave no temporary files."""

    def run(source: str) -> list[str]:
        (tmp_path / "program.py").write_text(dedent(source))
        (tmp_path / "tmp").mkdir()
        command = ["env", f"TMPDIR={tmp_path / 'tmp'}", sys.executable, "program.py"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=40, check=False)
        assert (done.stderr, done.returncode) == ("", 0)
        assert not list((tmp_path / "tmp").glob("logmq-*"))
        return done.stdout.splitlines()

    return run


def payloads(broker: logmq.Broker, topic: str) -> list[bytes]:
    return [message.payload for message in broker.read(topic)]


def by_librdkafka(broker: logmq.Broker, topic: str, value: str) -> None:
    producer, errors = Producer({"bootstrap.servers": broker.address}), []
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    assert errors == [None]


# -- the program's own state -------------------------------------------------------------------------------------------


def test_the_programs_uvicorn_keeps_its_logs(caplog: pytest.LogCaptureFixture) -> None:
    """And the broker's requests do not appear in them."""
    uvicorn.Config("app:app", log_config=None, log_level="info")
    access = logging.getLogger("uvicorn.access")
    caplog.set_level(logging.INFO)
    with logmq.Broker() as broker:
        broker.create_topic("orders")
        httpx2.get(f"http://{broker.address}/topics", timeout=60).raise_for_status()
        with connect(f"ws://{broker.address}/topics/orders/stream", open_timeout=60):
            pass
    access.info("a request")
    logging.getLogger("uvicorn.error").info("started")
    assert [one.message for one in caplog.records if one.name.startswith("uvicorn")] == ["a request", "started"]


@pytest.mark.slow
def test_nothing_of_the_process_is_changed(program: Program) -> None:
    """Not even for a moment: the garbage collector, signals, limits, logging, the event loop and its policy."""
    assert program("""
        import asyncio, gc, logging, os, resource, signal, socket, sys, urllib.request

        import warnings
        warnings.filterwarnings("ignore", category=DeprecationWarning, module="__main__")  # policies, in Python 3.14
        class Policy(asyncio.DefaultEventLoopPolicy):
            new_event_loop = set_event_loop = None

        asyncio.set_event_loop_policy(Policy())
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        gc.disable = gc.enable = gc.freeze = gc.set_threshold = None
        sys.modules["uvloop"] = None

        def state():
            return (
                [signal.getsignal(number) for number in signal.valid_signals()], signal.set_wakeup_fd(-1),
                signal.pthread_sigmask(signal.SIG_BLOCK, []), resource.getrlimit(resource.RLIMIT_NOFILE),
                logging.root.handlers[:], logging.root.level, logging.getLevelNamesMapping(), gc.callbacks[:],
                sys.getswitchinterval(), dict(os.environ), socket.getdefaulttimeout(),
            )

        before = state()
        import logmq
        with logmq.Broker() as broker:
            broker.create_topic("many", 400)
            for partition in range(400):
                broker.append("many", "x", partition=partition)
            urllib.request.urlopen(f"http://{broker.address}/topics").close()
            print(state() == before, len([open(os.devnull) for _ in range(120)]))
    """) == ["True 120"]


def test_hypothesis_is_left_to_the_program(program: Program, tmp_path: Path) -> None:
    """kio would import it, which then takes seconds to write tables of Unicode into the working directory."""
    assert program("""
        import sys, logmq
        logmq.Broker().topic("orders").send(b"x")
        print("kio" in sys.modules, "hypothesis" in sys.modules)
        import hypothesis
    """) == ["True False"]
    assert not (tmp_path / ".hypothesis").exists()


def test_signals_are_left_to_the_programs_threads(program: Program) -> None:
    """A program that waits for SIGTERM gets it, although the broker's threads are older than its signal mask."""
    assert program("""
        import os, signal, time, logmq
        with logmq.Broker("data") as broker:
            broker.append("orders", "one")
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            os.kill(os.getpid(), signal.SIGTERM)
            broker.append("orders", "two")
            print(signal.sigwait([signal.SIGTERM]).name)
    """) == ["SIGTERM"]


# -- forks -------------------------------------------------------------------------------------------------------------


def test_forked_children_keep_neither_the_directory_nor_the_port(program: Program) -> None:
    """Nor its connections, and one that exits normally leaves the parent's broker and sockets as they are."""
    assert program("""
        import multiprocessing, os, socket, sys, warnings, logmq.testing
        warnings.simplefilter("ignore")  # newer versions of Python warn of any fork with threads
        broker = logmq.testing.Broker("data")
        client = socket.create_connection(("127.0.0.1", broker.port))
        client.sendall(b"PRODUCE orders one\\n")
        print(client.recv(100).decode().strip(), flush=True)
        socket.setdefaulttimeout(30)
        if os.fork() == 0:
            sys.exit()
        os.wait()
        os.mkdir("elsewhere")
        os.chdir("elsewhere")
        with multiprocessing.get_context("fork").Pool(2):
            broker.cut_connections()
            print(os.get_blocking(client.fileno()), client.recv(100))
            broker.restart()
            broker.append("other", "two")
            broker.close()
            with logmq.Broker("../data") as again:
                print([message.payload for topic in ("orders", "other") for message in again.read(topic)])
    """) == ["OK 0", "True b''", "[b'one', b'two']"]


@pytest.mark.slow
def test_a_broker_belongs_to_the_process_that_first_uses_it(program: Program) -> None:
    """As when a web server imports the application and then forks. Others are told which process has the directory."""
    assert program("""
        import os, subprocess, sys, logmq
        broker = logmq.Broker("data")
        orders = broker.topic("orders")
        if os.fork() == 0:
            orders.send(b"from the child")
            sys.exit()
        os.wait()
        print([message.value for message in orders.read()], flush=True)
        code = "import logmq; logmq.Broker('data').start()"
        other = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
        print(f"in use by another process (pid {os.getpid()}" in other.stderr or sys.platform != "linux")
    """) == ["[b'from the child']", "True"]


def test_a_signal_handler_may_close_a_broker_that_is_starting(program: Program) -> None:
    """The start fails, and releases the directory. The next `with` block starts it again."""
    assert program("""
        import signal, threading, logmq
        class Interrupted(logmq.Broker):
            def _new_loop(self):
                signal.raise_signal(signal.SIGTERM)
                return super()._new_loop()
        broker = Interrupted()
        signal.signal(signal.SIGTERM, lambda *_: broker.close())
        try:
            broker.start()
        except logmq.BrokerClosed as error:
            print(error, [thread.name for thread in threading.enumerate() if thread.name == "logmq"])
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        greetings = broker.topic("greetings")
        for _ in range(2):
            with broker:
                print(greetings.send(b"hello").offset)
    """) == ["this broker cannot be used: it was closed while it started []", "0", "0"]


def test_a_child_of_multiprocessing_closes_its_own_broker(program: Program) -> None:
    """It runs no `atexit` handlers."""
    assert program("""
        import multiprocessing, logmq
        def work():
            print(logmq.Broker().append("orders", "one"), flush=True)
        child = multiprocessing.get_context("fork").Process(target=work)
        child.start()
        child.join()
    """) == ["0"]


# -- start and end -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_the_broker_outlives_the_main_thread(program: Program, tmp_path: Path) -> None:
    """Threads and `atexit` handlers can use it, whenever they were registered. Then it stops cleanly."""
    assert program("""
        import atexit, threading, urllib.request, logmq
        atexit.register(lambda: print(broker.append("at-exit", "x"), len(list(broker.topic("late").read()))))
        broker = logmq.Broker("data")
        broker.topic("early").send(b"x")
        def late():
            threading.main_thread().join()
            print(urllib.request.urlopen(f"http://{broker.address}/topics/late/records", b"x").status)
        threading.Thread(target=late).start()
    """) == ["200", "0 1"]
    with logmq.Broker(tmp_path / "data") as broker:
        assert broker._thread().started.broker.store.recovery.replayed_commits == 0


def test_the_broker_can_start_after_the_main_thread_has_returned(program: Program) -> None:
    """A script may do nothing but start its threads."""
    assert program("""
        import threading, logmq
        def late():
            threading.main_thread().join()
            print(logmq.Broker().topic("orders").send(b"x").offset)
        threading.Thread(target=late).start()
    """) == ["0"]


def test_no_import_counts_against_the_timeout_of_the_first_send(program: Program) -> None:
    """Without bytecode caches, a busy machine can take longer to import Kafka's protocol than a send may wait."""
    assert program("""
        import sys, logmq
        at_connect = []
        def note(event, _):
            if event == "socket.connect" and not at_connect:
                at_connect.extend(sys.modules)
        sys.modules["uvloop"] = None  # it connects without an audit event
        sys.addaudithook(note)
        logmq.Broker().topic("orders").send(b"x")
        print([name for name in {*sys.modules} - {*at_connect} if name.startswith("logmq.protocols")])
    """) == ["[]"]


def test_ctrl_c_during_the_start_is_raised(program: Program) -> None:
    """The broker stops, and can be started again."""
    assert program("""
        import os, signal, sys, logmq
        interrupts = [signal.SIGINT]
        def interrupt(event, _):
            if event == "socket.bind" and interrupts:
                os.kill(os.getpid(), interrupts.pop())
        signal.signal(signal.SIGINT, signal.default_int_handler)
        sys.addaudithook(interrupt)
        broker = logmq.Broker("data")
        try:
            broker.start()
        except KeyboardInterrupt:
            print("interrupted")
        print(broker.append("orders", "one"))
    """) == ["interrupted", "0"]


def test_ctrl_c_before_the_start_of_the_brokers_thread_has_returned(program: Program) -> None:
    """On a busy machine, that thread can have locked the directory by then."""
    assert program("""
        import sys, threading, time, logmq
        has_bound = threading.Event()
        def delay_binding(event, _):
            if event == "socket.bind" and not has_bound.is_set():
                has_bound.set()
                time.sleep(0.3)
        def interrupt(frame, event, _):
            if event == "return" and frame.f_code is threading.Thread.start.__code__:
                if frame.f_locals["self"].name == "logmq":
                    has_bound.wait()
                    raise KeyboardInterrupt
        sys.addaudithook(delay_binding)
        broker = logmq.Broker("data")
        sys.setprofile(interrupt)
        try:
            broker.start()
        except KeyboardInterrupt:
            print("interrupted")
        print(broker.append("orders", "one"))
    """) == ["interrupted", "0"]


@pytest.mark.parametrize("before", ["", "import logmq; logmq.Broker"], ids=["patched first", "imported first"])
@pytest.mark.skipif(sys.platform == "linux" and not hasattr(socket, "AF_ALG"), reason="gevent fails on imitated macOS")
@pytest.mark.slow
def test_the_broker_works_under_gevent(program: Program, before: str) -> None:
    """Two brokers at once, whose loops the program does not see, and of which a forked child runs nothing."""
    assert program(f"""
        import warnings; warnings.simplefilter("ignore")  # gevent warns if ssl was imported before it
        {before}
        from gevent import monkey; monkey.patch_all()
        import asyncio, os, urllib.request, gevent, logmq.testing
        with logmq.Broker("data") as broker, logmq.testing.Broker() as other:
            jobs = [gevent.spawn(one.append, "orders", "x", key="k") for one in (broker, other) * 50]
            print(sorted(job.get() for job in jobs[::2]) == list(range(50)), asyncio.run(asyncio.sleep(0, "own")))
            other.topic("handle").send(b"x")
            address, child = broker.address, os.fork()
            if child == 0:
                urllib.request.urlopen(f"http://{{address}}/topics/orders/records", b"x")
                os._exit(0)
            print(os.waitpid(child, 0)[1], len(list(broker.read("orders"))))
    """) == ["True own", "0 51"]


def test_a_notebook_cell_can_be_run_again(tmp_path: Path) -> None:
    """A broker that nothing refers to any more makes way; of one that is still in use, the error says so."""
    for number in range(2):
        log = logmq.Broker(tmp_path)
        orders = log.topic("orders")
        assert orders.send(b"x").offset == number
    with pytest.raises(DirectoryInUse, match=r"another logmq.Broker of this process; use that one, or call its close"):
        logmq.Broker(tmp_path).start()
    with log:
        assert len(payloads(log, "orders")) == 2


# -- time --------------------------------------------------------------------------------------------------------------

TOOLS = {"freezegun": freezegun.freeze_time, "time-machine": lambda date: time_machine.travel(date, tick=False)}


def look_for_expired_messages(broker: logmq.Broker, name: str) -> None:
    """Wait until retention has looked at every topic."""
    for suffix in "ab":  # the first look may have begun earlier
        broker.create_topic(name + suffix, 1, {"retention.ms": 1})
        broker.append(name + suffix, "expires")
        until(lambda topic=name + suffix: not payloads(broker, topic))


@pytest.mark.parametrize("tool", TOOLS)
@pytest.mark.slow
def test_a_frozen_date_does_not_reach_the_broker(tool: str) -> None:
    """Fresh records stay and others expire, and librdkafka, which has the real date, can produce."""
    frozen: Callable[[str], AbstractContextManager[object]] = TOOLS[tool]
    with Broker(retention_check_interval_ms=1000) as broker:
        broker.create_topic("orders", 1, {"retention.ms": "1d"})
        broker.create_topic("dated", 1, {"retention.ms": "1d"})
        with frozen("2001-01-01"):
            by_librdkafka(broker, "orders", "fresh")
            records = {"records": [{"value": "fresh", "timestamp_ms": int(time.time() * 1000)}]}
            httpx2.post(f"http://{broker.address}/topics/dated/records", json=records, timeout=60).raise_for_status()
        with frozen("2099-01-01"):
            broker.topic("by-handle").send(b"x")
            look_for_expired_messages(broker, "probe")
        assert payloads(broker, "orders") == payloads(broker, "dated") == [b"fresh"]
        assert next(broker.read("dated")).timestamp_ms == records["records"][0]["timestamp_ms"]


@pytest.mark.slow
def test_the_broker_can_be_imported_while_time_is_frozen(program: Program) -> None:
    """Its modules then get freezegun's classes and functions. A group's member stays although years seem to pass."""
    assert program("""
        import json, urllib.request, freezegun
        from confluent_kafka import Consumer, Producer
        with freezegun.freeze_time("2001-01-01") as frozen:
            import logmq.testing
            broker = logmq.testing.Broker("data", sync="10ms")
            broker.append("orders", "one", key="k")
            settings = {"bootstrap.servers": broker.address}
            consumer = Consumer({**settings, "group.id": "g", "auto.offset.reset": "earliest"})
            consumer.subscribe(["orders"])
            print(consumer.poll(30).value())
            frozen.move_to("2099-01-01")
            get = lambda path: json.load(urllib.request.urlopen(f"http://{broker.address}{path}"))
            print(len(get("/topics/orders/records?offset=2020-01-01")["records"]), len(get("/groups/g")["members"]))
            path = f"/v3/clusters/{get('/v3/clusters')['data'][0]['cluster_id']}/topics/other/records"
            body, headers = b'{"timestamp": "2020-01-01T00:00:00Z"}', {"content-type": "application/json"}
            request = urllib.request.Request(f"http://{broker.address}{path}", body, headers)
            print(json.load(urllib.request.urlopen(request))["timestamp"])
        producer = Producer(settings)
        producer.produce("orders", "two")
        print(producer.flush(30), consumer.poll(30).value(), len(get("/groups/g")["members"]))
        consumer.close()
        del producer
    """) == ["b'one'", "1 1", "2020-01-01T00:00:00.000Z", "0 b'two' 1"]


def test_new_records_are_fresh_after_time_was_moved() -> None:
    """Although their producer has the real date. They expire when time is moved again."""
    with Broker(retention_check_interval_ms=1000) as broker:
        broker.create_topic("orders", 1, {"retention.ms": "7d"})
        by_librdkafka(broker, "orders", "old")
        broker.move_time(8 * 86_400)
        until(lambda: not payloads(broker, "orders"))
        by_librdkafka(broker, "orders", "new")
        look_for_expired_messages(broker, "probe")
        assert payloads(broker, "orders") == [b"new"]
        broker.move_time(8 * 86_400)
        until(lambda: not payloads(broker, "orders"))


@pytest.mark.skipif(sys.platform == "linux" and not hasattr(socket, "AF_ALG"), reason="gevent fails on imitated macOS")
@pytest.mark.slow
def test_greenlets_do_not_see_a_loop_that_starts_a_thread(program: Program) -> None:
    assert program("""
        from gevent import monkey; monkey.patch_all()
        import asyncio, gevent
        from logmq.embedded.loop import new_loop, running_loop

        async def start_a_thread():
            gevent.spawn(lambda: print(running_loop()))
            await asyncio.to_thread(int)

        with asyncio.Runner(loop_factory=new_loop) as runner:
            runner.run(start_a_thread())
    """) == ["None"]


@pytest.mark.skipif(sys.platform == "linux" and not hasattr(socket, "AF_ALG"), reason="gevent fails on imitated macOS")
@pytest.mark.slow
def test_two_loops_start_threads_under_gevent(program: Program) -> None:
    """asyncio allows one current task on a thread. The second loop runs a task while the first starts a thread."""
    assert program("""
        from gevent import monkey; monkey.patch_all()
        import asyncio, gevent
        from logmq.embedded.loop import new_loop

        async def start_a_thread():
            before = asyncio.current_task()
            await asyncio.to_thread(int)
            return asyncio.current_task() is before

        def run_a_brokers_loop():
            with asyncio.Runner(loop_factory=new_loop) as runner:
                return runner.run(start_a_thread())

        loops = [gevent.spawn(run_a_brokers_loop) for _ in range(2)]
        print([loop.get(timeout=10) for loop in loops])
    """) == ["[True, True]"]


@pytest.mark.skipif(sys.platform == "linux" and not hasattr(socket, "AF_ALG"), reason="gevent fails on imitated macOS")
@pytest.mark.slow
def test_a_coroutine_can_wait_for_the_broker_under_gevent(program: Program) -> None:
    assert program("""
        from gevent import monkey; monkey.patch_all()
        import asyncio, logmq

        async def send():
            before = asyncio.current_task()
            print(broker.topic("orders").send(b"x").offset, asyncio.current_task() is before)

        with logmq.Broker() as broker:
            asyncio.run(send())
    """) == ["0 True"]
