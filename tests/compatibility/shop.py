"""An application that follows the manual of the last release, and runs on that release. `LOGMQ_SERVER` is its broker.

logmq worker shop:mq     its worker
python shop.py tour      uses each feature once, and prints what its user would see
python shop.py trade     enqueues jobs and sends events until its standard input ends, and then checks them
"""

import itertools
import select
import sys

import logmq

WAIT_S = 120

mq = logmq.Client(application="shop", timeout=WAIT_S)


@mq.task(name="double")
def double(number: int) -> int:
    logmq.current_job().set_progress(0.5)
    return 2 * number


@mq.task(name="fail", max_attempts=1)
def fail() -> None:
    raise ValueError("no")


@mq.task(name="count", resumable=True, max_attempts=2, backoff=0)
def count(end: int) -> int:
    """It needs more attempts than it has, unless the broker counts them from its last bookmark."""
    job = logmq.current_job()
    reached = job.bookmark(int, 0) + 1
    if reached < end:
        job.save_bookmark(reached)
        raise OSError("try again")
    return reached


@mq.task(name="visit")
def visit(page: int) -> None:
    """The pages 0, 1 and 2 link to each other."""
    for link in range(3):
        visit.using(dedup_id=str(link)).enqueue(link)


@mq.task(name="export", limit=logmq.Limit("share", key=lambda call: call.arguments["tenant"], max_in_progress=2))
def export(tenant: str) -> str:
    return tenant


def tour() -> None:
    first = double.enqueue(1)
    print("result:", first.result(WAIT_S), first.status().state)
    print("after:", double.using(after=first).enqueue(2).result(WAIT_S))
    print("limits:", double.using(exclusive="key", max_per_key=2, rate_per_key=100).enqueue(3).result(WAIT_S))
    print("debounce:", double.using(unique=True, debounce=0.01).enqueue(4).result(WAIT_S))
    print("bookmarks:", count.enqueue(4).result(WAIT_S))

    failed = fail.enqueue()
    try:
        failed.result(WAIT_S)
    except logmq.TaskFailed:
        print("failed:", failed.status().state, [job.task for job in mq.search_jobs(state="failed")])

    later = double.using(delay=3600).enqueue(5)
    child = double.using(after=later).enqueue(6)
    queue = mq.queue("shop", "shop.queue.default")
    print("states:", later.status().state, child.status().state, queue.info().delayed, queue.info().failed)
    print("listed:", [[job.state for job in queue.list_jobs(state)] for state in ("delayed", "waiting", "failed")])
    print("ended:", queue.wait(first.id, WAIT_S).state, queue.wait(failed.id, WAIT_S).state)
    print("cancelled:", child.cancel(), queue.cancel_all("delayed"), later.status().state)

    print("trees:", *use_trees())
    print("places:", *use_limits())
    mq.create_topic("sarama", 4, {"key.hash": "fnv1a"})
    print("fnv1a:", mq.topic("sarama").send(b"x", key="ada").partition)

    mq.create_topic("prices", 2, {"cleanup.policy": "compact"})
    prices = mq.topic("prices", int)
    receipt = prices.send(1, key="tea", if_last=None)
    prices.send(2, key="tea", if_last=receipt)
    print("events:", prices.get("tea").value, [one.value for one in prices.subscribe(group="readers", timeout=0)])


def use_trees() -> list[object]:
    """The state and size of a tree that has ended, and the state of a tree that is cancelled."""
    ended = mq.tree(visit.using(tree=True).enqueue(0)).wait(WAIT_S)
    cancelled = mq.tree(double.using(tree=True, delay=3600).enqueue(7))
    cancelled.cancel()
    return [ended.state, ended.total, cancelled.wait(WAIT_S).state]


def use_limits() -> list[object]:
    """The results of jobs that share a limit, which is overridden."""
    mq.override_limit("share", max_in_progress=1)
    return [job.result(WAIT_S) for job in mq.enqueue_many(export.bind(tenant) for tenant in ("acme", "acme", "globex"))]


def trade() -> None:
    orders = mq.topic("orders", int)
    for number in itertools.count():
        orders.send(number, key="all")
        assert double.using(exclusive="key", rate_per_key=1000).enqueue(number).result(WAIT_S) == 2 * number
        if number % 5 == 0:  # these take longer, and the test waits for five trades in each phase of the upgrade
            assert use_trees() == ["done", 4, "cancelled"]
            assert use_limits() == ["acme", "acme", "globex"]
        print("traded", number, flush=True)
        has_input_ended = select.select([sys.stdin], [], [], 0.25)[0]
        if has_input_ended:
            break

    assert [order.value for order in orders.read()] == list(range(number + 1))
    assert count.enqueue(4).result(WAIT_S) == 4


if __name__ == "__main__":
    with mq:
        {"tour": tour, "trade": trade}[sys.argv[1]]()
