"""An application's factory can run again with other functions, however it defines its task."""

import pytest


def make(send):
    def notify(user: int):
        return send(user)

    return notify


def passing_on(function):
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def named(mq, send):
    return mq.task(make(send), name="notify")


def named_wrapper(mq, send):
    return mq.task(passing_on(send), name="notify")


def built(mq, send):
    return mq.task(make(send))


def with_only_keywords(mq, send):
    @mq.task
    def notify(**fields):
        return send(**fields)

    return notify


def decorated_without_wraps(mq, send):
    @mq.task
    @passing_on
    def notify(user):
        return send(user)

    return notify


def by_mail(user):
    return f"mail to {user}"


def by_text(user):
    return f"text to {user}"


UNNAMED = [built, with_only_keywords, decorated_without_wraps]


@pytest.mark.parametrize("factory", [named, named_wrapper, *UNNAMED])
def test_the_newest_definition_runs(logmq_own_broker, factory):
    factory(logmq_own_broker, by_mail)
    job = factory(logmq_own_broker, by_text).enqueue(user=7)
    logmq_own_broker.work(timeout=0)
    assert job.result() == "text to 7"


def test_a_named_task_can_be_replaced_anywhere_and_still_be_enqueued(logmq_own_broker):
    first = logmq_own_broker.task(make(by_mail), name="notify")
    logmq_own_broker.task(make(by_text), name="notify")
    job = first.enqueue(7)
    logmq_own_broker.work(timeout=0)
    assert job.result() == "text to 7"


@pytest.mark.parametrize("factory", UNNAMED)
def test_a_task_that_was_replaced_by_accident_cannot_be_enqueued(logmq_own_broker, factory, caplog):
    first, *_ = [factory(logmq_own_broker, send) for send in (by_mail, by_mail, by_text)]
    assert caplog.text.count("replaces one that calls other functions") == 1
    for task in (first, first.using(delay=1)):
        with pytest.raises(ValueError, match="give each a name="):
            task.enqueue(user=7)


@pytest.mark.parametrize("factory", [named, named_wrapper])
def test_replacing_a_named_task_warns_if_it_calls_other_functions(logmq_own_broker, factory, caplog):
    factory(logmq_own_broker, by_mail)
    factory(logmq_own_broker, by_mail)
    assert "replaces" not in caplog.text

    factory(logmq_own_broker, by_text)
    assert "task notify replaces one that calls other functions" in caplog.text
