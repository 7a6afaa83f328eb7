"""Schedules that a program makes at run time, and those that a named application moves."""

import shutil
from datetime import UTC, datetime
from urllib.request import urlopen
from uuid import UUID

import pytest
from pydantic import SecretStr

import logmq
from logmq.api.task_queue.abandoned import find_abandoned
from logmq.api.task_queue.schedules import QueueSchedules
from logmq.testing import Broker

DAY_S = 86_400
LATER = datetime(2040, 1, 1, tzinfo=UTC)


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address, application="shop") as client:
        yield client


class Tenants(logmq.Middleware):
    def enqueueing(self, calls):
        for call in calls:
            assert call.uuid is None
            call.headers["tenant"] = "acme"


def test_the_jobs_have_the_options_of_their_task(mq, logmq_own_broker):
    calls = []
    mq.middleware = [Tenants()]

    @mq.task(unique=True, unique_headers=["tenant"], queue="sync")
    def sync(user: int, token: SecretStr) -> None:
        calls.append((user, token.get_secret_value(), logmq.current_job().headers["tenant"]))

    mq.schedule("sync:1", sync.bind(1, SecretStr("hunter2")), every=DAY_S)
    mq.schedule("sync:2", sync.using(priority=5).bind(2, SecretStr("hunter2")), every=DAY_S)
    for name in ("sync:1", "sync:1", "sync:2"):
        mq.topic("shop.queue.sync").run_schedule(name)
    assert [job.arguments for job in mq.search_jobs(argument=("user", 2))] == ['2, "**********"']
    mq.work(timeout=0, raise_errors=True)
    assert calls == [(2, "hunter2", "acme"), (1, "hunter2", "acme")]

    assert [one.name for one in mq.schedules("sync:")] == ["sync:1", "sync:2"]
    with urlopen(f"http://{logmq_own_broker.address}/schedules?messages=true") as response:
        listed = response.read()
    assert b"acme" in listed
    assert b"hunter2" not in listed


def declare_mails(broker):
    """Declare a periodic task and two schedules. Returns the task, and the list of its jobs' uuids."""
    uuids = []

    def note(user: int = 0) -> None:
        uuids.append(logmq.current_job().uuid)

    mail = broker.task(name="mail", every=DAY_S)(note)
    broker.work(timeout=0)
    for user in (1, 2):
        broker.schedule(f"mail:{user}", mail.bind(user), every=DAY_S)
    return mail, uuids


def test_each_tick_has_a_uuid_that_a_restore_repeats(tmp_path):
    with Broker(tmp_path / "first") as broker:
        declare_mails(broker)
    shutil.copytree(tmp_path / "first", tmp_path / "restored")

    seen = {}
    for name in ("first", "restored", "unrelated"):
        with Broker(tmp_path / name) as broker:
            mail, uuids = declare_mails(broker)
            for _ in range(2):
                broker.move_time(DAY_S)
                broker.work(timeout=0)
            assert [(UUID(one).version, mail.job(one).status().state) for one in uuids[3:]] == [(7, "done")] * 3
            seen[name] = set(uuids)
    assert seen["first"] == seen["restored"]
    assert len({one[-12:] for one in seen["first"] | seen["unrelated"]}) == 12


def test_the_message_of_a_topics_schedule_stays_as_it_is(mq):
    topic = mq.topic("shop.queue.default")
    topic.schedule("s", b'{"task": "mail"}', every=DAY_S)
    topic.run_schedule("s")
    assert [one.value for one in topic.read()] == [b'{"task": "mail"}']


def test_a_worker_whose_schedule_does_not_fit_runs_its_other_jobs(caplog):
    with Broker(schedules_max=1) as mq:
        nightly = mq.task(name="nightly", every=DAY_S)(lambda: "ran")
        mq.schedule("mine", nightly.bind(), every=DAY_S)
        job = nightly.enqueue()
        mq.work(timeout=0)
        assert job.result() == "ran"
        assert "raise the broker's schedules_max" in caplog.text
        with urlopen(f"http://{mq.address}/broker") as response:
            assert b"the schedule task:nightly of topic tasks.queue.default was refused" in response.read()

        declared = QueueSchedules(mq, "tasks.queue.default", [nightly._definition])
        declared.start()
        mq.delete_schedule("mine")
        declared.check()
        assert [one.name for one in mq.topic("tasks.queue.default").schedules()] == ["task:nightly"]


async def test_a_name_counts_for_all_queues(logmq_own_broker):
    async with logmq.AsyncClient(logmq_own_broker.address, application="shop") as mq:
        digest = mq.task(name="digest", other_queues=["slow"])(lambda user: None)
        await mq.schedule("digest:1", digest.bind(1), every=DAY_S)
        moved = await mq.schedule("digest:1", digest.using(queue="slow").bind(1), cron="0 0 29 2 *")
        assert await mq.schedules() == await mq.topic("shop.queue.slow").schedules() == [moved]
        assert await mq.schedules("sync:") == []

        await mq.delete_schedule("digest:1")
        with pytest.raises(logmq.UnknownSchedule, match="digest:1"):
            await mq.delete_schedule("digest:1")


def test_wrong_arguments_are_refused(mq):
    digest = mq.task(name="digest")(lambda: None)
    for options in ({"due": LATER}, {"expires": LATER}, {"dedup_id": "a"}, {"after": UUID(int=1)}):
        with pytest.raises(ValueError, match="a schedule makes many jobs"):
            mq.schedule("digest", digest.using(**options).bind(), every=DAY_S)
    with pytest.raises(TypeError, match=r"schedule takes what task\.bind"):
        mq.schedule("digest", digest, every=DAY_S)
    with pytest.raises(ValueError, match="use another"):
        mq.schedule("task:digest", digest.bind(), every=DAY_S)
    assert mq.schedules() == []


@pytest.fixture
def start(mq, logmq_own_broker):
    """Runs a worker whose periodic task is in the queue a, b or c. Returns those that have its schedule then."""

    def run(queue: str, *, has_common_queue: bool = False) -> str:
        with logmq.Client(logmq_own_broker.address, application="shop") as version:
            version.task(name="nightly", queue=queue, every=DAY_S)(lambda: None)
            if has_common_queue:
                version.task(name="mail")(lambda: None)
            version.work(timeout=0)
        return "".join(name for name in "abc" if mq.topic(f"shop.queue.{name}").schedules())

    return run


def test_the_only_periodic_task_of_a_queue_takes_its_schedule_along(start):
    assert list(map(start, "abbc")) == ["a", "b", "b", "c"]


def test_sites_keep_their_schedules_once_one_has_been_set_again(start, caplog):
    assert list(map(start, "ababcab")) == ["a", "b", "ab", "ab", "abc", "abc", "abc"]
    assert "logmq schedule delete shop.queue.b task:nightly" in caplog.text


def test_sites_with_a_common_queue_keep_their_schedules_once_one_has_been_set_again_twice(start, caplog):
    """The first four starts may also be a move, its rollback, and a second attempt."""
    assert [start(site, has_common_queue=True) for site in "abababa"] == ["a", "b", "a", "b", "ab", "ab", "ab"]
    assert "logmq schedule delete shop.queue.b task:nightly" in caplog.text


def test_a_running_worker_does_not_delete_a_schedule_twice(mq, start):
    start("a")
    (abandoned,) = find_abandoned(
        mq, ["shop.queue.b"], [mq.task(name="nightly", queue="b", every=DAY_S)(lambda: None)._definition]
    )
    assert list(map(start, "ba")) == ["b", "ab"]
    for _ in range(6):
        abandoned.check()
    assert mq.topic("shop.queue.a").schedules()


def test_a_worker_that_was_cut_off_during_a_move_is_no_second_site(mq, start):
    start("a")
    old = QueueSchedules(
        mq, "shop.queue.a", [mq.task(name="nightly", queue="a", every=DAY_S)(lambda: None)._definition]
    )
    old.start()
    assert start("b") == "b"
    for _ in range(4):
        old.check()
    assert mq.topic("shop.queue.a").schedules()
    assert start("b") == "b"


def test_sites_keep_the_schedules_that_release_0_5_1_has_left(mq, start):
    start("b")
    mq.topic("shop.queue.a").schedule("task:nightly", b'{"task":"nightly"}', every=DAY_S)
    stored = b'{"tasks":["nightly"],"schedules":[],"namesakes":[["shop.queue.a","task:nightly"]]}'
    mq.topic("shop.declared").send(stored, key="shop.queue.b application")
    assert list(map(start, "bac")) == ["ab", "ab", "abc"]


def test_a_tick_takes_duplicates_only_from_its_own_queue(mq):
    """Three sites run one unique task, each in a queue of its own."""
    sites = ["berlin", "lima", "osaka"]
    ran = []
    sync = mq.task(name="sync", unique=True)(lambda: ran.append(logmq.current_job().topic))
    for site in sites:
        mq.schedule(site, sync.using(queue=site).bind(), every=DAY_S)
    for site in sites * 3:
        mq.topic(f"shop.queue.{site}").run_schedule(site)

    mq.work(queues=sites, timeout=0)
    assert sorted(ran) == [f"shop.queue.{site}" for site in sites]


def test_a_search_finds_a_tick_by_its_uuid_but_not_by_chance(mq, logmq_own_broker):
    mq.schedule("daily", mq.task(name="bill")(lambda customer: None).bind("x123"), every=DAY_S)
    topic = mq.topic("shop.queue.default", dict)
    topic.run_schedule("daily")
    (tick,) = topic.read()
    uuid = UUID(tick.value["id"])

    def count(text):
        return len(mq.queue("shop", topic).list_jobs("ready", search=text))

    assert [count(text) for text in ("x123", '{"task":"bill"', str(uuid), uuid.hex, uuid.hex[:8])] == [1] * 5
    assert count(uuid.hex[-7:]) == 0
    for text, match_count in {uuid.hex: 1, uuid.hex[-7:]: 0}.items():
        with urlopen(f"http://{logmq_own_broker.address}/topics/{topic.name}/search?query={text}") as events:
            assert events.read().count(b"event: match") == match_count


@pytest.mark.parametrize("works_first", [True, False])
def test_moving_the_time_makes_a_periodic_task_due_whether_or_not_a_worker_has_run(logmq_own_broker, works_first):
    runs = []
    mq = logmq.Client()
    mq.task(name="nightly", every=86_400)(lambda: runs.append("ran"))
    with mq, logmq_own_broker.attach(mq):
        if works_first:
            mq.work(timeout=0)
        for count in (1, 2):
            logmq_own_broker.move_time(86_400)
            mq.work(timeout=0, raise_errors=True)
            assert len(runs) == count
