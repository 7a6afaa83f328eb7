"""Runs random calls of the public API on a new broker, and prints all that they return, one JSON line for each call.

    python generated_program.py SEED...

It runs unchanged on older releases, so it imports nothing from the tests and uses no private name. Each step draws from
a generator of its own, so a difference in one step does not change which calls follow. Each program leaves out some
kinds of steps, so that an intended change to one feature does not show in all programs.
"""

import dataclasses
import json
import logging
import pickle
import re
import sys
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from functools import cached_property
from random import Random
from urllib.request import urlopen

import logmq

STEP_COUNT = 150
DAY_S = 86_400
KEYS = ["ada", "bob", "eve", "zoë"]
QUEUES = ["default", "mail", "reports"]
TOPICS = ["orders", "prices"]
STATES = ["ready", "delayed", "running", "dead"]
RARE_CRON = "0 0 29 2 *"

_UUID = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}")
_TIME = re.compile(r"\b\d{13}\b|\d{4}-\d\d-\d\d[T ][\d:.+Z]+")
_FRAMES = re.compile(r"^  .*\n", re.MULTILINE)
_VARYING_FIELD = re.compile(r".*(_ms|worker|size|bytes|topic_id|epoch|version|taken)")


def plain(value):
    """A value as JSON. Of times, random ids and other things that differ from run to run, only the type remains."""
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, float | datetime | timedelta):
        return f"<{type(value).__name__}>"
    if isinstance(value, bytes):
        return "b:" + plain(value.decode(errors="replace"))
    if isinstance(value, str):
        return _TIME.sub("<time>", _UUID.sub("<uuid>", _FRAMES.sub("", value)))
    if isinstance(value, Mapping):
        return {str(key): _plain_field(str(key), item) for key, item in value.items()}
    if isinstance(value, Iterable) and not hasattr(value, "_fields"):
        return [plain(item) for item in value]
    return {"type": type(value).__name__, **plain(_fields_of(value))}


def _plain_field(name, value):
    return f"<{type(value).__name__}>" if _VARYING_FIELD.fullmatch(name) else plain(value)


def _fields_of(value):
    attributes = {name: getattr(value, name) for name in dir(value) if not name.startswith("_")}
    return {name: one for name, one in attributes.items() if not callable(one)}


@dataclasses.dataclass
class Order:
    customer: str
    total: int = 0
    note: str | None = None


STEPS = []


def step(weight):
    return lambda method: STEPS.extend([method] * weight)


def some_of(random, **options):
    return {name: value for name, value in options.items() if random.random() < 0.2}


class Program:
    """An application, and what its calls have returned so far."""

    def __init__(self, mq, address):
        self.mq = mq
        self.address = address
        self.runs = []
        self.receipts = {name: [] for name in TOPICS}

        def echo(order: Order) -> Order:
            job = logmq.current_job()
            self.runs.append({"topic": job.topic, "id": job.id, "uuid": job.uuid, "order": order})
            return order

        def fail(order: Order) -> None:
            raise ValueError(echo(order).customer)

        self.tasks = [
            mq.task(echo, name="echo"),
            mq.task(echo, name="unique", unique=True),
            mq.task(fail, name="fail", max_attempts=1),
        ]
        self.jobs = [self.tasks[0].using(queue=queue).enqueue(Order("first")) for queue in QUEUES]
        mq.create_topic("orders", partitions=3)
        mq.create_topic("prices", settings={"cleanup.policy": "compact"})

    @cached_property
    def resumable(self):
        """Defined on first use, since older releases refuse the option."""

        def resume(order: Order) -> int:
            job = logmq.current_job()
            done = job.bookmark(int, 0)
            if done < 2:
                job.save_bookmark(done + 1)
                raise ValueError(order.customer)
            return done

        return self.mq.task(resume, name="resume", queue="long", resumable=True, max_attempts=2, backoff=0)

    def topic(self, random):
        return self.mq.topic(random.choice(TOPICS), Order)

    def queue(self, random):
        return self.mq.queue("shop", f"shop.queue.{random.choice(QUEUES)}")

    def receipt(self, random, topic):
        return random.choice([None, *self.receipts[topic.name][-5:]])

    def call(self, random, **options):
        task = random.choice(self.tasks).using(**options)
        return task.bind(Order(random.choice(KEYS[:2]), **some_of(random, note="ring twice")))

    # -- events ------------------------------------------------------------------------------------------------------

    @step(5)
    def send(self, random):
        topic = self.topic(random)
        options = some_of(random, headers={"source": "web"}, if_last=self.receipt(random, topic))
        receipt = topic.send(Order("ada", random.randrange(100)), key=random.choice(KEYS), **options)
        self.receipts[topic.name].append(receipt)
        return receipt

    @step(1)
    def send_many(self, random):
        orders = [Order(key) for key in random.choices(KEYS, k=random.randrange(5))]
        return self.topic(random).send_many(orders, key=lambda order: order.customer)

    @step(1)
    def read(self, random):
        bounds = some_of(random, start=random.randint(-3, 3), until=random.randint(-3, 9))
        return list(self.topic(random).read(partition=random.randrange(2), **bounds))

    @step(3)
    def read_key(self, random):
        topic = self.topic(random)
        options = random.choice([{}, {"start": -2}, {"after": self.receipt(random, topic)}])
        return list(topic.read(key=random.choice(KEYS), **options))

    @step(1)
    def get(self, random):
        return self.topic(random).get(random.choice(KEYS))

    @step(1)
    def subscribe(self, random):
        messages = self.topic(random).subscribe(start="earliest", timeout=0)
        return sorted(messages, key=lambda message: message.partition)

    @step(1)
    def work_in_batches(self, random):
        batches = []
        topic = self.mq.topic(f"batches-{random.randrange(10**6)}", Order)
        topic.send_many([Order(key) for key in random.choices(KEYS, k=7)], key=lambda order: order.customer)
        topic.work(batches.append, group="ledger", batch_size=random.randint(1, 8), concurrency=1, timeout=0)
        return [job.value for batch in batches for job in batch]

    @step(1)
    def seek_group(self, random):
        topic = self.topic(random).name
        return self.mq.seek_group("audit", topic, random.choice(["earliest", "latest"])), self.mq.lag("audit", topic)

    @step(1)
    def alter_topic(self, random):
        self.mq.alter_topic("orders", partitions=random.randint(2, 4))
        topic = self.mq.describe_topic("orders")
        return _fields_of(topic) | {"defaulted": dict.fromkeys(topic.defaulted)}

    # -- jobs --------------------------------------------------------------------------------------------------------

    @step(5)
    def enqueue(self, random):
        options = some_of(random, delay=DAY_S, priority=random.randint(1, 9), dedup_id=random.choice(KEYS))
        self.jobs += self.mq.enqueue_many([self.call(random, queue=random.choice(QUEUES), **options)])
        return self.jobs[-1].status()

    @step(4)
    def run_schedule(self, random):
        name = random.choice(KEYS[:3])
        queue = random.choice(QUEUES)
        self.mq.schedule(name, self.call(random, queue=queue), cron=RARE_CRON)
        (schedule,) = self.mq.schedules(name)
        topic = self.mq.topic(f"shop.queue.{queue}")
        topic.run_schedule(name)
        (tick,) = topic.read(start=-1)
        return {"schedule": schedule, "job": self.mq.queue("shop", topic).job(f"0-{tick.offset}")}

    @step(1)
    def delete_schedule(self, random):
        return self.mq.delete_schedule(random.choice(KEYS)), self.mq.schedules()

    @step(1)
    def work(self, random):
        self.runs = []
        self.mq.work(queues=[random.choice(QUEUES)], concurrency=1, timeout=0)
        return self.runs

    @step(1)
    def resume(self, random):
        job = self.resumable.enqueue(Order(random.choice(KEYS)))
        while job.status().state not in {"done", "failed"}:
            self.mq.work(queues=["long"], concurrency=1, timeout=0)
        return job.status()

    @step(1)
    def take_turns(self, random):
        task = self.tasks[0].using(queue="tenants")
        tenants = random.choices(KEYS, weights=[5, 1, 1, 1], k=8)
        self.mq.enqueue_many(task.using(exclusive=tenant, max_per_key=2).bind(Order(tenant)) for tenant in tenants)

        self.runs = []
        self.mq.work(queues=["tenants"], concurrency=1, timeout=0)
        return self.runs

    @step(1)
    def debounce(self, random):
        task = self.tasks[0].using(queue="edits", debounce=DAY_S)
        return task.enqueue(Order(random.choice(KEYS[:2]))).status()

    @step(3)
    def status(self, random):
        return self.mq.job(random.choice(self.jobs).uuid).status()

    @step(1)
    def status_as_json(self, random):
        status = pickle.loads(pickle.dumps(random.choice(self.jobs).status()))
        return json.loads(json.dumps(dataclasses.asdict(status)))

    @step(2)
    def result(self, random):
        return random.choice(self.jobs).result(timeout=0)

    @step(1)
    def cancel(self, random):
        return random.choice(self.jobs).cancel()

    @step(1)
    def retry_all(self, random):
        return self.queue(random).retry_all("dead")

    @step(3)
    def list_jobs(self, random):
        search = random.choice(["", "ada", "order", "id", "task", "twice"])
        return self.queue(random).list_jobs(random.choice(STATES), search=search)

    @step(1)
    def search_jobs(self, random):
        return sorted(self.mq.search_jobs(random.choice(KEYS)), key=lambda job: (job.queue, job.id))

    @step(1)
    def list_tasks(self, random):
        return self.mq.list_tasks()

    @step(1)
    def list_failures(self, random):
        return self.mq.list_failures()

    @step(1)
    def describe_queue(self, random):
        queue = self.queue(random)
        return {"info": queue.info(), "settings": queue.settings()}

    @step(1)
    def http(self, random):
        queue = f"groups/shop/queues/shop.queue.{random.choice(QUEUES)}"
        path = random.choice(["topics/orders/records", "topics/prices/records", queue, f"{queue}/jobs/0-0"])
        with urlopen(f"http://{self.address}/{path}") as response:
            return json.load(response)


def run(seed):
    with logmq.Broker() as broker, logmq.Client(broker.address, application="shop") as mq:
        program = Program(mq, broker.address)
        steps = [method for method in STEPS if Random(f"{seed} {method.__name__}").random() < 0.7]
        for number in range(STEP_COUNT):
            random = Random(f"{seed} {number}")
            method = random.choice(steps)
            try:
                outcome = {"returned": method(program, random)}
            except Exception as error:
                outcome = {"raised": type(error).__name__}
            print(json.dumps([[seed, number], method.__name__, plain(outcome)]))


if __name__ == "__main__":
    logging.disable()
    for seed in sys.argv[1:]:
        run(seed)
