"""The Python API in the programs that people put it in: event loops, gevent, forking servers, type checkers."""

import asyncio
import gc
import os
import signal
import socket
import subprocess
import sys
import textwrap
import threading
from importlib.util import find_spec
from pathlib import Path

import httpx2
import pytest
from tests.integration.broker import BrokerProcess, environment, run
from tests.integration.python.programs import add_root, output_of, program
from tests.support.certificates import Authority
from tests.support.ports import free_ports, refusing_address
from tests.support.type_checkers import run_mypy
from tests.support.waiting import until

import logmq

WITHOUT_STREAMS = ["/bin/sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh"]


async def test_the_blocking_client_works_inside_an_event_loop(broker: logmq.Broker, name: str) -> None:
    """As in a notebook."""
    with logmq.Client(broker.address) as log:
        log.topic(name).send(b"one")
        assert [message.value for message in log.topic(name).read()] == [b"one"]


def test_an_async_client_outlives_event_loops(broker: logmq.Broker, name: str) -> None:
    """It can be created at import time, and leaves no connection open when a loop ends."""
    topic = logmq.AsyncClient(broker.address).topic(name)
    assert [asyncio.run(topic.send(b"")).offset for _ in range(2)] == [0, 1]
    gc.collect()


@pytest.mark.parametrize("module", ["asyncio", "uvloop"])
def test_loops_that_are_closed_by_hand_leave_nothing_open(broker: logmq.Broker, name: str, module: str) -> None:
    text = f"""
        import gc, os, warnings, logmq, {module}
        warnings.simplefilter("ignore", ResourceWarning)
        gc.disable()
        log = logmq.AsyncClient()

        async def use():
            await log.topic("{name}").send(b"")
            async for job in log.topic("{name}").jobs("{name}", timeout=0):
                await job.done()
            await log.topics()

        counts = set()
        for _ in range(4):
            loop = {module}.new_event_loop()
            loop.run_until_complete(use())
            loop.close()
            counts.add(len(os.listdir("/dev/fd")))
        gc.collect()
        print(len(counts))
    """
    assert output_of(text, broker) == "1\n"


@pytest.mark.parametrize("kind", ["Broker", "Client"])
def test_a_program_without_standard_streams_ends_normally(broker: logmq.Broker, name: str, kind: str) -> None:
    """What it writes to their descriptors reaches no file or socket of LogMQ."""
    text = f"""
        import os, logmq
        with logmq.{kind}() as log:
            log.topic("{name}").send(b"")
            assert all(os.path.samestat(os.fstat(number), os.stat(os.devnull)) for number in range(3))
    """
    assert run([*WITHOUT_STREAMS, *program(text)], variables={"LOGMQ_SERVER": broker.address}) == (0, "")


def test_a_server_without_standard_streams_ends_normally(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    serve = [sys.executable, "-m", "logmq", "serve", "--port", str(port), "--data-dir", str(tmp_path)]
    with subprocess.Popen([*WITHOUT_STREAMS, *serve], env=environment()) as server:
        try:
            with logmq.Client(f"127.0.0.1:{port}", timeout=30) as log:
                log.topic("t").send(b"")
        finally:
            server.terminate()
    assert server.returncode == 0


def test_a_dropped_client_ends_its_thread(broker: logmq.Broker, name: str) -> None:
    before = set(threading.enumerate())
    logmq.Client(broker.address).topic(name).send(b"one")
    until(lambda: "logmq-client" not in [one.name for one in set(threading.enumerate()) - before])


def test_a_client_survives_a_fork(broker: logmq.Broker, name: str) -> None:
    """Children get their own connections and producer ids, and their exit does not disturb the parent's group."""
    text = f"""
        import os, sys, logmq
        topic = logmq.Client().topic("{name}", type=str)
        topic.send("before")
        messages = topic.subscribe("{name}")
        print(next(messages).value, flush=True)
        for child in "ab":
            if not os.fork():
                topic.send(child)
                sys.exit()
            assert os.wait()[1] == 0
        topic.send("after")
        print(*[next(messages).value for _ in range(3)])
    """
    assert output_of(text, broker) == "before\na b after\n"


def test_the_exit_of_a_program_flushes_and_commits(broker: logmq.Broker, name: str) -> None:
    """Although it has closed nothing."""
    text = f"""
        import logmq
        topic = logmq.Client().topic("{name}")
        topic.send_many([b"a", b"b"])
        messages = topic.subscribe("{name}")
        next(messages), next(messages)
        buffer = topic.buffered()
        buffer.send(b"c")
    """
    assert output_of(text, broker) == ""
    assert (broker.lag(name, name), broker.describe_group(name).members) == (2, [])


@pytest.mark.parametrize("method", ["fork", pytest.param("forkserver", marks=pytest.mark.long)])
def test_a_child_of_multiprocessing_flushes_when_it_ends(
    broker: logmq.Broker, name: str, method: str, tmp_path: Path
) -> None:
    """It runs no `atexit` handlers. Its other threads can use the client until they end too."""
    broker.topic(name).send_many([b"job"] * 100)
    text = f"""
        import multiprocessing, threading, logmq
        log = logmq.Client("{broker.address}")
        log.topics()

        def work():
            global worker  # closing it would flush
            threading.main_thread().join()
            worker = log.worker("{name}", ["{name}"])
            for job in worker.take(100):
                job.done(wait=False)
            log.topic("{name}-out").buffered().send(b"buffered")

        def child():
            log.topics()
            threading.Thread(target=work).start()

        if __name__ == "__main__":
            multiprocessing.get_context("{method}").Process(target=child).start()
    """
    (tmp_path / "main.py").write_text(textwrap.dedent(text))
    assert run([sys.executable, str(tmp_path / "main.py")]) == (0, "")
    assert (broker.lag(name, name), len(list(broker.topic(f"{name}-out").read()))) == (0, 1)


def test_a_child_that_a_daemon_thread_has_forked_keeps_its_client_and_broker(tmp_path: Path) -> None:
    """Its main thread is a daemon too. The threads that close them at the exit must still wait for it."""
    text = """
        import multiprocessing, threading, logmq

        def child():
            broker = logmq.Broker(port=0)
            log = logmq.Client(broker.address)
            log.topics()
            for thread in threading.enumerate():
                if thread.name.startswith("logmq-exit"):
                    thread.join(0.1)
            log.topic("orders").send(b"x")

        def start():
            process.start()
            process.join()

        process = multiprocessing.get_context("fork").Process(target=child)
        starter = threading.Thread(target=start, daemon=True)
        starter.start()
        starter.join()
        raise SystemExit(process.exitcode)
    """
    (tmp_path / "main.py").write_text(textwrap.dedent(text))
    assert run([sys.executable, "-W", "ignore", str(tmp_path / "main.py")]) == (0, "")


@pytest.mark.parametrize("auto_commit", [True, False])
def test_closing_in_a_signal_handler_lets_the_batch_finish(broker: logmq.Broker, name: str, auto_commit: bool) -> None:
    topic, seen = broker.topic(name), []
    topic.send_many([b""] * 6)
    messages = topic.subscribe(name, auto_commit=auto_commit)
    before = signal.signal(signal.SIGTERM, lambda *_: messages.close())
    try:
        for batch in messages.batches(2):
            signal.raise_signal(signal.SIGTERM)
            seen += batch
            if not auto_commit:
                messages.commit()
    finally:
        signal.signal(signal.SIGTERM, before)
    assert (len(seen), broker.lag(name, name), broker.describe_group(name).members) == (2, 4, [])


async def test_closing_in_another_task_lets_the_transaction_commit(broker: logmq.Broker, name: str) -> None:
    topic = broker.aio.topic(name)
    await topic.send_many([b""] * 3)
    messages = topic.subscribe(name)
    async for message in messages:
        await asyncio.create_task(messages.close())
        async with broker.aio.transaction() as transaction:
            transaction.consumed(message)
    assert (broker.lag(name, name), broker.describe_group(name).members) == (2, [])


def test_closing_takes_effect_when_the_loop_is_left(broker: logmq.Broker, name: str) -> None:
    """And at once without a loop. The message is not finished in either case."""
    topic = broker.topic(name)
    topic.send(b"")
    messages = topic.subscribe(name)
    for _ in messages:
        messages.close()
        break
    assert broker.describe_group(name).members == []
    messages = topic.subscribe(name)
    next(messages.batches())
    messages.close()
    assert (broker.lag(name, name), broker.describe_group(name).members) == (1, [])


def test_members_show_their_host_and_process(broker: logmq.Broker, name: str) -> None:
    broker.topic(name).send(b"")
    with broker.topic(name).subscribe(name) as messages:
        next(messages)
        (member,) = httpx2.get(f"http://{broker.address}/groups/{name}", trust_env=False).json()["members"]
    assert member["client_id"] == f"{socket.gethostname()}:{os.getpid()}"


@pytest.mark.parametrize(
    "prelude", ["", pytest.param("from gevent import monkey; monkey.patch_all()", marks=pytest.mark.long)]
)
def test_a_logging_handler_can_send_what_the_client_logs(broker: logmq.Broker, name: str, prelude: str) -> None:
    """The client logs on its I/O thread, for which the handler has to wait."""
    text = f"""
        {prelude}
        import logging, logmq
        log = logmq.Client()

        class Handler(logging.Handler):
            def emit(self, record):
                log.topic("{name}").send(record.getMessage())

        logging.getLogger().addHandler(Handler())
        print(next(log.topic("{name}").subscribe()).value)
    """
    assert output_of(text, broker) == f"b'topic {name} does not exist; waiting for it'\n"


def test_a_logging_handler_may_send_to_the_embedded_broker_that_logs(broker: logmq.Broker) -> None:
    """The broker logs that it has created a topic, and the handler then waits for the broker."""
    text = """
        import logging, logmq
        log = logmq.Broker()
        log.create_topic("logs")

        class Handler(logging.Handler):
            def emit(self, record):
                log.topic("logs").send(record.getMessage())

        logging.getLogger("logmq.audit").addHandler(Handler())
        logging.getLogger("logmq.audit").setLevel("INFO")
        log.topic("new").send("a")
        print(next(log.topic("logs").subscribe(start="earliest", timeout=20)).value)
    """
    assert output_of(text, broker) == "b'topic.create'\n"


@pytest.mark.parametrize("kind", ["Client('127.0.0.1:{port}')", "Broker()"])
@pytest.mark.skipif(find_spec("eventlet") is None, reason="eventlet is not installed")
def test_eventlet_is_refused(broker: logmq.Broker, kind: str) -> None:
    text = f"import eventlet; eventlet.monkey_patch(); import logmq; logmq.{kind.format(port=broker.port)}.topics()"
    code, output = run([sys.executable, "-c", text])
    assert code == 1
    assert "RuntimeError: LogMQ does not work under eventlet" in output


def test_greenlets_wait_without_blocking_each_other(broker: logmq.Broker, name: str) -> None:
    """Under gevent, one waits for messages that others have yet to send.

    They all make the client's first call at once, which starts one thread. None of them finds an event loop running.
    """
    text = f"""
        from gevent import monkey; monkey.patch_all()
        import asyncio, gc, gevent, itertools, logmq
        topic = logmq.Client("localhost:{broker.port}").topic("{name}", type=int)
        reader = gevent.spawn(lambda: sum(one.value for one in itertools.islice(topic.subscribe("{name}"), 50)))
        gevent.joinall([gevent.spawn(topic.send, number) for number in range(50)], raise_error=True)
        runners = [one for one in gc.get_objects() if type(one).__module__ == "logmq.api.session.runner"]
        print(reader.get(), asyncio._get_running_loop(), [type(one).__name__ for one in runners].count("SessionThread"))
    """
    broker.create_topic(name)
    assert output_of(text, broker) == "1225 None 1\n"


@pytest.mark.parametrize("waits_to_send", [False, True])
def test_ctrl_c_ends_a_waiting_program(broker: logmq.Broker, name: str, waits_to_send: bool) -> None:
    """It leaves its group, and does not wait for the deadline of a send."""
    broker.topic(name).send(b"one")
    text = f"""
        import signal, logmq
        signal.signal(signal.SIGINT, signal.default_int_handler)
        messages = logmq.Client("{broker.address}").topic("{name}").subscribe("{name}")
        print(next(messages).value, flush=True)
        logmq.Client("{refusing_address()}", timeout=3600).topic("t").send(b"") if {waits_to_send} else next(messages)
    """
    with subprocess.Popen(program(text), stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment()) as process:
        try:
            assert process.stdout.readline() == b"b'one'\n"
            until(lambda: b"retrying" in process.stderr.readline() if waits_to_send else broker.lag(name, name) == 0)
            process.send_signal(signal.SIGINT)
            assert process.communicate(timeout=60)[1].endswith(b"KeyboardInterrupt\n")
        finally:
            process.kill()
    assert broker.describe_group(name).members == []


def test_tls_and_logins_come_from_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As for the command line. What is wrong with them is reported at once, not retried."""
    authority, data, secret = Authority(tmp_path), tmp_path / "data", tmp_path / "password"
    pair = authority.sign("broker")
    secret.write_text("correct horse\r\n", encoding="utf-8-sig")
    add_root(data)
    flags = ["--authentication=required", "--tls=require", f"--tls-cert={pair.certificate}", f"--tls-key={pair.key}"]
    with BrokerProcess(data, *flags) as process:
        place = f"localhost:{process.port}"
        monkeypatch.setenv("LOGMQ_SERVER", f"logmqs://{place},127.0.0.1:{process.port}?ca={authority.file}")
        for options, kind, words in [
            ({}, logmq.NotAuthenticated, "set LOGMQ_USER"),
            ({"user": "root", "password": "wrong horse"}, logmq.AuthenticationFailed, "password is wrong"),
            ({"server": f"logmqs://{place}"}, logmq.CannotConnect, "name its authority"),
            ({"server": place}, logmq.ServerError, "TLS"),
        ]:
            with logmq.Client(**options, timeout=3600) as log, pytest.raises(kind, match=words):
                log.topic("orders").send(b"refused")
        monkeypatch.setenv("LOGMQ_USER", "root")
        with pytest.raises(ValueError, match="LOGMQ_PASSWORD_FILE"):
            logmq.Client()
        monkeypatch.setenv("LOGMQ_PASSWORD_FILE", str(secret))
        with logmq.Client() as log:
            assert "horse" not in repr(log)
            log.topic("orders").send(b"one", key="k")
            assert list(log.topic("orders").subscribe("billing", timeout=0)) == [log.topic("orders").get("k")]


def test_a_broker_is_its_own_client_with_tls_but_has_no_login(tmp_path: Path) -> None:
    pair = Authority(tmp_path).sign("broker")
    with logmq.Broker(tls="require", tls_cert=pair.certificate, tls_key=pair.key) as broker:
        assert broker.topic("orders").send(b"one") == (0, 0)
    data = tmp_path / "data"
    add_root(data)
    with logmq.Broker(data, authentication="required") as broker, pytest.raises(logmq.InvalidConfig, match="Client"):
        broker.topic("orders").send(b"one")


def test_client_and_broker_do_not_import_each_other() -> None:
    """`import logmq` loads nothing, a broker does not load the client, and a client loads no broker."""
    text = """
        import sys, logmq
        loaded = lambda *starts: sorted(one for one in sys.modules if one.startswith(starts))
        print(loaded("logmq.", "asyncio"))
        if sys.argv[1] == "Broker":
            logmq.Broker().append("orders", "one")
            print(loaded("logmq.api.", "logmq.client"))
        else:
            logmq.Client().topic("orders")
            logmq.AsyncClient, logmq.Job, logmq.AsyncJob, logmq.QueueInfo
            server = ("server", "protocols", "broker", "security", "peers", "storage", "embedded")
            print(loaded("kio", *(f"logmq.{package}" for package in server)))
    """
    assert run([*program(text), "Broker"]) == (0, "['logmq.version']\n['logmq.api.log']\n")
    assert run([*program(text), "Client"]) == (0, "['logmq.version']\n[]\n")


def test_every_exported_name_exists() -> None:
    assert [name for name in logmq.__all__ if not hasattr(logmq, name)] == []
    assert {*logmq._PLACES, "__version__"} == set(logmq.__all__)


@pytest.mark.slow
def test_the_type_checker_knows_the_values(tmp_path: Path) -> None:
    (tmp_path / "typed.py").write_text(
        textwrap.dedent("""
            from dataclasses import dataclass
            from typing import assert_type
            import logmq

            @dataclass
            class Order:
                id: int

            def pack_all(batch: list[logmq.Record[Order]]) -> None: ...

            async def work(log: logmq.Log, aio: logmq.AsyncClient) -> None:
                orders = log.topic("orders", type=Order)
                for message in orders.subscribe(group="billing"):
                    assert_type(message.value, Order)
                async for batch in aio.topic("orders").read().batches():
                    assert_type(batch[0].value, bytes)
                for job in orders.jobs("packers"):
                    with job:
                        assert_type(job.value, Order)
                async for held in aio.topic("orders", type=Order).jobs("packers"):
                    assert_type(held.value, Order)
                assert_type(log.queue("packers", orders).list_jobs("failed")[0].message, logmq.Record[Order] | None)
                log.queue("packers", orders).configure(max_attempts="3")  # type: ignore[arg-type]
                orders.send_many([Order(1)], key=lambda order: str(order.id))
                orders.work(pack_all, "packers")  # type: ignore[arg-type]
                orders.work(pack_all, "packers", batch_size=9)
                orders.send("text")  # type: ignore[arg-type]
                with log.transaction() as transaction:
                    transaction.send(orders, Order(1))
                    transaction.send(orders, "text")  # type: ignore[misc]
        """)
    )
    ended = run_mypy(tmp_path / "typed.py")
    assert ended.returncode == 0, ended.stdout + ended.stderr
