"""All protocols draw from one account for data in transit. Its time stands still unless a test moves it."""

import asyncio
from contextlib import contextmanager

import msgspec
import pytest
from msgspec.structs import replace
from starlette.responses import Response
from tests.support.waiting import eventually, turns
from tests.unit.protocols.http.connection_session import HttpConnectionSession
from tests.unit.protocols.http.connection_session import request as http_request
from tests.unit.protocols.http.http_session import http_stage, scraped
from tests.unit.protocols.kafka.kafka_session import NOW_MS, Stage, batch, encode_request, fetch_fields, produce_fields
from tests.unit.protocols.kafka.stream_worker import Worker, send
from tests.unit.protocols.kafka.text_client import Nc
from tests.unit.protocols.text_session import ManualTime

from logmq.api.kafka.link import framed
from logmq.broker.queues.operations.job_watcher import JobWatcher
from logmq.broker.queues.records.result_mover import ResultMover
from logmq.limits import KIB, MIB, READ_SIZE, TRANSIT_PATIENCE_S
from logmq.model import Format
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, encode
from logmq.runtime.transit import Share, Transit, Upload
from logmq.wire.job_messages import STREAM_JOBS, JobsRequest
from logmq.wire.jobs import TakeRequest
from logmq.wire.key_messages import LOOK_UP_KEY, KeyRequest, KeyResponse, NewJobWatch
from logmq.wire.protocol import PROTOCOL

SIZE = 8 * MIB
LARGE = b"x" * (200 * KIB)
RESULT = b'"%b"' % LARGE
QUEUE = "/groups/g/queues/t"


@pytest.fixture
def time():
    return ManualTime()


@pytest.fixture
def transit(time):
    return Transit(SIZE, SIZE // 2, time.loop)


@pytest.fixture
async def http(tmp_path, transit):
    async with http_stage(tmp_path) as made:
        made.broker.broker.transit = transit
        await made.broker.topics.create("t", format=Format.BATCH, partition_count=1)
        yield made
        await made.broker.stop()


@pytest.fixture
def staged(http):
    context = http.context
    return Stage(http.broker, context.security, context.config, http.clock)


def filling(line):
    share = Share(line)
    share.hold(SIZE // 2)
    return share


@contextmanager
def congested(line):
    """Fill a line of uploads, and its spare memory too."""
    with filling(line), Upload(line, bool) as overtaking:
        overtaking.admits(0, 130 * KIB)
        overtaking.admits(SIZE, 130 * KIB)
        yield


async def in_two_pieces(body):
    yield body[:-1]
    yield body[-1:]


async def fetched_size(session):
    response = await session.ask("fetch", 11, **fetch_fields("t", {0: 0}, partition_max_bytes=SIZE))
    return len(response.responses[0].partitions[0].records or b"")


async def test_shares_are_admitted_in_turn_unless_they_leave(transit):
    shares = [Share(transit.answers) for _ in range(3)]
    with filling(transit.answers):
        waits = [asyncio.create_task(share.wait(10 * SIZE)) for share in shares]
        await turns(2)
        waits[0].cancel()
        shares[0].release()
    await waits[1]
    assert not waits[2].done()

    shares[1].release()
    await waits[2]


async def test_what_waits_for_the_storage_is_never_overdue(time):
    transit = Transit(SIZE, SIZE, time.loop, is_storage_behind=lambda: True)
    with filling(transit.decoding), filling(transit.answers):
        time.advance(10 * TRANSIT_PATIENCE_S)
        assert (transit.decoding.is_full, transit.answers.is_full) == (True, False)


async def test_readers_that_do_not_read_get_less_and_hold_nobody_up(staged, transit):
    for _ in range(10):
        await send(staged, LARGE)
    stuck = [staged.session() for _ in range(30)]
    sizes = []
    for session in stuck:
        session.transport.room = 1000
        sizes.append(await fetched_size(session))
        assert not transit.answers.is_full
    assert sizes[0] > 3 * READ_SIZE
    assert 0 < await fetched_size(staged.session()) <= READ_SIZE

    stuck.pop().transport.read()
    for session in stuck:
        session.transport.lose()
    assert transit.size == 0


def read_in_every_protocol(http, staged):
    return asyncio.gather(
        fetched_size(staged.session()),
        http.read("t"),
        Nc(staged).say("CONSUME t 0\n"),
        http.client.post(f"{QUEUE}/take"),
        Worker(staged.session()).start(1),
    )


async def test_the_large_answers_of_all_protocols_wait_in_one_line(http, staged, transit):
    await send(staged, LARGE, LARGE)
    await http.broker.queues.open("g", "t")
    with filling(transit.answers):
        reading = read_in_every_protocol(http, staged)
        await eventually(lambda: len(transit.answers.waiting) == 5)
        assert (await scraped(http)).value("logmq_transit_waiting") == 5

    size, page, lines, taken, worker = await reading
    assert (size, len(page["records"]), len(lines)) == (len(batch(LARGE, LARGE)), 2, 1)
    assert len(taken.json()["jobs"]) == len(await worker.values(1)) == 1
    assert not transit.answers.is_full


async def test_small_answers_never_wait(http, staged, transit):
    await http.broker.topics.create("c", format=Format.BATCH, overrides={"cleanup.policy": "compact"})
    await http.post("c", b'{"key": "k", "value": "v"}', headers={"content-type": "application/jsonl"})
    await send(staged, b"a", b"b")
    await http.broker.queues.open("g", "t")
    with filling(transit.answers):
        size, page, lines, taken, worker = await read_in_every_protocol(http, staged)
        assert (size, len(page["records"]), lines) == (len(batch(b"a", b"b")), 2, ["MESSAGE 0 1 a"])
        assert len(taken.json()["jobs"]) == len(await worker.values(1)) == 1
        for path in ("/topics/c/keys/k", "/topics/c/keys/k/records", "/topics/t/records/0", f"{QUEUE}/jobs/0-0"):
            assert (await http.client.get(path)).is_success
    assert transit.size == 0


async def test_a_small_batch_that_expands_a_lot_waits_for_memory(http, staged, transit):
    compressed = encode([BatchRecord(0, NOW_MS, None, LARGE)], compression=Compression.GZIP)
    await staged.session().ask("produce", 9, **produce_fields("t", compressed))
    with filling(transit.answers):
        reading = asyncio.gather(http.read("t"), Nc(staged).say("CONSUME t 0\n"))
        await eventually(lambda: len(transit.answers.waiting) == 2)
        assert await fetched_size(staged.session()) == len(compressed)  # Kafka's clients decompress it themselves
    await reading


async def test_a_read_ends_if_its_client_leaves_while_it_waits_for_memory(staged, transit):
    await send(staged, LARGE)
    text = Nc(staged)
    with filling(transit.answers):
        text.connection.data_received(b"CONSUME t 0\n")
        await eventually(lambda: transit.answers.waiting)
        text.transport.lose()
        await turns(2)
    await eventually(lambda: text.connection._task is None and transit.size == 0)


async def test_few_lookups_of_a_topic_read_without_memory_at_a_time(transit):
    may_end = asyncio.Event()
    topics_read = []

    async def look_up(topic):
        async def read(_size_max):
            topics_read.append(topic)
            await may_end.wait()

        with Share(transit.answers) as share:
            await share.load(read, lambda _: 0, topic=topic)

    with filling(transit.answers):
        lookups = asyncio.gather(*map(look_up, ["crowded"] * 100 + ["quiet"]))
        await turns(5)
        assert topics_read == ["crowded"] * 4 + ["quiet"]
        assert transit.waiting_count == 96
        may_end.set()
        await lookups


READERS = {
    "kafka": lambda _, staged: fetched_size(staged.session()),
    "text": lambda _, staged: Nc(staged).say("CONSUME t 0\n"),
    "http": lambda http, _: http.read("t"),
}


@pytest.mark.parametrize("protocol", READERS)
async def test_few_readers_of_a_cold_topic_hold_a_batch_without_memory(http, staged, transit, monkeypatch, protocol):
    """Each reads a whole batch to learn its size, and then makes way for the next while it waits for memory."""
    await send(staged, LARGE)
    store = http.broker.broker.records
    read_from_disk = store.read
    running = []
    counts = []

    async def read(*arguments, **options):
        running.append(arguments)
        counts.append(len(running))
        await turns(50)
        chunk = await read_from_disk(*arguments, **options)
        running.pop()
        return chunk

    monkeypatch.setattr(store, "read_nowait", lambda *_, **__: None)
    monkeypatch.setattr(store, "read", read)
    with filling(transit.answers):
        reading = asyncio.gather(*[READERS[protocol](http, staged) for _ in range(10)])
        await eventually(lambda: len(transit.answers.waiting) == 10)
        count_max = max(counts)
    assert all(await reading)
    assert count_max == 4


async def test_a_consumer_with_a_backlog_of_small_batches_waits_too(staged, transit):
    for _ in range(10):
        await send(staged, b"x" * 50_000)
    with filling(transit.answers):
        reading = asyncio.create_task(fetched_size(staged.session()))
        await eventually(lambda: transit.answers.waiting)
    assert await reading > 500_000


async def test_the_history_of_a_key_gets_smaller_pages_in_turn(http, transit):
    for _ in range(4):
        await http.post("t", b'{"key": "k", "value": %b}' % RESULT, headers={"content-type": "application/jsonl"})
    with filling(transit.answers):
        reading = asyncio.create_task(http.client.get("/topics/t/keys/k/records"))
        await eventually(lambda: transit.answers.waiting or reading.done())
        assert not reading.done()

    assert 0 < len((await reading).json()["records"]) < 4
    assert transit.size == 0


async def test_the_large_requests_of_all_protocols_wait_in_one_line(http, staged, transit):
    kafka = staged.session()
    request = encode_request("produce", 9, produce_fields("t", batch(LARGE)))
    text = Nc(staged)
    with congested(transit.uploads):
        kafka.receive(request[:1000])
        text.connection.data_received(b"PRODUCE t " + LARGE)
        posting = asyncio.gather(
            http.post("t", in_two_pieces(LARGE)),
            http.post("t", in_two_pieces(b'{"value": %b}' % RESULT), headers={"content-type": "application/jsonl"}),
        )
        await eventually(lambda: len(transit.uploads.paused) == 4)
        assert not kafka.transport.reading and not text.transport.reading
        await send(staged, b"small")

    await eventually(lambda: kafka.transport.reading and text.transport.reading)
    kafka.receive(request[1000:])
    await asyncio.gather(kafka.response(), text.say("\n"), posting)
    assert (await http.read("t"))["last_stable_offset"] == 5
    assert transit.size == 0


async def test_outcomes_heartbeats_and_empty_fetches_never_wait(http, staged, transit):
    await send(staged, b"a", b"b")
    worker = await Worker(staged.session()).start(1)
    (job,) = (await http.client.post(f"{QUEUE}/take")).json()["jobs"]
    result = LARGE.decode() * 2
    with congested(transit.uploads), filling(transit.decoding), filling(transit.answers):
        await staged.session().ask("fetch", 11, **fetch_fields("t", {0: 2}))
        await worker.ask(limit=1)
        worker.session.transport.pause_reading = lambda: pytest.fail("an outcome had to wait")
        assert (await worker.ask(replace(worker.done(0), json=RESULT), limit=1)).refusals == [None]
        assert (await http.client.post(f"{QUEUE}/done", json={"receipt": job["receipt"], "result": result})).is_success
    await eventually(lambda: transit.size == 0)


async def test_results_that_wait_for_the_disk_hold_up_no_other_outcome(http, staged, transit):
    await send(staged, *[b"job"] * 13)
    workers = [await Worker(staged.session()).start(1) for _ in range(12)]
    (job,) = (await http.client.post(f"{QUEUE}/take")).json()["jobs"]
    staged.broker.held = True
    for worker in workers:
        worker.session.transport.pause_reading = lambda: pytest.fail("an outcome had to wait")
        worker.send(replace(worker.done(0), json=b'"%b"' % (2 * LARGE)), limit=1)
    size = transit.size
    assert size > SIZE

    body = {"receipt": job["receipt"], "result": LARGE.decode()}
    finishing = asyncio.create_task(http.client.post(f"{QUEUE}/done", json=body))
    await eventually(lambda: transit.size > size or transit.waiting_count)
    assert not transit.waiting_count
    staged.broker.held = False
    await staged.broker.commit()
    assert (await finishing).is_success


async def test_few_jobs_start_until_large_results_are_moved(http, staged, monkeypatch):
    may_move = asyncio.Event()
    move = ResultMover._move

    async def held_move(results):
        await may_move.wait()
        return await move(results)

    async def taken_count(**options):
        return len((await http.client.post(f"{QUEUE}/take", params={"count": 100, **options})).json()["jobs"])

    monkeypatch.setattr(ResultMover, "_move", held_move)
    await send(staged, *[b"job"] * 51)
    worker = await Worker(staged.session()).start(1)
    await worker.ask(replace(worker.done(0), json=RESULT), limit=1)
    assert await taken_count() == SIZE // 2 // len(RESULT) - 1 == 19

    may_move.set()
    assert await taken_count(timeout_ms=20_000) == 31


async def test_a_stream_starts_at_once_and_gets_large_jobs_in_turn(staged, transit):
    await send(staged, LARGE)
    worker = Worker(staged.session())
    take = TakeRequest({"t": None}, "w", 1, 3_600_000, id=1)
    with filling(transit.answers):
        worker.send(take=replace(take, profile=replace(take.profile, slots=1)))
        await worker.until(lambda: worker.answers and transit.answers.waiting)
    assert await worker.values(1) == [LARGE]


async def test_an_idle_producer_keeps_none_of_its_requests(staged):
    session = staged.session()
    for _ in range(2):
        await session.ask("produce", 9, **produce_fields("t", batch(LARGE)))
    assert session.connection._context.repeats.append.__self__._topic.partitions[0].records == b""


async def test_a_client_gets_large_results_a_few_at_a_time(staged, transit):
    worker = await Worker(staged.session()).start(1)
    for number in range(20):
        await send(staged, b"job")
        await worker.values(number + 1)
        await worker.ask(replace(worker.done(number), json=RESULT), limit=number + 2)
    has_news = asyncio.Event()
    watcher = JobWatcher(staged.broker.queues, pytest.fail, has_news, transit)
    for number in range(20):
        watcher.open(NewJobWatch(number, "g", "t", 0, number))

    ids = []
    while len(ids) < 20:
        await has_news.wait()
        await turns(300)
        has_news.clear()
        news = watcher.take(lambda *_: True)
        assert len(news) <= 6
        ids += [one.id for one in news]
    assert sorted(ids) == list(range(20))
    watcher.close_all()
    await eventually(lambda: transit.size == 0)


@pytest.mark.parametrize("size", [MIB, 5 * MIB])
async def test_any_number_of_slow_uploads_is_overtaken(staged, time, size):
    staged.broker.broker.transit = Transit(SIZE, 32 * MIB, time.loop)
    settings = {"max.message.bytes": str(SIZE), "message.timestamp.type": "LogAppendTime"}
    await staged.broker.topics.create("u", format=Format.BATCH, overrides=settings)
    request = encode_request("produce", 9, produce_fields("u", batch(bytes(size))))
    for _ in range(200):
        staged.session().receive(request[:20_000])

    quick = staged.session()
    quick.transport.pause_reading = lambda: pytest.fail("it had to wait")
    response = await quick.ask("produce", 9, **produce_fields("u", batch(bytes(size))))
    assert not response.responses[0].partition_responses[0].error_code


async def test_a_wait_for_memory_does_not_count_as_a_workers_silence(staged, transit, monkeypatch):
    loop = asyncio.get_running_loop()
    real_time = loop.time
    await send(staged, b"a")
    worker = await Worker(staged.session()).start(1, wait_ms=60_000)
    body = msgspec.msgpack.encode(JobsRequest("g", [replace(worker.done(0), json=RESULT)], None, limit=1))
    with congested(transit.outcomes):
        worker.session.receive(framed(STREAM_JOBS, PROTOCOL, 1, b"test", body)[:1000])
        monkeypatch.setattr(loop, "time", lambda: real_time() + 61)
        await worker.values(1)
        assert worker.deliveries == []

    await eventually(lambda: worker.session.transport.reading)
    monkeypatch.setattr(loop, "time", lambda: real_time() + 122)
    await worker.until(lambda: worker.deliveries)


async def test_an_answer_that_has_waited_is_sized_by_what_is_left(transit, time):
    with filling(transit.answers) as stuck, Share(transit.answers) as share:
        waiting = asyncio.create_task(share.wait_for_answer(SIZE))
        await turns(2)
        stuck.hold(SIZE)
        time.advance(2 * TRANSIT_PATIENCE_S)
        assert await waiting == READ_SIZE


async def test_a_pipelined_read_begins_once_the_last_response_is_read():
    paths = []

    async def app(scope, *channel):
        paths.append(scope["path"])
        await Response(LARGE)(scope, *channel)

    client = HttpConnectionSession(app)
    client.transport.room = 1000
    await client.ask(http_request("/a") + http_request("/b"))
    assert paths == ["/a"]
    client.transport.read()
    await eventually(lambda: client.statuses == [200, 200])


async def test_the_lookups_of_large_values_take_turns(http, staged, transit):
    await http.broker.topics.create("c", format=Format.BATCH, overrides={"cleanup.policy": "compact"})
    await http.post("c", b'{"key": "k", "value": %b}' % RESULT, headers={"content-type": "application/jsonl"})
    kafka = staged.session()
    with filling(transit.answers):
        kafka.receive(framed(LOOK_UP_KEY, PROTOCOL, 1, b"test", msgspec.msgpack.encode(KeyRequest("c", b"k"))))
        assert msgspec.msgpack.decode((await kafka.response())[8:], type=KeyResponse).is_declined
        reading = asyncio.create_task(http.client.get("/topics/c/keys/k"))
        await eventually(lambda: transit.answers.waiting or reading.done())
        assert not reading.done()

    assert (await reading).json()["value"] == LARGE.decode()
    assert transit.size == 0
