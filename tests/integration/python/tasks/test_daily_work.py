"""The mistakes of a user's second day get an answer that names what to do instead."""

import asyncio
import io
import json
import pickle
import select
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from decimal import Decimal
from itertools import product
from uuid import UUID

import pytest
from pydantic import SecretStr
from tests.integration.users_stage import PASSWORD, directory_with_root, stage  # noqa: F401 - fixtures
from tests.support.waiting import until

import logmq
from logmq.cli import app
from logmq.cli.options.sections import OTHER_SUBJECT, subject_of
from logmq.config import SETTINGS
from logmq.values.similar_names import did_you_mean


def make_invoice(number: int) -> int:
    return number


@pytest.fixture
def mq(logmq_own_broker):
    client = logmq.Client(application="shop")
    with logmq_own_broker.attach(client):
        yield client
    client.close()


@pytest.fixture
def run(logmq_own_broker, capsys, monkeypatch):
    """Run a command for the application `shop`, and return its exit code and all that it has printed."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_own_broker.address)
    monkeypatch.setenv("LOGMQ_APPLICATION", "shop")

    def run(*arguments):
        with pytest.raises(SystemExit) as exit:
            app.run(list(arguments))
        return exit.value.code, "".join(capsys.readouterr())

    return run


def test_celerys_names_are_answered_with_ours(mq):
    task = mq.task(make_invoice)
    job = task.enqueue(1)
    with pytest.raises(AttributeError, match=r"no attribute 'delay'.*use task\.enqueue"):
        task.delay(1)
    with pytest.raises(AttributeError, match=r"no attribute 'get'.*use job\.result"):
        job.get()
    with pytest.raises(TypeError, match=r"`countdown`, use task\.using\(delay="):
        task.using(countdown=5)
    with pytest.raises(TypeError, match=r"`countdown`, use task\.using\(delay="):
        task.enqueue(1, countdown=5)
    assert not hasattr(task, "delay") and pickle.loads(pickle.dumps(job.status())).state == "ready"


def test_celerys_flag_for_queues_is_answered_with_ours(run):
    code, printed = run("worker", "app:mq", "-Q", "images,mail")
    assert code == 2 and "use --queue NAME" in printed


async def test_an_async_test_is_told_how_to_work(mq):
    @mq.task
    async def double(number: int) -> int:
        return 2 * number

    job = await double.aenqueue(4)
    with pytest.raises(RuntimeError, match=r"await asyncio\.to_thread\(mq\.work, timeout=0\)"):
        mq.work(timeout=0)
    await asyncio.to_thread(mq.work, timeout=0, raise_errors=True)
    assert await job.result() == 8


@pytest.mark.parametrize(
    ("command", "expected_code"),
    [(("retry",), 1), (("cancel", "--yes"), 1), (("retry", "--dry-run"), 0), (("jobs", "--task"), 0)],
)
def test_a_command_names_the_task_that_was_probably_meant(mq, run, command, expected_code):
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    mq.work(timeout=0)
    for typed in ("make_invoice", "make_invoce", "shop.make_invoce"):
        code, printed = run("task", *command, typed)
        assert code == expected_code and "did you mean shop.make_invoice?" in printed
    for typed in ("shop.make_invoice", "send_mail"):
        code, printed = run("task", *command, typed)
        assert code == 0 and "did you mean" not in printed


async def test_a_task_is_listed_once_a_worker_has_announced_it(logmq_own_broker):
    async with logmq.AsyncClient(logmq_own_broker.address) as mq:
        mq.task(name="nightly")(make_invoice)
        working = asyncio.create_task(mq.work())
        while not await mq.list_workers():  # noqa: ASYNC110 - only the broker knows
            await asyncio.sleep(0.01)
        assert [(task.name, task.done) for task in await mq.list_tasks()] == [("nightly", 0)]
        working.cancel()
        await asyncio.wait([working])


def test_the_list_shows_queued_jobs_and_the_tasks_without_a_worker(mq, run):
    task = mq.task(name="shop.make_invoice")(make_invoice)
    mq.enqueue_many([task.bind(number) for number in range(101)])
    mq.remote_task("shop.remind").using(delay=3600).enqueue()
    header, many, delayed, note = run("task", "list")[1].splitlines()[:4]
    assert [line.split()[-1] for line in (header, many, delayed)] == ["QUEUED", "101", "1"]
    assert note.startswith("no running worker can take the jobs of shop.make_invoice, shop.remind;")


@pytest.mark.parametrize("has_time", [False, True])
def test_the_list_reads_through_a_backlog_or_says_that_it_is_incomplete(mq, run, monkeypatch, has_time):
    monkeypatch.setattr("logmq.broker.queues.records.task_names.TASK_LIST_EXAMINED_MAX", 200)
    monkeypatch.setattr("logmq.cli.commands.task._LISTING_TIME_S", 3600 if has_time else 0)
    mq.enqueue_many([mq.remote_task(name).bind() for name in ["common"] * 600 + ["rare"]])
    printed = run("task", "list")[1]
    assert ("rare" in printed, "may be incomplete" in printed) == (has_time, not has_time)


def test_the_variable_for_the_application_is_only_for_commands(mq, run, logmq_own_broker):
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    assert "shop.make_invoice" in run("task", "jobs")[1]
    with logmq.Client(logmq_own_broker.address) as unnamed:
        assert not list(unnamed.search_jobs())


def test_the_help_is_grouped_by_subject(run):
    assert [name for name in SETTINGS if subject_of(name) == OTHER_SUBJECT] == []
    _, serve_help = run("serve", "--help")
    assert serve_help.index("Basics:") < serve_help.index("--data-dir") < serve_help.index("Users and TLS:")
    _, top_help = run("--help")
    assert top_help.index(" worker ") < top_help.index("Events:") < top_help.index(" work ")


# -- starting jobs by hand ---------------------------------------------------------------------------------------------


def test_enqueue_passes_exact_json_and_prints_the_uuid(mq, run):
    @mq.task(name="shop.charge", queue="billing")
    def charge(order: int, *, price: Decimal) -> str:
        return f"{order} costs {price}"

    arguments = "task", "enqueue", "shop.charge", "--args", "[7]", "--kwargs", '{"price": 1.10}', "--queue", "billing"
    code, printed = run(*arguments)
    uuid, note, _reason = printed.splitlines()
    assert (code, note) == (0, "enqueued shop.charge in queue billing, as job 0-0")
    mq.work(timeout=0)
    assert mq.job(uuid).result() == "7 costs 1.10"

    described, _ = json.JSONDecoder().raw_decode(run(*arguments, "--format", "json")[1])
    assert described | {"uuid": None} == {
        "id": "0-1",
        "uuid": None,
        "task": "shop.charge",
        "queue": "billing",
        "topic": "shop.queue.billing",
    }
    assert mq.job(described["uuid"]).status().state == "ready"


def test_waiting_for_a_new_job_has_the_exit_codes_of_wait(mq, run, logmq_own_broker):
    divide = mq.task(name="divide", max_attempts=1)(lambda number: 1 / number)
    assert run("task", "enqueue", "divide", "--args", "[1]", "--wait", "--timeout", "0")[0] == 124

    with ThreadPoolExecutor(1) as pool:
        for number, expected_code, text in (4, 0, "0.25\n"), (0, 4, "ZeroDivisionError"):
            waiting = pool.submit(run, "task", "enqueue", "divide", "--args", f"[{number}]", "--wait")
            until(lambda: {"number": number} in logmq_own_broker.enqueued(divide))  # noqa: B023
            mq.work(timeout=0)
            code, printed = waiting.result()
            assert code == expected_code and text in printed


def test_waiting_fails_for_a_result_that_json_has_changed(mq, run):
    job = mq.task(name="digest")(lambda: b"abc").enqueue()
    mq.work(timeout=0)
    code, printed = run("task", "wait", job.uuid)
    assert (code, "is done, but the return value of task digest changes from bytes to str" in printed) == (4, True)


@pytest.mark.parametrize(
    "wrong",
    [
        ("--args", "{}"),
        ("--args", "[1"),
        ("--kwargs", "[]"),
        ("--args", "[1e999]"),
        ("--args", f"[{'9' * 5000}]"),
        ("--args", "[" * 100_000 + "]" * 100_000),
        ("--kwargs", '{"sizes": [-1e999]}'),
        ("--timeout", "5s"),
        ("--queue", "no good"),
        ("--application", "celery"),
    ],
)
def test_enqueue_stores_nothing_if_an_option_is_wrong(mq, run, wrong):
    assert run("task", "enqueue", "shop.charge", *wrong)[0] == 2
    assert mq.topics() == []


@pytest.mark.parametrize(
    ("arguments", "sees_question", "answer", "expected_code", "job_count"),
    [
        ("make_invoice", True, "n", 1, 1),
        ("shop.make_invoice --queue defualt", True, "n", 1, 1),
        ("make_invoice", True, "y", 0, 2),
        ("make_invoice --yes", True, "n", 0, 2),
        ("shop.make_invoice", True, "n", 0, 2),
        ("make_invoice", False, "n", 2, 1),
        ("make_invoice --yes", False, "n", 0, 2),
        ("send_mail --queue emails", False, "n", 0, 2),
    ],
)
def test_enqueue_asks_a_person_before_it_stores_a_typo(
    mq, run, monkeypatch, arguments, sees_question, answer, expected_code, job_count
):
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    terminal = io.StringIO(f"{answer}\n")
    terminal.isatty = lambda: True
    monkeypatch.setattr(sys, "stdin", terminal)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: sees_question)
    assert run("task", "enqueue", *arguments.split())[0] == expected_code
    assert len(mq.search_jobs()) == job_count


def test_a_scheduled_task_runs_under_its_own_name(mq, run):
    mq.task(name="shop.nightly", cron="0 3 * * *", queue="reports")(lambda: "report")
    mq.work(timeout=0)

    code, printed = run("task", "run", "shop.nightly")
    mq.work(timeout=0)
    assert code == 0 and mq.job(printed.splitlines()[0]).result() == "report"
    code, printed = run("task", "run", "nightly")
    assert code == 1 and "no schedule for the task nightly" in printed and "did you mean shop.nightly?" in printed
    assert run("task", "run", "shop.nightly", "--application", "other")[0] == 1
    assert "for the task shop.nightly in the queue mail;" in run("task", "run", "shop.nightly", "--queue", "mail")[1]
    code, printed = run("task", "rerun", "shop.nightly")
    assert code == 2 and "`logmq task run`" in printed


def test_a_schedule_from_the_program_runs_under_its_own_name_or_that_of_its_task(mq, run):
    def result_of(*arguments):
        code, printed = run("task", "run", *arguments)
        assert code == 0 and "enqueued shop.make_invoice in queue default" in printed
        mq.work(timeout=0)
        return mq.job(printed.splitlines()[0]).result()

    task = mq.task(name="shop.make_invoice")(make_invoice)
    mq.schedule("invoice:7", task.bind(7), cron="0 3 * * *")
    assert result_of("invoice:7") == result_of("shop.make_invoice") == 7

    mq.schedule("invoice:8", task.bind(8), cron="0 3 * * *")
    assert result_of("invoice:8") == 8
    code, printed = run("task", "run", "shop.make_invoice")
    assert code == 2 and "has 2 schedules; name the one to run: invoice:7, invoice:8" in printed
    assert run("task", "run", "invoice:8", "--application", "other")[0] == 1
    assert run("task", "run", "invoice:8", "--queue", "mail")[0] == 1
    assert len(mq.search_jobs()) == 3


def test_a_job_is_not_taken_for_the_name_of_a_task(mq):
    job = mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    calls = [mq.retry_jobs, mq.cancel_jobs, mq.search_jobs, mq.list_failures]
    for call, reference in product(calls, [job.uuid, UUID(job.uuid), UUID(job.uuid).hex, job.id]):
        with pytest.raises(ValueError, match=r"is a job, not the name of a task.*mq\.job\(uuid\)"):
            call(task=reference)
    assert job.status().state == "ready"


def test_only_a_failed_job_is_retried_through_its_handle(mq):
    outcomes = iter([0, 1])
    task = mq.task(name="shop.divide", max_attempts=1)(lambda: 1 // next(outcomes))
    job = task.enqueue()
    delayed = task.using(delay=3600).enqueue()
    assert not job.retry() and not delayed.retry()

    mq.work(timeout=0)
    assert job.status().state == "failed"
    assert mq.job(job.uuid).retry() and not job.retry()
    mq.work(timeout=0)
    assert job.result() == 1 and not job.retry()
    assert delayed.status().state == "delayed"


@pytest.mark.parametrize("fresh", [False, True])
def test_a_failed_job_is_retried_by_the_async_client(logmq_own_broker, fresh):
    bookmarks, is_repaired = [], False

    async def resume():
        job = logmq.current_job()
        bookmarks.append(job.bookmark(str, None))
        await job.save_bookmark("half")
        if not is_repaired:
            raise ValueError("broken")

    async def main():
        nonlocal is_repaired
        async with logmq.AsyncClient(logmq_own_broker.address) as mq:
            job = await mq.task(name="resume", retry_on=OSError, resumable=True)(resume).enqueue()
            await mq.work(timeout=0)
            is_repaired = True
            assert await job.retry(fresh=fresh)
            await mq.work(timeout=0)
            return (await job.status()).state

    assert asyncio.run(main()) == "done"
    assert bookmarks == [None, None if fresh else "half"]


def test_an_ended_job_runs_again_with_its_secrets_masked(mq, run):
    seen = []

    @mq.task
    def log_in(password: SecretStr) -> None:
        seen.append(password.get_secret_value())

    job = log_in.enqueue(SecretStr("hunter2"))
    code, printed = run("task", "rerun", job.uuid)
    assert code == 1 and "is still ready" in printed

    mq.work(timeout=0)
    code, printed = run("task", "rerun", job.uuid)
    copy = printed.splitlines()[0]
    mq.work(timeout=0)
    assert code == 0 and copy != job.uuid and seen == ["hunter2", "hunter2"]
    assert "**********" in (shown := run("task", "job", copy, "--format", "json")[1]) and "hunter2" not in shown


def test_enqueue_does_not_create_an_application_that_nobody_has_named(mq, run, monkeypatch, logmq_own_broker):
    monkeypatch.delenv("LOGMQ_APPLICATION")
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    code, printed = run("task", "enqueue", "anything")
    assert code == 2 and "pass --application shop," in printed

    assert run("task", "enqueue", "blog.publish", "--application", "blog")[0] == 0
    code, printed = run("task", "enqueue", "blog.publish")
    assert code == 2 and "pass --application blog," in printed
    assert "tasks" not in run("group", "list")[1]

    assert run("task", "enqueue", "anything", "--application", "tasks")[0] == 0
    assert run("task", "enqueue", "blog.publish")[0] == 0


def test_a_job_runs_again_without_its_parents_only_after_a_confirmation(mq, run, monkeypatch):
    task = mq.task(make_invoice)
    child = task.using(after=[task.enqueue(1)]).enqueue(2)
    mq.work(timeout=0)

    code, printed = run("task", "rerun", child.uuid)
    assert code == 2 and "had parents" in printed and "--yes" in printed
    for answer, expected_code in ("n", 1), ("y", 0):
        terminal = io.StringIO(f"{answer}\n")
        terminal.isatty = lambda: True
        monkeypatch.setattr(sys, "stdin", terminal)
        assert run("task", "rerun", child.uuid)[0] == expected_code
    code, printed = run("task", "rerun", child.uuid, "--yes")
    assert code == 0 and "had parents" in printed
    assert len(mq.search_jobs(state="ready")) == 2


@contextmanager
def proxy_that_loses_answers(broker: str, instead: bytes):
    """Yield the address of a proxy that passes a POST on, and then sends `instead` of the answer and hangs up."""
    host, _, port = broker.rpartition(":")

    def serve():
        with suppress(OSError):  # the listener was shut down
            while True:
                with listener.accept()[0] as client, socket.create_connection((host, int(port))) as upstream:
                    relay(client, upstream)

    def relay(client, upstream):
        is_post = False
        while True:
            sender = select.select([client, upstream], [], [])[0][0]
            if not (data := sender.recv(65536)):
                return
            if sender is client:
                is_post |= data.startswith(b"POST")
                upstream.sendall(data)
            elif is_post:
                client.sendall(instead)
                return
            else:
                client.sendall(data)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        with suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("instead", [b"", b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n<hi>"])
def test_after_a_lost_answer_a_command_says_how_to_look_for_the_job(mq, run, logmq_own_broker, instead):
    job = mq.task(name="shop.nightly", cron="0 3 29 2 *")(lambda: None).enqueue()
    mq.work(timeout=0)
    with proxy_that_loses_answers(logmq_own_broker.address, instead) as proxy:
        for command in ("run", "shop.nightly"), ("rerun", job.uuid):
            code, printed = run("task", *command, "--server", proxy)
            assert code != 0 and "the job may already have been created" in printed
    search = printed.rpartition(": logmq ")[2].split()
    assert run(*search)[1].count(" ready ") == 2


@pytest.mark.parametrize("command", ["run", "enqueue"])
def test_a_command_says_why_its_job_cannot_start(mq, run, command):
    mq.task(name="shop.nightly", cron="0 3 29 2 *")(lambda: None)
    mq.work(timeout=0)
    run("group", "pause", "shop", "default")
    code, printed = run("task", command, "shop.nightly")
    assert code == 0 and "has not started: it is ready, but its queue is paused, and no worker serves" in printed


def test_a_user_who_may_not_read_a_queue_is_told_so(stage, run, monkeypatch):  # noqa: F811
    with logmq.Client(stage.broker.address, user="root", password=PASSWORD, application="shop") as mq:
        job = mq.task(name="shop.nightly", cron="0 3 29 2 *")(lambda: None).enqueue()
        mq.remote_task("shop.pay").using(queue="hidden").enqueue()
        mq.work(timeout=0)
    stage.allow("write topic:shop.queue.default", "describe group:shop")
    monkeypatch.setenv("LOGMQ_SERVER", stage.broker.address)
    monkeypatch.setenv("LOGMQ_USER", "ada")
    monkeypatch.setenv("LOGMQ_PASSWORD", PASSWORD)

    code, printed = run("task", "run", "shop.nightly")
    assert code == 0 and "only its id is shown: User:ada may not read topic:shop.queue.default" in printed
    code, printed = run("task", "rerun", job.uuid)
    assert code == 1 and "you lack the right to read topic:shop.queue.default" in printed
    assert "hidden" not in printed and "expired" not in printed


# -- names that do not exist -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "expected_code", "meant"),
    [
        ("consume ordrs", 1, "orders"),
        ("topic describe Orders", 1, "orders"),
        ("topic describe default", 1, "shop.queue.default"),
        ("topic delete ordesr --yes", 1, "orders"),
        ("topic copy shop.queue.default ordrs --append", 1, "orders"),
        ("schedule list ordrs", 1, "orders"),
        ("schedule run shop.queue.default shop.nightly", 1, "task:shop.nightly"),
        ("schedule delete shop.queue.default task:shop.nigthly", 1, "task:shop.nightly"),
        ("group settings shop --set queue.rate.limit:shop.queue.defalt=5", 2, "default"),
        ("group settings shop --set queue.rate.limit:defalt=5", 2, "default"),
        ("group settings shop --reset queue.rate.limit:defalt", 2, "default"),
        ("group settings billing --set queue.never.skip:ordrs=true", 2, "orders"),
        ("group settings shpo --set queue.key.order=true", 2, "shop"),
        ("group seek shpo orders earliest", 2, "shop"),
        ("task limit crm --rate 2 --application shpo", 2, "shop"),
        ("task cancel make_invoice --yes", 1, "shop.make_invoice"),
        ("task retry shop.make_invoice --application shpo", 1, "shop"),
        ("acl add ada read topic:ordrs --deny", 2, "orders"),
        ("acl add ada read group:shpo", 2, "shop"),
        ("group describe shpo", 1, "shop"),
        ("group jobs shop defualt", 1, "default"),
        ("group pause shpo default", 1, "shop"),
        ("task list --application shpo", 0, "shop"),
        ("task workers --application shpo", 0, "shop"),
        ("task jobs --queue defualt", 1, "default"),
        ("task failures --task make_invoice", 0, "shop.make_invoice"),
        ("schedule set ordrs tick 1 --every 1h", 2, "orders"),
        ("task enqueue make_invoice", 2, "shop.make_invoice"),
        ("task enqueue shop.make_invoice --queue defualt", 2, "default"),
    ],
)
def test_every_kind_of_name_gets_a_suggestion(mq, run, command, expected_code, meant):
    mq.topic("orders").send(b"1")
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    run("schedule", "set", "shop.queue.default", "task:shop.nightly", "{}", "--every", "1d")
    code, printed = run(*command.split())
    assert code == expected_code and printed.count(f"; did you mean {meant}?\n") == 1


@pytest.mark.parametrize("is_terminal", [False, True])
def test_a_person_hears_of_a_typo_that_creates_a_topic(mq, run, monkeypatch, is_terminal):
    mq.topic("orders").send(b"1")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    code, printed = run("produce", "ordrs", "1")
    assert code == 0 and ("did you mean orders?" in printed) == is_terminal


def test_a_name_that_the_user_may_not_see_is_not_suggested(stage, run, monkeypatch):  # noqa: F811
    for topic in "orders", "salaries":
        stage.log.create_topic(topic)
    stage.allow("read topic:orders")
    monkeypatch.setenv("LOGMQ_SERVER", stage.broker.address)
    monkeypatch.setenv("LOGMQ_USER", "ada")
    monkeypatch.setenv("LOGMQ_PASSWORD", PASSWORD)

    assert "did you mean orders?" in run("topic", "describe", "ordrs")[1]
    code, printed = run("topic", "describe", "salarys")
    assert code == 1 and "salaries" not in printed
    stage.allow("describe topic:salaries")
    assert "did you mean salaries?" in run("topic", "describe", "salarys")[1]


def test_a_worker_suggests_the_queue_or_the_group_that_was_meant(mq):
    mq.task(queue="images")(make_invoice)
    mq.topic("orders").handler(group="billing")(lambda event: None)
    with pytest.raises(ValueError, match=r"did you mean images\?"):
        mq.work(queues=["imgaes"], timeout=0)
    with pytest.raises(ValueError, match=r"did you mean billing\?"):
        mq.work(groups=["biling"], timeout=0)


@pytest.mark.parametrize(
    ("typed", "known"),
    [("orders", ["orders", "order"]), ("orders-2", ["orders-1"]), ("mail", ["orders"]), ("shop.mail", ["shop.bill"])],
)
def test_nothing_is_suggested_for_a_known_a_numbered_or_a_different_name(typed, known):
    assert did_you_mean(typed, known) is None
