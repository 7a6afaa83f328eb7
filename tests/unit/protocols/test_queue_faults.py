"""What workers of the text protocol and HTTP see when something goes wrong around their queue. No job is lost."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from tests.contract.transactions import marker, part
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage, http_stage
from tests.unit.protocols.http.queue_calls import QUEUE, counts, listed, move, send, take, tell, values
from tests.unit.protocols.text_session import Session

from logmq.model import TopicPartition
from logmq.storage.engine import Role

DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"


class Job(NamedTuple):
    receipt: str
    attempt: int
    value: str


class HttpWorker:
    def __init__(self, http: HttpStage) -> None:
        self.http = http

    async def take(self, count: int = 1000) -> list[Job]:
        jobs = await take(self.http, count=count, worker="w")
        return [Job(job["receipt"], job["attempt"], job["record"]["value"]) for job in jobs]

    async def tell(self, verb: str, job: Job) -> str:
        """`OK`, or the code of the error."""
        refusal = await tell(self.http, verb, receipt=job.receipt)
        return "OK" if refusal is None else refusal[1]


class TextWorker(HttpWorker):
    async def _ask(self, line: str) -> list[str]:
        session = Session(self.http.context.broker)
        session.connection.data_received(line.encode())
        await eventually(lambda: session.transport.written)
        session.transport.lose()
        return session.transport.written.decode().splitlines()

    async def take(self, count: int = 1000) -> list[Job]:
        *lines, end = await self._ask(f"TAKE mailers emails count={count} worker=w\n")
        assert end == f"END {len(lines)}"
        return [Job(words[1], int(words[2]), words[4]) for words in map(str.split, lines)]

    async def tell(self, verb: str, job: Job) -> str:
        (answer,) = await self._ask(f"{verb} mailers emails {job.receipt}\n")
        return answer.removeprefix("ERR ").split()[0]


@pytest.fixture
async def http(tmp_path: Path) -> AsyncIterator[HttpStage]:
    async with http_stage(tmp_path) as made:
        yield made


@pytest.fixture(params=[TextWorker, HttpWorker])
def worker(request: pytest.FixtureRequest, http: HttpStage) -> HttpWorker:
    return request.param(http)


async def configure(http: HttpStage, name: str, value: Any) -> Any:
    return (await http.client.patch("/groups/mailers/settings", json={"settings": {name: value}})).json()


async def test_the_jobs_of_a_dead_worker_come_back(http: HttpStage, worker: HttpWorker) -> None:
    """All 500 of them, once their lock has expired, although the worker is back under the same name."""
    await send(http, *range(500))
    assert (len(await worker.take()), await worker.take()) == (500, [])
    move(http, 40_000)
    assert [(job.attempt, job.value) for job in await worker.take()] == [(2, str(number)) for number in range(500)]


async def test_a_step_of_the_date_moves_due_times_but_not_locks(http: HttpStage, worker: HttpWorker) -> None:
    """A day forwards, and two days back."""
    await send(http, "now")
    await send(http, "later", delay_ms=3_600_000)
    (first,) = await worker.take()
    http.clock.ms += 86_400_000
    (second,) = await worker.take()
    http.clock.ms -= 2 * 86_400_000
    assert (second.value, await worker.tell("done", first), await worker.tell("done", second)) == ("later", "OK", "OK")


async def test_a_recreated_topic_starts_a_new_queue(http: HttpStage, worker: HttpWorker) -> None:
    """A receipt from the old topic does not finish the new job at the same offset."""
    await send(http, "old")
    (old,) = await worker.take()
    await http.client.delete("/topics/emails")
    assert await worker.tell("done", old) == "LOCK_LOST"
    await send(http, "new")
    assert ([job.value for job in await worker.take()], await worker.tell("done", old)) == (["new"], "LOCK_LOST")


async def test_deleted_messages_are_reported_as_lost(http: HttpStage, worker: HttpWorker) -> None:
    """The later jobs still flow."""
    await send(http, "a", "b")
    await http.client.put(QUEUE)
    await http.client.delete("/topics/emails/records")
    await send(http, "c")
    assert [job.value for job in await worker.take()] == ["c"]
    queue = (await http.client.get(QUEUE)).json()
    assert (queue["counters"]["lost"], len(queue["problems"])) == (2, 1)


async def test_open_and_aborted_transactions_give_no_jobs(http: HttpStage, worker: HttpWorker) -> None:
    """What was sent after the transaction began comes once it has ended."""
    partition = TopicPartition("emails", 0)
    await http.client.post("/topics", json={"name": "emails"})
    await http.broker.append([part(7, 0, "aborted", partition=partition)])
    await send(http, "kept")
    assert await worker.take() == []
    await http.broker.append([marker(7, Role.ABORT, partition=partition)])
    assert [job.value for job in await worker.take()] == ["kept"]


@pytest.mark.parametrize("settings", [None, {"max.message.bytes": 100}], ids=["missing", "too small"])
async def test_a_job_stays_dead_if_its_dead_letter_is_refused(
    http: HttpStage, worker: HttpWorker, settings: Any
) -> None:
    """The queue shows the problem, and the job can be retried."""
    if settings is not None:
        assert (await http.client.post("/topics", json={"name": "failed", "settings": settings})).status_code == 201
    await configure(http, DEAD_LETTER_TOPIC, "failed")
    await send(http, "a")
    assert await worker.tell("reject", *await worker.take()) == "OK"
    (problem,) = (await http.client.get(QUEUE)).json()["problems"]
    assert "failed" in problem
    assert (await counts(http), values((await listed(http, "failed"))["jobs"])) == ((0, 0, 0, 1), ["a"])
    assert await tell(http, "jobs/retry", states=["failed"]) == 1
    assert [(job.attempt, job.value) for job in await worker.take()] == [(1, "a")]


async def test_a_queues_own_topic_cannot_take_its_dead_letters(http: HttpStage) -> None:
    """They would come back as new jobs without end."""
    await send(http, "a")
    await http.client.put(QUEUE)
    assert (await configure(http, DEAD_LETTER_TOPIC, "emails"))["code"] == "INVALID_SETTING"


async def test_a_stopping_broker_ends_long_polls_without_an_error(http: HttpStage) -> None:
    """The worker simply asks again."""
    await http.client.post("/topics", json={"name": "emails"})
    await http.client.put(QUEUE)
    waiting = asyncio.ensure_future(take(http, timeout_ms=60_000))
    await asyncio.sleep(0)
    http.context.stopping.set()
    assert await waiting == []
