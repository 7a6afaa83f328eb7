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


@pytest.mark.parametrize("factory", [named, named_wrapper, *UNNAMED])
def test_a_replaced_task_can_be_enqueued_only_while_the_newest_does_the_same(logmq_own_broker, factory):
    first, _ = [factory(logmq_own_broker, by_mail) for _ in range(2)]
    bound = first.bind(user=7)
    job = first.enqueue(user=7)
    logmq_own_broker.work(timeout=0)
    assert job.result() == "mail to 7"

    factory(logmq_own_broker, by_text)
    for task in (first, first.using(delay=1)):
        with pytest.raises(ValueError, match="give each a name="):
            task.enqueue(user=7)
    with pytest.raises(ValueError, match="give each a name="):
        logmq_own_broker.enqueue_many([bound])


def emptying(mq, table, **options):
    def run(statement):
        return f"{statement} {table}"

    @mq.task(**options)
    def empty():
        return run("TRUNCATE")

    return empty


def test_a_task_for_one_table_never_runs_for_another(logmq_own_broker):
    sessions, orders, _ = [emptying(logmq_own_broker, table) for table in ("sessions", "orders", "orders")]
    with pytest.raises(ValueError, match="empty was defined again with other variables"):
        sessions.enqueue()

    job = orders.enqueue()
    logmq_own_broker.work(timeout=0)
    assert job.result() == "TRUNCATE orders"


def test_a_periodic_task_for_one_table_cannot_replace_that_for_another(logmq_own_broker):
    """Nobody would enqueue the first task, which would just never run."""
    emptying(logmq_own_broker, "sessions", every=60)
    emptying(logmq_own_broker, "sessions", every=60)
    with pytest.raises(ValueError, match="give each a name="):
        emptying(logmq_own_broker, "orders", every=60)


def test_a_factory_can_run_again_if_its_tasks_enqueue_each_other(logmq_own_broker):
    def create_app():
        @logmq_own_broker.task
        def ping(count: int) -> None:
            if count:
                ping.enqueue(count - 1)

        return ping

    first, _ = create_app(), create_app()
    assert first.enqueue(0).status().state == "ready"
