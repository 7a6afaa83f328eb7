"""The table of the sweep. Each action returns how many items it has dealt with, which must be all."""

from collections.abc import Callable
from operator import attrgetter, itemgetter
from pathlib import Path
from typing import Any, NamedTuple

import celery
from django.core.management import call_command
from django.db import transaction

from bench.sweep.orders import OrderModel
from bench.sweep.site import PARTITION_COUNT, Site

KEY = itemgetter("customer")
RECORDS = "/topics/~/records"
WORKER = "worker bench.sweep.site:worker_client --timeout 0 --log-level warning"
JSON_LINES = {"Content-Type": "application/x-ndjson"}


class Feature(NamedTuple):
    usual_count: int
    prepare: Callable[[Site], object]
    actions: dict[str, Callable[[Site], int]]
    """By interface."""


# -- preparations, which are not timed ---------------------------------------------------------------------------------


def new_topic(site: Site) -> None:
    site.mq.create_topic(site.name, PARTITION_COUNT)


def full_topic(site: Site) -> None:
    new_topic(site)
    site.topic.send_many(site.orders, key=KEY)


def compacted_topic(site: Site) -> None:
    site.mq.create_topic(site.name, PARTITION_COUNT, {"cleanup.policy": "compact"})
    site.topic.send_many(site.orders, key=itemgetter("id"))


def one_key(site: Site) -> None:
    new_topic(site)
    site.topic.send_many(site.orders, key="ada")


def handlers(site: Site) -> None:
    full_topic(site)
    site.topic.handler(group=f"{site.name}-billing")(site.new_function())
    site.atopic.handler(group=f"{site.name}-billing")(site.new_async_function())


def nothing(site: Site) -> None:
    pass


def backlog(site: Site) -> None:
    site.jobs = site.mq.enqueue_many(map(site.task.bind, site.orders))


def done_jobs(site: Site) -> None:
    backlog(site)
    site.mq.work(timeout=0, concurrency=8)


def failed_jobs(site: Site) -> None:
    site.mq.enqueue_many(site.task.bind({"note": order["note"]}) for order in site.orders)  # the task needs an id
    site.mq.work(timeout=0, concurrency=8)


def celery_backlog(site: Site) -> int:
    site.jobs = celery.group(map(site.celery_task.s, site.orders)).delay().results
    return len(site.jobs)


def celery_results(site: Site) -> None:
    celery_backlog(site)
    site.celery_worker()


def django_backlog(site: Site) -> int:
    return len(site.django.mq.enqueue_many(map(site.django_task.bind, site.orders)))


# -- actions of more than one line -------------------------------------------------------------------------------------


def count(items: Any) -> int:
    return sum(1 for _ in items)


async def read_async(site: Site, key: str | None = None) -> int:
    return len([None async for _ in site.atopic.read(key=key)])


def bill(order: OrderModel) -> None:
    pass


def as_record(order: dict) -> dict:
    return {"key": KEY(order), "value": order}


def send_buffered(site: Site) -> int:
    with site.topic.buffered() as buffer:
        return count(buffer.send(order, key=KEY(order), headers={"trace": order["id"]}) for order in site.orders)


def produce(site: Site, file: str) -> int:
    site.command(f"produce ~ --file {file} --key-field customer")
    return stored_count(site)


def post_lines(site: Site) -> int:
    lines = [b'{"value": %b}\n' % line for line in Path("orders.jsonl").read_bytes().splitlines()]
    return site.http("POST", RECORDS, content=b"".join(lines), headers=JSON_LINES).json()["count"]


def post_records(site: Site, path: str, records: list[dict]) -> int:
    return len(site.http("POST", path, json={"records": records}).json()["offsets"])


def stored_count(site: Site) -> int:
    return sum(partition.end_offset for partition in site.mq.describe_topic(site.name).partitions)


def transact(site: Site) -> int:
    with site.mq.transaction() as block:
        return count(block.send(site.topic, order, key=KEY(order)) for order in site.orders)


async def transact_async(site: Site) -> int:
    async with site.amq.transaction() as block:
        return count(block.send(site.atopic, order, key=KEY(order)) for order in site.orders)


def transact_django(site: Site) -> int:
    topic = site.django.mq.topic(site.name, dict)
    with transaction.atomic():
        return count(site.django.outbox.send(topic, order, key=KEY(order)) for order in site.orders)


def get_records(site: Site, **options: str) -> int:
    found = 0
    for partition in range(PARTITION_COUNT):
        query = {"partition": partition, "offset": "earliest", "count": 10_000, **options}
        while (page := site.http("GET", RECORDS, params=query).json())["records"]:
            found += len(page["records"])
            query["offset"] = page["next_offset"]
    return found


def get_pages(site: Site, path: str, items: str, cursor: tuple[str, str], **query: object) -> int:
    """Count the `items` of all pages. `cursor` has the names of the field and of the parameter for the next page."""
    field, parameter = cursor
    found = 0
    while True:
        page = site.http("GET", path, params=query).json()
        found += len(page[items])
        if not page.get(field):
            return found
        query[parameter] = page[field]


def load_table(site: Site) -> int:
    with site.topic.table() as table:
        return count(table.values())


async def load_table_async(site: Site) -> int:
    async with site.atopic.table() as table:
        return count(table.values())


def runs_of(work: Callable[[Site], object]) -> Callable[[Site], int]:
    def action(site: Site) -> int:
        work(site)
        return site.run_count()

    return action


def django_worker(site: Site) -> None:
    call_command("logmq_worker", "--queue", site.name, "--timeout", "0", "--log-level", "warning")


def change_by_command(site: Site, verb: str, state_after: str) -> int:
    site.command(f"task {verb} ship --application ~ --yes")
    (queue,) = site.mq.queues(site.name)
    return len(site.orders) - queue.ready if state_after == "cancelled" else queue.ready


def change_by_http(site: Site, verb: str) -> int:
    return site.http("POST", f"/jobs/{verb}", json={"group": site.name, "task": "ship"}).json()["count"]


# fmt: off
FEATURES = {
    "send many": Feature(2000, new_topic, {
        "Python": lambda s: s.topic.send_many(s.orders, key=KEY),
        "Python, iterator": lambda s: s.topic.send_many(iter(s.orders), key=KEY),
        "Python, datetimes": lambda s: s.topic.send_many(s.rich_orders, key=KEY),
        "Python, models": lambda s: s.mq.topic(s.name, OrderModel).send_many(s.models, key=attrgetter("customer")),
        "Python, buffered": send_buffered,
        "async": lambda s: s.run(s.atopic.send_many(s.orders, key=KEY)),
        "command, JSON": lambda s: produce(s, "orders.jsonl"),
        "command, CSV": lambda s: produce(s, "orders.csv"),
        "HTTP": lambda s: post_records(s, RECORDS, list(map(as_record, s.orders))),
        "HTTP, lines": post_lines,
    }),
    "send one": Feature(30, new_topic, {
        "Python": lambda s: count(s.topic.send(order, key=KEY(order)) for order in s.orders),
        "async": lambda s: len(s.in_turn(s.atopic.send(order, key=KEY(order)) for order in s.orders)),
        "HTTP": lambda s: sum(post_records(s, RECORDS, [as_record(order)]) for order in s.orders),
    }),
    "transaction": Feature(200, new_topic, {
        "Python": transact,
        "async": lambda s: s.run(transact_async(s)),
        "HTTP": lambda s: post_records(s, "/transactions", [as_record(one) | {"topic": s.name} for one in s.orders]),
        "Django": transact_django,
    }),
    "read": Feature(2000, full_topic, {
        "Python": lambda s: count(s.topic.read()),
        "Python, group": lambda s: count(s.topic.subscribe(s.name, timeout=0)),
        "async": lambda s: s.run(read_async(s)),
        "command": lambda s: len(s.command("consume ~")),
        "command, json": lambda s: len(s.command("consume ~ --format json")),
        "command, jsonl": lambda s: len(s.command("consume ~ --format jsonl")),
        "command, decoded": lambda s: len(s.command("consume ~ --decode")),
        "HTTP": lambda s: get_records(s, values="json"),
        "HTTP, decoded": lambda s: get_records(s, decode="true"),
    }),
    "look up keys": Feature(30, compacted_topic, {
        "Python": lambda s: count(s.topic.get(order["id"]).value for order in s.orders),
        "async": lambda s: count(filter(None, s.in_turn(s.atopic.get(order["id"]) for order in s.orders))),
        "HTTP": lambda s: count(s.http("GET", f"/topics/~/keys/{order['id']}") for order in s.orders),
    }),
    "history of a key": Feature(1000, one_key, {
        "Python": lambda s: count(s.topic.read(key="ada")),
        "async": lambda s: s.run(read_async(s, "ada")),
        "command": lambda s: len(s.command("consume ~ --key ada --history")),
        "HTTP": lambda s: get_pages(s, "/topics/~/keys/ada/records", "records", ("next_cursor", "cursor"), count=1000),
    }),
    "table": Feature(1000, compacted_topic, {
        "Python": load_table,
        "async": lambda s: s.run(load_table_async(s)),
    }),
    "handle events": Feature(40, handlers, {
        "Python": runs_of(lambda s: s.mq.work(timeout=0)),
        "async": runs_of(lambda s: s.run(s.amq.work(timeout=0))),
        "command": runs_of(lambda s: s.command(WORKER)),
    }),
    "enqueue one": Feature(30, nothing, {
        "Python": lambda s: count(map(s.task.enqueue, s.orders)),
        "async": lambda s: len(s.in_turn(map(s.atask.enqueue, s.orders))),
        "Celery": lambda s: count(map(s.celery_task.delay, s.orders)),
        "Django": lambda s: count(map(s.django_task.enqueue, s.orders)),
    }),
    "enqueue many": Feature(100, nothing, {
        "Python": lambda s: len(s.mq.enqueue_many(map(s.task.bind, s.orders))),
        "Python, models": lambda s: len(s.mq.enqueue_many(map(s.mq.task(bill).bind, s.models))),
        "async": lambda s: len(s.run(s.amq.enqueue_many(map(s.atask.bind, s.orders)))),
        "Celery": celery_backlog,
        "Django": django_backlog,
    }),
    "run tasks": Feature(40, backlog, {
        "Python": runs_of(lambda s: s.mq.work(timeout=0)),
        "async": runs_of(lambda s: s.run(s.amq.work(timeout=0))),
        "command": runs_of(lambda s: s.command(WORKER)),
        "Celery": Site.celery_worker,
        "Django": runs_of(django_worker),
    }),
    "results": Feature(30, done_jobs, {
        "Python": lambda s: count(job.result() for job in s.jobs),
        "Python, by uuid": lambda s: count(s.mq.job(job.uuid).result() for job in s.jobs),
        "async": lambda s: len(s.in_turn(s.atask.job(job.id).result() for job in s.jobs)),
        "HTTP": lambda s: count(s.http("GET", f"/groups/~/jobs/{job.uuid}") for job in s.jobs),
        "Celery": lambda s: count(job.get(30) for job in s.jobs),
    }),
    "search jobs": Feature(200, backlog, {
        "Python": lambda s: len(s.mq.search_jobs("example", limit=len(s.jobs))),
        "async": lambda s: len(s.run(s.amq.search_jobs("example", limit=len(s.jobs)))),
        "command": lambda s: len(s.command(f"task jobs example --application ~ --limit {len(s.jobs)}")) - 1,
        "HTTP": lambda s: get_pages(s, "/jobs", "jobs", ("next", "after"), group=s.name, search="example", limit=100),
    }),
    "cancel jobs": Feature(200, backlog, {
        "Python": lambda s: s.mq.cancel_jobs("ship"),
        "async": lambda s: s.run(s.amq.cancel_jobs("ship")),
        "command": lambda s: change_by_command(s, "cancel", "cancelled"),
        "HTTP": lambda s: change_by_http(s, "cancel"),
    }),
    "retry jobs": Feature(40, failed_jobs, {
        "Python": lambda s: s.mq.retry_jobs("ship"),
        "async": lambda s: s.run(s.amq.retry_jobs("ship")),
        "command": lambda s: change_by_command(s, "retry", "ready"),
        "HTTP": lambda s: change_by_http(s, "retry"),
    }),
    "set schedules": Feature(10, new_topic, {
        "Python": lambda s: count(s.topic.schedule(one["id"], one, cron="7 3 * * 1") for one in s.orders),
        "async": lambda s: len(s.in_turn(s.atopic.schedule(one["id"], one, cron="7 3 * * 1") for one in s.orders)),
        "HTTP": lambda s: count(
            s.http("PUT", f"/topics/~/schedules/{one['id']}", json={"cron": "7 3 * * 1", "value": one})
            for one in s.orders
        ),
    }),
}
# fmt: on

OWN_PREPARATIONS = {
    ("run tasks", "Celery"): celery_backlog,
    ("run tasks", "Django"): django_backlog,
    ("results", "Celery"): celery_results,
}
"""For the interfaces that have jobs of their own."""
