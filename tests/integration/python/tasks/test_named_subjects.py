"""A command finds the queue or the limit that it names, and refuses a name only if another was probably meant."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from uuid import uuid4

import httpx2
import pytest
from tests.integration.users_stage import PASSWORD, directory_with_root, stage  # noqa: F401 - fixtures
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq as command

import logmq

APPLICATION = "shop-with-a-long-name"


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address, application=APPLICATION) as client:
        yield client


@pytest.fixture
def run(logmq_own_broker, capsys, monkeypatch):
    """Runs a command that must exit with `code`, and returns its standard output and its standard error."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_own_broker.address)
    monkeypatch.setenv("LOGMQ_APPLICATION", APPLICATION)

    def run(words, code=0):
        assert command(*words.split()) == code
        return capsys.readouterr()

    return run


@contextmanager
def working(mq, **options):
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(mq.work, stop=stop, **options)
        try:
            until(mq.list_workers)
            yield
        finally:
            stop.set()
    worker.result()


def define(mq, name, **options):
    return mq.task(name=name, **options)(lambda: None)


def rate_limit_of(mq, queue):
    return mq.queue(APPLICATION, f"{APPLICATION}.queue.{queue}").settings().rate_limit


def test_a_limit_finds_a_queue_by_its_short_name(mq, run):
    mq.create_topic("emails")  # the group has no queue for this topic
    define(mq, "mail", queue="emails").enqueue()
    run(f"group settings {APPLICATION} --set queue.rate.limit:emails=1")
    assert rate_limit_of(mq, "emails") == 1

    run(f"group settings {APPLICATION} --reset queue.rate.limit:emails")
    assert rate_limit_of(mq, "emails") is None


def test_python_refuses_a_limit_for_the_short_name_of_a_queue(mq):
    define(mq, "mail", queue="emails").enqueue()
    with pytest.raises(ValueError, match=rf"set it for {APPLICATION}\.queue\.emails"):
        mq.queue(APPLICATION, "emails").set_limits(rate_limit=1)
    mq.queue(APPLICATION, "email").set_limits(rate_limit=1)


def test_http_refuses_a_limit_for_the_short_name_of_a_queue(mq, logmq_own_broker):
    def change(name, value):
        url = f"http://{logmq_own_broker.address}/groups/{APPLICATION}/settings"
        return httpx2.patch(url, json={"settings": {name: value}})

    define(mq, "mail", queue="emails").enqueue()
    refusal = change("queue.rate.limit:emails", "1")
    assert refusal.status_code == 400 and f"set it for {APPLICATION}.queue.emails" in refusal.text
    assert change("queue.rate.limit:emails", None).is_success
    assert change("queue.rate.limit:email", "1").is_success
    assert change("queue.never.skip:emails", "true").is_success  # as a handler does ahead of its topic
    mq.create_topic("emails")
    assert change("queue.rate.limit:emails", "1").is_success


def test_a_limit_for_a_topic_that_the_group_does_not_work_on_gets_a_warning(mq, run):
    mq.create_topic("orders")
    define(mq, "index").enqueue()
    warning = run(f"group settings {APPLICATION} --set queue.rate.limit:orders=1").err
    assert "has no queue for the topic orders" in warning and f"name the topic {APPLICATION}.queue.orders" in warning
    assert run(f"group settings {APPLICATION} --set queue.rate.limit:default=1").err == ""


def test_a_user_with_few_rights_does_not_limit_nothing_unnoticed(stage, run, monkeypatch):  # noqa: F811
    with logmq.Client(stage.broker.address, user="root", password=PASSWORD, application="shop") as mq:
        define(mq, "mail", queue="emails").enqueue()
    monkeypatch.setenv("LOGMQ_SERVER", stage.broker.address)
    monkeypatch.setenv("LOGMQ_USER", "ada")
    monkeypatch.setenv("LOGMQ_PASSWORD", PASSWORD)
    limit = "group settings shop --set queue.rate.limit:"

    stage.allow("all group:shop")
    assert "set it for shop.queue.emails" in run(f"{limit}emails=1", code=1).err
    assert "you may not see the topic sms" in run(f"{limit}sms=1").err
    run(f"{limit}shop.queue.emails=1")

    stage.allow("all topic:shop.*")
    assert "did you mean emails?" in run(f"{limit}emials=1", code=2).err
    for queue in "emails", "push":
        assert f"queue.rate.limit:shop.queue.{queue} " in run(f"{limit}{queue}=2").out


def test_settings_tell_a_queue_or_a_typo_from_a_new_group(mq, run):
    define(mq, "mail", queue="emails").enqueue()
    mq.create_topic("orders")
    for name in "emails", f"{APPLICATION}.queue.emails":
        assert f"a queue of {APPLICATION}" in run(f"group settings {name} --set queue.rate.limit=1", code=2).err
    assert f"did you mean {APPLICATION}?" in run(f"group settings {APPLICATION}s").err

    for words in "orders -s queue.rate.limit=1", "emails -s queue.rate.limit=1 --force", "billing", APPLICATION:
        assert run(f"group settings {words}").err == ""


def test_a_schedule_is_set_ahead_of_a_topic_that_resembles_no_other(mq, run):
    define(mq, "mail", queue="emails").enqueue()
    assert "did you mean emails?" in run(f"schedule set {APPLICATION}.queue.emials n x --every 1h", code=2).err
    for topic in f"{APPLICATION}.queue.images", f"{APPLICATION}.queue.emials --force", "orders":
        run(f"schedule set {topic} n x --every 1h")


@pytest.mark.parametrize("action", ["retry", "cancel"])
def test_a_change_fails_if_only_an_application_that_was_not_named_has_the_task(mq, run, monkeypatch, action):
    monkeypatch.delenv("LOGMQ_APPLICATION")
    define(mq, "mail").enqueue()
    for selection in "mail", "--release v42":
        assert f"pass --application {APPLICATION}" in run(f"task {action} {selection} --yes", code=1).err
    run(f"task {action} export --yes")
    run(f"task {action} mail --yes --application tasks")

    run("task enqueue mail --application tasks")
    run("task cancel --release v42 --yes")
    run("task retry mail --yes")


def test_a_change_points_out_an_unknown_tree_or_schedule(mq, run):
    index = define(mq, "index")
    mq.schedule("calendar:37", index.bind(), every=3600)
    root = index.using(tree=True).enqueue()
    assert "has no tree" in run(f"task cancel --tree {uuid4()} --yes", code=1).err
    run(f"task retry --tree {root.uuid} --yes")
    assert "did you mean calendar:37?" in run("task cancel --schedule calender:37 --yes").err
    assert "did you mean" not in run("task cancel --schedule calendar:38 --yes").err


def test_a_limit_that_was_stored_under_a_short_name_can_be_reset(mq, run):
    assert "for a queue of tasks, name" in run(f"group settings {APPLICATION} --set queue.rate.limit:emails=1").err
    define(mq, "mail", queue="emails").enqueue()
    run(f"group settings {APPLICATION} --reset queue.rate.limit:emails")
    assert "emails" not in run(f"group settings {APPLICATION}").out


@pytest.mark.parametrize("subject", ["emails", f"{APPLICATION}.queue.emails", "defaults --force"])
def test_a_queue_can_be_limited_before_it_exists(mq, run, subject):
    define(mq, "index").enqueue()
    name, _, flag = subject.partition(" ")
    assert "has no effect until" in run(f"group settings {APPLICATION} --set queue.rate.limit:{name}=5 {flag}").err
    assert rate_limit_of(mq, name.rpartition(".")[2]) == 5


def test_a_script_makes_its_settings_on_an_empty_broker(mq, run):
    run(f"group settings {APPLICATION} --set queue.rate.limit:{APPLICATION}.queue.emails=5")
    run("task limit crm --rate 2")
    run("task cancel shop.mail --yes")
    assert (rate_limit_of(mq, "emails"), mq.list_limit_overrides()) == (5, [logmq.LimitOverride("crm", None, 2)])


def test_an_override_does_not_create_an_application_that_nobody_has_named(mq, run, monkeypatch):
    monkeypatch.delenv("LOGMQ_APPLICATION")
    define(mq, "index").enqueue()
    assert APPLICATION in run("task limit crm --rate 2", code=1).err
    assert mq.list_limit_overrides(group="tasks") == []


def test_workers_announce_the_names_of_their_limits(mq, run):
    define(mq, "shop.push", limit=logmq.Limit("crm", rate=5))
    define(mq, "shop.export", exclusive=True, max_per_key=2)
    with working(mq):
        for typed, meant in ("crmm", "crm"), ("crn", "crm"), ("export", "shop.export"), ("shop.push", "crm"):
            assert f"did you mean {meant}?" in run(f"task limit {typed} --rate 2", code=2).err
            assert f"did you mean {meant}?" in run(f"group settings {APPLICATION} -s limit.rate:{typed}=2", code=2).err
        assert mq.list_limit_overrides() == []

        assert run("task limit crm --rate 2").err == run("task limit shop.export --rate 2").err == ""
        assert "check the name" in run("task limit erp --rate 2").err
        run("task limit crms --rate 2 --force")
        mq.override_limit("crmm", rate=2)
    assert [one.name for one in mq.list_limit_overrides()] == ["crm", "crmm", "crms", "erp", "shop.export"]


def test_python_refuses_an_override_for_a_name_that_nothing_can_have(mq):
    with pytest.raises(ValueError, match="the name of a limit must be"):
        mq.override_limit("crm ", rate=1)
    mq.override_limit("crm ")  # clears it

    define(mq, "mail:send")
    mq.remote_task("push it").enqueue()
    names = ["_jobs.export", "crm", "mail:send", "push it"]
    for name in names:
        mq.override_limit(name, rate=1)
    assert [one.name for one in mq.list_limit_overrides()] == names


@pytest.mark.parametrize("queues", [None, ["bulk"]])
def test_enqueue_uses_the_queue_that_the_task_declares(mq, run, queues):
    define(mq, "index", other_queues=["bulk"]).using(queue="bulk").enqueue()
    define(mq, "mail", queue="emails")
    with working(mq, queues=queues):
        for task, queue in ("mail", "emails"), ("index", "default"):
            assert json.loads(run(f"task enqueue {task} --format json").out)["queue"] == queue


@pytest.mark.parametrize("action", ["retry", "cancel"])
def test_a_change_over_http_refuses_a_topic_without_a_queue(mq, logmq_own_broker, action):
    define(mq, "index").enqueue()
    body = {"group": APPLICATION, "task": "index", "topic": "default"}
    answer = httpx2.post(f"http://{logmq_own_broker.address}/jobs/{action}", json=body)
    assert (answer.status_code, answer.json()["code"]) == (404, "UNKNOWN_QUEUE")


def test_a_rule_for_a_misspelled_user_is_refused(stage, run, monkeypatch):  # noqa: F811
    monkeypatch.setenv("LOGMQ_SERVER", stage.broker.address)
    monkeypatch.setenv("LOGMQ_USER", "root")
    monkeypatch.setenv("LOGMQ_PASSWORD", PASSWORD)
    assert "did you mean ada?" in run("acl add adaa read topic:orders --deny", code=2).err
    assert "no access rule names User:adaa" in run("acl list --user adaa").err
    for words in "adaa read topic:orders --force", "grace read topic:orders", "User:* read topic:*":
        run(f"acl add {words}")
