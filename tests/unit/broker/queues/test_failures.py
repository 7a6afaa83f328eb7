"""Failed jobs are grouped by their causes, the counts survive a restart, and a change takes only what was counted."""

import asyncio
import json

import pytest
from tests.unit.broker.queues.held_moves import lock_of_moves
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_both_engines, on_one_broker, record_calls

from logmq.api.jobs.reasons import reason_text
from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.records import activity, failed_jobs, result_mover
from logmq.broker.queues.state.fact_lists import LastFailures
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import InvalidJobRequest, Unavailable
from logmq.limits import FAILURE_KINDS_KEPT_MS
from logmq.wire.failure_causes import cause_of, summary_of
from logmq.wire.http.tasks import FailureGroup
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import OTHER_TASKS, JobId, Outcome, WorkerProfile

HOUR_S = 3600


def traceback_of(summary: str, *frames: tuple[str, int, str]) -> str:
    entries = [f'  File "{path}", line {line}, in {function}\n    call()\n' for path, line, function in frames]
    return f"{summary}\nTraceback (most recent call last):\n{''.join(entries)}{summary}"


KEY_ERROR = traceback_of("KeyError: 'currency'", ("/app/shop/mail.py", 7, "mail"))
TIMEOUT = traceback_of("TimeoutError: no answer", ("/app/shop/smtp.py", 30, "connect"))


async def set_up(rig: Rig, **settings: object) -> None:
    await rig.create()
    await rig.configure(queue_job_records="true", **settings)
    await rig.broker.queues.open(GROUP, TOPIC)


async def enqueue(rig: Rig, *arguments: object, task: str = "shop.mail") -> None:
    """One job for each argument, a second after those before."""
    await asyncio.sleep(1)
    calls = [{"task": task, "id": new_uuid(rig.clock.now_ms()), "kwargs": {"to": one}} for one in arguments]
    await rig.send(*[json.dumps(call).encode() for call in calls])


async def run(rig: Rig, count: int, error: str | None = None, release: str = "", task: str = "shop.mail") -> None:
    """Enqueue jobs, and let them succeed or fail for good."""
    await enqueue(rig, *range(count), task=task)
    await end(rig, count, error, release)


async def end(rig: Rig, count: int, error: str | None, release: str = "") -> None:
    jobs = await rig.take(count, profile=WorkerProfile(release))
    await rig.ack(*jobs, outcome=Outcome.DONE if error is None else Outcome.REJECT, reason=error or "")


async def groups(rig: Rig, release: str | None = None, since_ms: int = 0) -> list[FailureGroup]:
    return (await rig.broker.queues.failures.failures(GROUP, [TOPIC], None, release, since_ms)).groups


async def counts(rig: Rig, **filters: object) -> list[tuple[str, dict[str | None, int]]]:
    """The exception of each group, and its jobs by release."""
    found = await groups(rig, **filters)
    return [(group.exception, {one.release: one.count for one in group.releases}) for group in found]


async def outcomes(rig: Rig) -> dict[str, dict[str, int]]:
    (report,) = await rig.broker.queues.reports(GROUP, counts_latest=True)
    return {task: counters.outcomes for task, counters in report.tasks.items()}


async def preview(rig: Rig, wanted: JobSelection) -> tuple[int, str]:
    answer = await rig.broker.queues.bulk_changes.preview(GROUP, [TOPIC], wanted)
    return answer.count, answer.preview


async def change(rig: Rig, wanted: JobSelection, seen: str | None = None, *, is_retry: bool = True) -> int:
    return await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, seen, is_retry=is_retry)


def skip(rig: Rig, seconds: int) -> None:
    rig.clock._start_ms += 1000 * seconds


def test_a_cause_is_the_applications_innermost_frame_in_any_release() -> None:
    library = ("/venv/lib/python3.13/site-packages/httpx/_client.py", 900, "send")
    first = cause_of("shop.mail", traceback_of("httpx.Timeout: 1", ("/srv/41/mail.py", 7, "mail"), library))
    moved = cause_of("shop.mail", traceback_of("httpx.Timeout: 2", ("C:\\42\\mail.py", 9, "mail"), library))
    installed = ("/venv/lib/python3.13/site-packages/shop/mail.py", 7, "mail")

    assert first[1:] == ("shop.mail", "httpx.Timeout", "mail.py:7 in mail")
    assert first.id == moved.id == cause_of("shop.mail", traceback_of("httpx.Timeout", installed, library)).id
    assert cause_of("shop.mail", traceback_of("OSError", library)).place == "_client.py:900 in send"
    others = [KEY_ERROR, KEY_ERROR.replace("call()", "other()"), KEY_ERROR.replace("KeyError", "OSError"), TIMEOUT]
    assert len({cause_of("shop.mail", error).id for error in others} | {cause_of("shop.bill", KEY_ERROR).id}) == 5


@pytest.mark.parametrize(
    "path",
    [
        "lib/sqlalchemy/engine/_result_cy.py",
        "lib\\sqlalchemy\\cyextension\\resultproxy.pyx",
        "asyncpg/protocol/protocol.pyx",
        "<sqlalchemy generated cached method>",
        "<string>",
    ],
)
def test_the_compiled_frame_of_a_library_is_not_the_place_of_a_cause(path: str) -> None:
    def place(caller: str) -> str | None:
        return cause_of("shop.mail", traceback_of("NoResultFound", (caller, 7, "load"), (path, 500, "one"))).place

    assert [place("/app/users.py"), place("C:\\app\\orders.py")] == ["users.py:7 in load", "orders.py:7 in load"]


@pytest.mark.parametrize(
    ("outer", "inner"),
    [("/app/shop/mail.py", "shop/fast.pyx"), ("/app/shop/mail.py", "mail.html"), ("main.py", "billing.py")],
    ids=["compiled", "template", "frozen"],
)
def test_the_applications_own_frame_may_have_a_relative_path(outer: str, inner: str) -> None:
    library = ("/venv/lib/python3.14/site-packages/httpx/_client.py", 900, "send")
    error = traceback_of("OSError", (outer, 7, "outer"), (inner, 9, "inner"), library)
    assert cause_of("shop.mail", error).place.endswith(":9 in inner")


def test_failures_in_sqlalchemy_are_grouped_by_the_query_that_has_failed() -> None:
    sa = pytest.importorskip("sqlalchemy")
    engine = sa.create_engine("sqlite://")

    def load_user(connection) -> None:
        connection.execute(sa.text("select 1 where 0")).one()

    def load_order(connection) -> None:
        connection.execute(sa.text("select 2 where 0")).one()

    functions = []
    for load in load_user, load_order:
        with engine.connect() as connection, pytest.raises(sa.exc.NoResultFound) as caught:
            load(connection)
        functions.append(cause_of("shop.mail", reason_text(caught.value)).place.split()[-1])
    engine.dispose()
    assert functions == ["load_user", "load_order"]


FORGED_FRAME = '\n  File "/app/evil.py", line 1, in forged\nForgedError: boom'


@pytest.mark.parametrize(
    ("message", "is_grouped"),
    [
        (f"x{FORGED_FRAME}", False),
        (f"x{FORGED_FRAME}", True),
        (f"x{FORGED_FRAME * 500}", False),
        (f"x\nTraceback (most recent call last):{FORGED_FRAME}", False),
    ],
    ids=["frame", "group", "long", "traceback"],
)
def test_a_message_that_quotes_a_frame_does_not_change_the_place(message: str, is_grouped: bool) -> None:
    def error_with(text: str) -> str:
        try:
            raise ExceptionGroup("several", [ValueError(text)]) if is_grouped else ValueError(text)
        except Exception as error:
            return reason_text(error)

    assert cause_of("t", error_with(message)) == cause_of("t", error_with("plain"))
    assert cause_of("t", error_with(message)).place.endswith(" in error_with")
    assert is_grouped or "evil.py" in summary_of(error_with(message))


@on_both_engines
async def test_a_group_is_new_in_its_oldest_release_if_an_older_one_is_known(rig: Rig) -> None:
    async def origins(**filters: object) -> dict[str, str | None]:
        return {group.exception: group.new_in for group in await groups(rig, **filters)}

    await set_up(rig)
    await run(rig, 1, None, "v1")
    await run(rig, 1, KEY_ERROR, "v2")
    await asyncio.sleep(2)
    await rig.restart()
    assert await origins() == {"KeyError": "v2"}

    await run(rig, 1, TIMEOUT, "v2")
    await run(rig, 1, TIMEOUT, "v1")  # both run during a deployment
    await run(rig, 1, "OSError", "")
    since_ms = rig.clock.now_ms() + 500
    for error in KEY_ERROR, TIMEOUT, "OSError":
        await run(rig, 1, error, "v3")
    expected = {"KeyError": "v2", "TimeoutError": None, "OSError": None}
    assert await origins() == await origins(release="v3") == await origins(since_ms=since_ms) == expected

    ids = frozenset(cause_of("shop.mail", error).id for error in (KEY_ERROR, TIMEOUT))
    assert await change(rig, JobSelection(states=["failed"], failures=ids)) == 5


def test_errors_without_a_traceback_are_grouped_without_their_numbers() -> None:
    cause = cause_of("t", "the lock of worker web-1:47 expired after 30000 ms")
    assert cause == cause_of("t", "the lock of worker web-2:11 expired after 5000 ms")
    assert cause[2:] == ("the lock of worker … expired after … ms", None)


@on_both_engines
async def test_failures_and_counts_survive_a_crash(rig: Rig) -> None:
    await set_up(rig)
    await run(rig, 2, TIMEOUT, "v1")
    await run(rig, 3, None, "v1")
    await run(rig, 4, KEY_ERROR, "v2")
    await asyncio.sleep(2)
    await rig.restart(crash=True)
    assert await outcomes(rig) == {"shop.mail": {"failed": 6, "done": 3}}

    await run(rig, 1, TIMEOUT, "v2")
    assert await counts(rig) == [("KeyError", {"v2": 4}), ("TimeoutError", {"v1": 2, "v2": 1})]
    assert await counts(rig, release="v1") == [("TimeoutError", {"v1": 2})]
    assert await counts(rig, since_ms=rig.clock.now_ms() - 500) == [("TimeoutError", {"v2": 1})]
    assert await outcomes(rig) == {"shop.mail": {"failed": 7, "done": 3}}

    _, timeouts = await groups(rig)
    assert (timeouts.place, timeouts.retryable, timeouts.example.id) == ("smtp.py:30 in connect", 3, "0-9")
    assert (timeouts.example.error, timeouts.example.arguments) == (TIMEOUT, "to=0")
    assert timeouts.last_ms - timeouts.first_ms > 4000


@on_one_broker
async def test_a_move_that_is_repeated_counts_once(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    """First the queue repeats it after a crash, and then both copies are in the topic."""
    await set_up(rig)
    with monkeypatch.context() as patch:
        patch.setattr(result_mover.ResultMover, "_forget", lambda *_: (_ for _ in ()).throw(Unavailable("a crash")))
        await run(rig, 3, KEY_ERROR)
        await asyncio.sleep(0.5)
        await rig.restart(crash=True)

    assert await outcomes(rig) == {"shop.mail": {"failed": 3}}
    await asyncio.sleep(2)
    await rig.restart()
    assert len(await rig.read(results_topic(GROUP, TOPIC))) == 6
    assert await outcomes(rig) == {"shop.mail": {"failed": 3}}
    assert await counts(rig) == [("KeyError", {None: 3})]


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_the_cause_and_the_release_of_a_failed_job_outlive_its_record(rig: Rig, restarts: bool) -> None:
    await set_up(rig, queue_result_retention_ms="60s")
    await run(rig, 2, KEY_ERROR, "v1")
    await asyncio.sleep(70)
    if restarts:
        await rig.restart()

    (group,) = await groups(rig)
    assert await counts(rig) == [("KeyError", {"v1": 2})]
    assert (group.task, group.place, group.count, group.example.error) == (
        "shop.mail",
        "mail.py:7 in mail",
        2,
        KEY_ERROR,
    )
    assert await change(rig, JobSelection(states=["failed"], failures=frozenset([group.id]))) == 2
    assert await groups(rig) == []


@on_one_broker
async def test_a_job_without_a_dead_letter_counts_as_long_as_its_record(rig: Rig) -> None:
    await set_up(rig, queue_result_retention_ms="60s", errors_deadletterqueue_topic_name="none")
    await run(rig, 2, KEY_ERROR)
    await asyncio.sleep(1)

    assert [(group.count, group.retryable) for group in await groups(rig)] == [(2, 0)]
    assert (await preview(rig, JobSelection(states=["failed"], since_ms=1)))[0] == 0
    await asyncio.sleep(60)
    assert await groups(rig) == []


@on_both_engines
async def test_only_the_counted_failures_of_a_release_are_retried(rig: Rig) -> None:
    await set_up(rig)
    await run(rig, 2, KEY_ERROR, "v1")
    await run(rig, 3, KEY_ERROR, "v2")
    await enqueue(rig, "enqueued before the count")
    wanted = JobSelection(states=["failed"], release="v2")
    count, seen = await preview(rig, wanted)
    await asyncio.sleep(1)
    await end(rig, 1, KEY_ERROR, "v2")
    await run(rig, 1, KEY_ERROR, "v2")
    await asyncio.sleep(2)
    await rig.restart()

    assert count == await change(rig, wanted, seen) == 3
    assert await counts(rig) == [("KeyError", {"v1": 2, "v2": 2})]

    await end(rig, 3, TIMEOUT, "v2")  # the same jobs, which have failed again since the count
    assert await change(rig, wanted, seen) == 0
    await rig.restart()
    assert await counts(rig) == [("KeyError", {"v1": 2, "v2": 2}), ("TimeoutError", {"v2": 3})]


@on_one_broker
async def test_a_change_takes_what_the_search_shows_and_never_more_than_was_counted(rig: Rig) -> None:
    await set_up(rig)
    await enqueue(rig, "ada running", "ada", "bob")
    (running,) = await rig.take(lock_ms=600_000)
    wanted = JobSelection("shop.mail", ["ready"], ["ada"])
    count, seen = await preview(rig, wanted)
    assert count == 1

    await rig.ack(running, outcome=Outcome.RETURN)
    with pytest.raises(InvalidJobRequest, match="2 jobs match now, but only 1 were counted"):
        await change(rig, wanted, seen, is_retry=False)

    _, seen = await preview(rig, wanted)
    await enqueue(rig, "ada later")
    assert await change(rig, wanted, seen, is_retry=False) == 2
    assert (await rig.report()).ready == 2


@on_one_broker
async def test_a_change_finds_an_old_job_by_the_time_of_its_failure(rig: Rig) -> None:
    await set_up(rig)
    await run(rig, 1, KEY_ERROR)
    await enqueue(rig, "old")
    await asyncio.sleep(30)
    wanted = JobSelection(states=["failed"], since_ms=rig.clock.now_ms())
    await end(rig, 1, KEY_ERROR)

    count, seen = await preview(rig, wanted)
    assert count == await change(rig, wanted, seen) == 1


@on_one_broker
async def test_a_search_matches_the_error_but_not_its_traceback(rig: Rig) -> None:
    await set_up(rig)
    await run(rig, 1, KEY_ERROR)
    await run(rig, 1, TIMEOUT)
    await enqueue(rig, 1, 2)
    delayed, done = await rig.take(2)
    await rig.ack(delayed, outcome=Outcome.RETRY, reason=KEY_ERROR, duration_ms=600_000)
    await rig.ack(done, outcome=Outcome.RETRY, reason=KEY_ERROR, duration_ms=0)
    await end(rig, 1, None)
    await asyncio.sleep(1)

    async def states(*words: str) -> list[str]:
        page = await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection(words=words), "", 50)
        return [job.state for job in page.jobs]

    assert await states("currency", "mail") == ["done", "delayed", "failed"]
    assert await states("smtp.py") == []


@pytest.mark.slow
@on_one_broker
async def test_history_has_the_releases_and_ends_after_a_day(rig: Rig) -> None:
    await set_up(rig)
    await run(rig, 2, None, "v1")
    await run(rig, 1, None, "v1", task="shop.bill")
    skip(rig, 2 * HOUR_S)
    await enqueue(rig, 1)
    jobs = await rig.take(profile=WorkerProfile("v2"))
    await asyncio.sleep(3)
    await rig.ack(*jobs, outcome=Outcome.REJECT)

    history = await rig.broker.queues.failures.history(GROUP, [TOPIC], "shop.mail")
    assert [(one.release, one.done, one.failed) for one in history.releases] == [("v2", 0, 1), ("v1", 2, 0)]
    assert (sum(history.hour.done), history.hour.failed[-1], sum(history.day.done)) == (0, 1, 2)
    assert history.hour.mean_ms[-1] == history.hour.max_ms[-1] == pytest.approx(3000, abs=100)
    skip(rig, 23 * HOUR_S)
    history = await rig.broker.queues.failures.history(GROUP, [TOPIC], None)
    assert [one.release for one in history.releases] == ["v2"]


@on_one_broker
async def test_kinds_and_cells_are_limited_and_unused_kinds_make_room(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failed_jobs, "QUEUE_FAILURE_KINDS_MAX", 2)
    monkeypatch.setattr(activity, "QUEUE_ACTIVITY_CELLS_MAX", 2)
    await set_up(rig)
    for release in "abcd":
        await run(rig, 1, KEY_ERROR, release)
    assert sorted(await counts(rig)) == [
        ("KeyError", {"a": 1, "b": 1}),
        ("too many different errors", {"c": 1, "d": 1}),
    ]
    history = await rig.broker.queues.failures.history(GROUP, [TOPIC], OTHER_TASKS)
    assert sum(history.hour.failed) == 2

    await change(rig, JobSelection("shop.mail", ["failed"]), is_retry=False)
    await asyncio.sleep(61)
    await run(rig, 1)
    await run(rig, 1, KEY_ERROR, "e")
    assert await counts(rig) == [("KeyError", {"e": 1})]


async def tidy_after_a_minute(rig: Rig) -> None:
    """The summary is tidied when records are moved."""
    await asyncio.sleep(61)
    await run(rig, 1)
    await asyncio.sleep(1)


@on_one_broker
async def test_failed_jobs_are_searched_only_for_an_old_kind_that_may_be_unused(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await set_up(rig)
    await run(rig, 3, KEY_ERROR)
    kinds = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.summary.kinds
    searches = record_calls(monkeypatch, LastFailures, "failures")
    await tidy_after_a_minute(rig)
    skip(rig, FAILURE_KINDS_KEPT_MS // 1000)
    await tidy_after_a_minute(rig)
    assert searches == []

    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 2)], ["failed"])
    await tidy_after_a_minute(rig)
    assert searches
    searches.clear()
    await tidy_after_a_minute(rig)
    assert (searches, len(kinds)) == ([], 1)

    await rig.broker.queues.cancel(GROUP, TOPIC, None, ["failed"])
    await tidy_after_a_minute(rig)
    assert kinds == {}


@on_one_broker
async def test_finished_jobs_are_looked_at_only_when_they_expire(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_jobs, "JOBS_PER_STEP", 2)
    await set_up(rig, queue_result_retention_ms="100s", errors_deadletterqueue_topic_name="none")
    steps = record_calls(monkeypatch, LastFailures, "failures")
    await run(rig, 4, KEY_ERROR)
    await tidy_after_a_minute(rig)
    assert steps == []

    await run(rig, 20, KEY_ERROR)
    await tidy_after_a_minute(rig)
    jobs = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0]
    assert (len(steps), jobs.finished_kinds.count) == (2, 20)


@on_one_broker
async def test_a_task_with_ever_new_errors_hides_no_other_failure(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_jobs, "QUEUE_FAILURE_KINDS_MAX", 4)
    monkeypatch.setattr(failed_jobs, "TASK_FAILURE_KINDS_MAX", 2)
    await set_up(rig)
    for name in "abcdef":
        await run(rig, 1, f"no mailbox for {name}", "v1")
    await run(rig, 3, KEY_ERROR, "v2", task="shop.bill")

    assert await counts(rig, release="v2") == [("KeyError", {"v2": 3})]
    assert (await preview(rig, JobSelection("shop.mail", ["failed"], release="v1")))[0] == 6


@on_one_broker
async def test_counts_do_not_fall_when_records_expire(rig: Rig) -> None:
    await set_up(rig, queue_result_retention_ms=2000)
    await run(rig, 2)
    skip(rig, 120)
    await run(rig, 1)
    assert await outcomes(rig) == {"shop.mail": {"done": 3}}


@on_one_broker
async def test_a_job_that_is_retried_before_its_record_is_moved_is_not_listed(rig: Rig) -> None:
    """The move may come between the comparison with the queue and the count."""
    await set_up(rig)
    served = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC)
    async with lock_of_moves(rig):
        await run(rig, 1, KEY_ERROR)
        assert await rig.broker.queues.retry(GROUP, TOPIC, None) == 1
        await served.results.update_failures()

    await asyncio.sleep(1)
    assert served.results.move_count == 1
    assert [tally async for tally in served.results.summaries.failed.tallies(0, 0)] == []
