"""Queues over the text protocol, on the real broker with a clock that the tests move."""

import asyncio
from base64 import b64decode
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import ANY

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.kafka_session import NOW_MS
from tests.unit.protocols.text_broker import settle, start_broker
from tests.unit.protocols.text_session import Session
from tests.unit.protocols.text_user import Client

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.errors import DiskFull
from logmq.protocols.text.gathering import Gatherer
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.security.rule_filter import EVERY_RULE


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[AdminSession]:
    config = Config(data_dir=tmp_path, authentication="required", superusers=("root",))
    async with admin_session(tmp_path, config) as session:
        session.clock.ms = NOW_MS
        yield session
        await session.broker.stop()


@pytest.fixture
async def broker() -> AsyncIterator[BrokerCore]:
    broker = await start_broker()
    yield broker
    await broker.stop()


def move(site: AdminSession, seconds: int) -> None:
    site.clock.ms += seconds * 1000


async def receipt_of(session: Session, options: bytes = b"") -> bytes:
    return (await session.say(b"TAKE g t %b\n" % options)).split()[1]


def codes(lines: list[str]) -> list[str]:
    return [line.split()[1] if line.startswith("ERR") else line for line in lines]


@pytest.mark.parametrize("format", [b"plain", b"batch"])
async def test_any_payload_reaches_a_worker(broker: BrokerCore, format: bytes) -> None:
    """As it is with its length, or as base64 on one line; also from a SEND that is longer than other commands."""
    session, payload, long = Session(broker), b" a\r\nDONE \x00\xff -- ", b"x -- y=" * 1000
    await session.say(b"CREATE t format=%b\n" % format)
    await session.say(b"WRITE t %d\n%b\nSEND t length=%d\n%b\n" % ((len(payload), payload) * 2))
    assert (await session.say(b"SEND t -- %b\nSEND t --\n" % long)).count(b"OK 0-") == 2
    assert (await session.say(b"TAKE g t\n")).split(b" ", 2)[2] == b"1 %d %b\n" % (len(payload), payload)
    *jobs, end = (await session.say(b"take g t count=9 encoding=base64\n")).splitlines()
    assert ([b64decode(job.split(b" ")[4]) for job in jobs], end) == ([payload, long, b""], b"END 3")
    assert await session.say(b"".join([b"DONE g t %b\n" % job.split()[1] for job in jobs])) == b"OK\n" * 3
    assert await session.say(b"TAKE g t\nTAKE g t count=1\n") == b"NONE\nEND 0\n"


async def test_delays_retries_and_dead_letters(site: AdminSession) -> None:
    """A job comes when it is due, once for each deduplication id, and keeps the reason of its last failure."""
    client = Client(site, "root")
    await client.say("SEND t delay=1m key=a%20b dedup=1 -- a\nSEND t dedup=1 -- b\n", 2)
    assert await client.say("TAKE g t\n") == ["NONE"]
    move(site, 60)
    receipt = (await client.say("TAKE g t\n"))[0].split()[1]
    assert await client.say(f"EXTEND g t {receipt} lock=1h\n") == ["OK"]
    move(site, 3000)
    assert await client.say(f"RETRY g t {receipt} delay=10s\nTAKE g t\n", 2) == ["OK", "NONE"]
    move(site, 10)
    _, receipt, attempt, *_ = (await client.say("TAKE g t worker=w%201\n"))[0].split()
    (running,) = await site.broker.queues.jobs("g", "t", "running")
    assert (attempt, running.worker, running.record.key) == ("2", "w 1", b"a b")
    assert await client.say(f"REJECT g t {receipt} -- delay=1s  is text\n") == ["OK"]
    assert [job.error for job in await site.broker.queues.jobs("g", "t", "failed")] == ["delay=1s  is text"]


async def test_wrong_acknowledgements_are_refused_and_lose_no_job(site: AdminSession) -> None:
    """After the lock expired, while another worker holds the job, for a job never handed out, and twice."""
    first, second = Client(site, "root"), Client(site, "root")
    await first.say("SEND t -- a\nSEND t -- b\n", 2)
    old = (await first.say("TAKE g t\n"))[0].split()[1]
    move(site, 40)
    assert codes(await first.say(f"DONE g t {old}\nDONE g t 0-1-abc\n", 2)) == ["LOCK_LOST", "UNKNOWN_JOB"]
    new = (await second.say("TAKE g t\n"))[0].split()[1]
    lines = f"RETRY g t {old}\nCANCEL g t 0-0\nDONE g t {new}\nDONE g t x\nDONE g t {new}\nCANCEL g t 0-1\n"
    expected = ["LOCK_LOST", "WRONG_JOB_STATE", "OK", "BAD_JOB_ID", "JOB_FINISHED", "OK"]
    assert codes(await first.say(lines, 6)) == expected


async def test_invalid_lines(broker: BrokerCore) -> None:
    """Each gets its error and changes nothing. The bytes of a refused SEND are never taken for commands."""
    session = Session(broker)
    await session.say(b"SEND t -- a\nPRODUCE plain a\nCOMMIT readers t 0\n")
    for line, code in [
        (b"TAKE g", b"MISSING_ARGUMENT"),
        (b"TAKE g t 5", b"UNEXPECTED_ARGUMENT"),
        (b"TAKE g t wait=1s wait=2s", b"UNEXPECTED_ARGUMENT"),
        (b"TAKE g t wait=", b"MISSING_ARGUMENT"),
        (b"TAKE g t wait=30", b"BAD_TIME"),
        (b"TAKE g t wait=-1s", b"BAD_TIME"),
        (b"TAKE g t wait=8d", b"BAD_REQUEST"),
        (b"TAKE g t lock=0", b"BAD_REQUEST"),
        (b"TAKE g t count=0", b"BAD_COUNT"),
        (b"TAKE g t encoding=hex", b"BAD_REQUEST"),
        (b"TAKE g t worker=%0A", b"BAD_REQUEST"),
        (b"TAKE g t/0", b"BAD_TOPIC"),
        (b"TAKE g none wait=1m", b"UNKNOWN_TOPIC"),
        (b"TAKE g __consumer_offsets", b"INTERNAL_TOPIC"),
        (b"TAKE readers t", b"GROUP_IN_USE"),
        (b"DONE g t", b"MISSING_ARGUMENT"),
        (b"DONE g t 0-0", b"BAD_JOB_ID"),
        (b"DONE g t 0-0-1 0-1-1", b"UNEXPECTED_ARGUMENT"),
        (b"DONE other t 0-0-1", b"UNKNOWN_GROUP"),
        (b"RETRY g t 0-0-1 10s", b"UNEXPECTED_ARGUMENT"),
        (b"CANCEL g t 0-9", b"UNKNOWN_JOB"),
        (b"SEND t due=tomorrow -- b", b"BAD_REQUEST"),
        (b"SEND t due=2030-01-31T09:00:00Z delay=1s -- b", b"BAD_REQUEST"),
        (b"SEND t/1 -- b", b"UNKNOWN_PARTITION"),
        (b"SEND plain delay=1s -- b", b"BAD_REQUEST"),
        (b"SEND t/1 length=6\nDROP t", b"UNKNOWN_PARTITION"),
    ]:
        (answer,) = (await session.say(line + b"\n")).splitlines()
        assert answer.split()[:2] == [b"ERR", code], line
    assert (await session.say(b"TAKE g t count=9\n")).endswith(b" 1 1 a\nEND 1\n")


@pytest.mark.parametrize("take", [b"TAKE", b"take"], ids=["gathered", "parsed"])
async def test_done_and_take_together_cost_one_write_and_no_pause(broker: BrokerCore, take: bytes) -> None:
    """Nothing is answered before the DONE is durable, and the TAKE sees its effect."""
    session = Session(broker)
    await broker.groups.settings.alter("g", {"queue.max.in.progress": "1"})
    await session.say(b"PRODUCE t a\nPRODUCE t b\n")
    receipt = await receipt_of(session)
    broker.store.held, session.transport.write_count = True, 0
    assert await session.say(b"DONE g t %b\n%b g t wait=1m\n" % (receipt, take)) == b""
    assert session.transport.reading
    broker.store.held = False
    await broker.store.commit()
    answer = await session.hear()
    assert (answer[:11], answer[-7:], session.transport.write_count) == (b"OK\nJOB 0-5-", b" 1 1 b\n", 1)


async def test_gathered_workers_get_the_answers_that_each_would_get_alone(broker: BrokerCore) -> None:
    """They share one commit. A wrong or repeated receipt, a lost client and an empty queue affect only one of them."""
    gatherer = Gatherer(broker, asyncio.get_running_loop(), SYSTEM_CLOCK)
    workers = [Session(broker, gatherer=gatherer) for _ in range(6)]
    await workers[0].say(b"CREATE t format=batch\n" + b"PRODUCE t x\n" * 6)
    for worker in workers:
        worker.connection.data_received(b"TAKE g t\n")
    receipts = [(await worker.hear()).split()[1] for worker in workers]
    await workers[0].say(b"PRODUCE t y\n" * 4 + b"DONE g t %b\n" % receipts[1])
    receipts[5] = receipts[4]
    for number, (worker, receipt) in enumerate(zip(workers, receipts, strict=True)):
        worker.connection.data_received(b"DONE g t %b\nTAKE g t worker=w%d\n" % (receipt, number))
    workers[2].transport.lose()
    workers[3].connection.data_received(b"PING\n")
    await settle()
    heard = [codes((await worker.hear()).decode().splitlines()) for worker in workers]
    kinds = [[line.split()[0] for line in lines] for lines in heard]
    assert kinds[:4] == [["OK", "JOB"], ["JOB_FINISHED", "JOB"], [], ["OK", "JOB", "PONG"]]
    assert sorted(kinds[4] + kinds[5]) == ["JOB", "JOB_FINISHED", "NONE", "OK"]
    running = {str(job.id): (job.worker, job.attempts) for job in await broker.queues.jobs("g", "t", "running")}
    assert len(running) == 5
    assert running[heard[3][1].split()[1].rpartition("-")[0]] == ("w3", 1)
    assert (broker.metrics.text["DONE"].count, broker.metrics.text["TAKE"].count) == (7, 12)


async def test_done_and_take_for_different_queues_are_not_confused(broker: BrokerCore) -> None:
    """Each goes to the queue that it names."""
    session = Session(broker)
    await session.say(b"PRODUCE t a\nPRODUCE u b\n")
    answer = await session.say(b"DONE g t %b\nTAKE g u\n" % await receipt_of(session))
    assert (answer[:7], answer[-7:]) == (b"OK\nJOB ", b" 1 1 b\n")


async def test_a_gathered_done_is_not_confirmed_if_it_cannot_be_stored(broker: BrokerCore) -> None:
    """The TAKE after it is still answered."""
    session = Session(broker)
    await session.say(b"PRODUCE t a\n")
    receipt = await receipt_of(session)
    broker.store.append_error = DiskFull("no space")
    answer = await session.say(b"DONE g t %b\nTAKE g t\n" % receipt)
    assert codes(answer.decode().splitlines()) == ["UNAVAILABLE", "NONE"]


async def test_a_done_waits_for_earlier_messages_and_shares_a_commit_with_others(broker: BrokerCore) -> None:
    """So a job is never finished before the follow-up job that its worker has sent is stored."""
    session = Session(broker)
    await session.say(b"PRODUCE t a\nPRODUCE t b\n")
    receipts = await receipt_of(session), await receipt_of(session)
    await broker.queues.coordinators.of("g").log.flush()  # or a timer could store the locks among the counted calls
    broker.store.held = True
    await session.say(b"SEND t -- next\nDONE g t %b\nDONE g t %b\n" % receipts)
    assert (await broker.queues.reports_here())[0].running == 2
    broker.store.held = False
    await broker.store.commit()
    broker.store.calls.clear()
    assert await session.hear() == b"OK 0-10\nOK\nOK\n"
    assert len(broker.store.calls) == 1


@pytest.mark.parametrize("ending", ["lost", "eof", "shutdown"])
async def test_a_waiting_take_ends_with_its_client(broker: BrokerCore, ending: str) -> None:
    """Also if more lines have followed it. A job that is released then goes to the worker that is still there."""
    gone = Session(broker)
    holder, live = Session(broker), Session(broker)
    await holder.say(b"PRODUCE t a\n")
    receipt = await receipt_of(holder)
    assert await gone.say(b"PING\nTAKE g t wait=1m\nPING\n") + await gone.say(b"PING\n") == b"PONG\n"
    assert await live.say(b"TAKE g t wait=1m\nQUIT\n") == b""
    assert gone.transport.reading
    {"lost": gone.transport.lose, "eof": gone.connection.eof_received, "shutdown": gone.connection.shutdown}[ending]()
    assert await gone.hear() == {"lost": b"", "eof": b"NONE\nPONG\nPONG\n", "shutdown": b"NONE\n"}[ending]
    await holder.say(b"RETRY g t %b delay=0\n" % receipt)
    assert (await live.hear()).endswith(b" 2 1 a\nBYE\n")


@pytest.mark.parametrize("options", [b"wait=1m", b"wait=1m count=1"])
async def test_ready_jobs_go_to_a_client_that_can_still_read(broker: BrokerCore, options: bytes) -> None:
    """If it has gone instead, they are returned without counting the attempt."""
    lost = Session(broker)
    closing = Session(broker)
    await lost.say(b"PRODUCE t a\n")
    lost.connection.data_received(b"TAKE g t %b\n" % options)
    lost.transport.lose()
    await settle()
    closing.connection.data_received(b"TAKE g t %b\n" % options)
    closing.connection.eof_received()
    assert b" 1 1 a\n" in await closing.hear()
    assert closing.transport.closed


async def test_a_wait_has_an_end_and_a_bound(broker: BrokerCore) -> None:
    """It ends with its time or its topic, and the broker keeps only so much of what the client sends meanwhile."""
    session = Session(broker)
    await session.say(b"CREATE t\nTAKE g t wait=1ms\n")
    await asyncio.sleep(0.005)
    await session.hear()
    assert await session.say(b"TAKE g t wait=1m\n") + await session.say(b"x" * 70_000) == b""
    assert not session.transport.reading
    await Session(broker).say(b"DROP t\n")
    await broker.queues.tidy()
    assert (await session.hear()).startswith(b"ERR UNKNOWN_TOPIC")


async def test_a_worker_that_loses_its_rights_while_it_waits_gets_no_job(site: AdminSession) -> None:
    """The job stays ready for the others."""
    root, alice = Client(site, "root"), Client(site, "alice")
    await root.say("CREATE t\nTAKE g t\n", 2)
    await site.allow("allow alice read group:g", "allow alice read topic:t")
    await alice.say("TAKE g t wait=1m\n", 0)
    await settle()
    await site.context.security.rules.remove([EVERY_RULE])
    await root.say("PRODUCE t secret\n")
    assert codes(await alice.hear()) == ["NOT_AUTHORIZED"]
    assert codes(await alice.say("DONE g t 0-0-1\nTAKE g t\n", 2)) == ["NOT_AUTHORIZED"] * 2
    assert (await root.say("TAKE g t\n"))[0].endswith(" 1 6 secret")


async def test_send_counts_against_the_produce_quota(site: AdminSession) -> None:
    """A client cannot get around it by disconnecting."""
    client = Client(site, "root")
    await site.context.security.quotas.change({None: {"produce": 1000}})
    assert await client.say(f"SEND t -- {'x' * 1000}\nSEND t -- b\n") == ["OK 0-0"]
    client.transport.lose()
    await client.connection._task
    assert await Client(site, "root").say("TAKE g t count=9\n", 2) == [ANY, "END 1"]


async def test_taking_counts_against_the_fetch_quota(site: AdminSession) -> None:
    """A worker above its quota waits without holding a job."""
    client = Client(site, "root")
    await client.say(f"PRODUCE t {'x' * 2000}\nPRODUCE t b\n", 2)
    await site.context.security.quotas.change({None: {"fetch": 1990}})
    receipt = (await client.say("TAKE g t\n"))[0].split()[1]
    assert await client.say(f"DONE g t {receipt}\nTAKE g t\n") == ["OK"]
    await settle()
    assert (await site.broker.queues.reports_here())[0].running == 0
    move(site, 1)
    await eventually(lambda: client.transport.written.endswith(b" 1 1 b\n"))
